//! Work on resources during outages, and the controller that applies it to another system.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::{
    Backend, BackendError, BeginError, ControlError, Op, Policy, Resources, StatusName, Tenure,
    Token, WorkError,
};
use tokio::sync::Notify;

use crate::paused;
use crate::world::{SOON, soon};

#[tokio::test(start_paused = true)]
async fn a_repeated_begin_or_commit_takes_effect_once() {
    let (tenure, script) = paused::connect(|it| it).await;
    let networks = tenure.resources::<u64>("network");
    for losses in 1..4 {
        let id = format!("n{losses}");
        networks.get(&id).await.unwrap();
        script.lose_next_answers(losses);
        let work = soon(networks.begin(Op::create(&id, 1))).await.unwrap();
        script.lose_next_answers(losses);
        let built = soon(work.commit()).await.unwrap();
        assert_eq!(networks.get(&id).await.unwrap().unwrap().revision, built);
        let work = networks.begin(Op::delete(&id)).await.unwrap();
        let token = work.token();
        script.lose_next_answers(losses);
        assert_eq!(soon(work.commit()).await.unwrap().0, token.get());
        assert!(networks.get(&id).await.unwrap().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_claim_gets_the_same_response() {
    let (tenure, script) = paused::connect(|it| it).await;
    let networks = tenure.resources::<u64>("network");
    let left = networks.begin(Op::create("n1", 1)).await.unwrap();
    let owner = networks.get("n1").await.unwrap().unwrap().owner.unwrap();
    tenure.admin().end_session(owner, "it died").await.unwrap();
    // Opens the new session first, so that the lost answers are those of the claim.
    networks.begin(Op::create("warm", 1)).await.unwrap().commit().await.unwrap();
    script.lose_next_answers(2);
    let work = soon(networks.orphans().next()).await.expect("there is one").unwrap();
    assert!(work.token() > left.token());
    work.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_repeated_in_a_new_session() {
    let (tenure, script) = paused::connect(|it| it).await;
    let networks = tenure.resources::<u64>("network");
    let left = networks.begin(Op::create("n1", 1)).await.unwrap();
    let end_owner = async |id| {
        let owner = networks.get(id).await.unwrap().unwrap().owner.unwrap();
        tenure.admin().end_session(owner, "it died").await.unwrap();
    };
    end_owner("n1").await;
    let _at_work = networks.begin(Op::create("n2", 1)).await.unwrap();
    script.delay_next(1, Duration::from_millis(500));
    let mut orphans = networks.orphans();
    let ending = async {
        // By then the claim has been sent.
        tokio::time::sleep(Duration::from_millis(100)).await;
        end_owner("n2").await;
    };
    let (work, ()) = soon(async { tokio::join!(orphans.next(), ending) }).await;
    assert!(work.expect("there is one").unwrap().token() > left.token());
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_commit_leaves_no_owner() {
    let retry = Duration::from_millis(300);
    let (tenure, script) = paused::connect(|it| it.retry(retry)).await;
    let networks = tenure.resources::<u64>("network");
    let work = networks.begin(Op::create("n1", 1)).await.unwrap();
    script.fail_next(usize::MAX);
    let unanswered = soon(work.commit()).await;
    assert!(matches!(unanswered, Err(WorkError::Other(_))), "{unanswered:?}");
    script.fail_next(0);
    let next = networks.clone().wait(SOON).begin(Op::update("n1", 2)).await.unwrap();
    assert!(networks.get("n1").await.unwrap().is_some());
    next.commit().await.unwrap();
}

#[tokio::test]
async fn an_abandoned_begin_does_not_delay_releases() {
    let tenure = Tenure::connect("memory:").await.unwrap();
    let networks = tenure.resources::<u64>("network");
    let busy = networks.begin(Op::create("n1", 1)).await.unwrap();
    let patient = networks.wait(SOON);
    let locks = async {
        for _ in 0..40 {
            // The begin is sent before the lock request, and dropped then. The library checks with growing delays
            // whether it was executed.
            let begin = patient.begin(Op::update("n1", 2));
            let grant = tokio::select! {
                biased;
                begun = begin => panic!("the resource is busy: {begun:?}"),
                grant = tenure.lock("report").acquire() => grant.unwrap(),
            };
            drop(grant);
        }
    };
    soon(locks).await;
    drop(busy);
    soon(tenure.close()).await.unwrap();
}

/// The system that is controlled. It rejects tokens that are lower than an earlier one.
#[derive(Clone, Default)]
struct Switch(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    ports: BTreeMap<String, String>,
    tokens: BTreeMap<String, Token>,
    /// How many of the next calls fail.
    failures: usize,
    calls: Vec<String>,
}

impl Switch {
    fn ask(&self, call: String, id: &str, token: Token) -> Result<(), BackendError> {
        let mut state = self.0.lock();
        state.calls.push(call);
        if state.tokens.get(id).is_some_and(|seen| *seen > token) {
            return Err(BackendError::Final("this token is stale".into()));
        }
        state.tokens.insert(id.into(), token);
        if state.failures > 0 {
            state.failures -= 1;
            return Err(BackendError::Passing("no answer".into()));
        }
        Ok(())
    }

    fn port(&self, id: &str) -> Option<String> {
        self.0.lock().ports.get(id).cloned()
    }
}

impl Backend<String> for Switch {
    async fn create(&self, id: &str, value: &String, token: Token) -> Result<String, BackendError> {
        self.ask(format!("create {id} {value}"), id, token)?;
        self.0.lock().ports.insert(id.into(), value.clone());
        Ok(value.clone())
    }

    async fn update(
        &self,
        id: &str,
        old: &String,
        new: &String,
        token: Token,
    ) -> Result<String, BackendError> {
        self.ask(format!("update {id} {old} {new}"), id, token)?;
        if new == "impossible" {
            return Err(BackendError::Final("the switch cannot do that".into()));
        }
        self.0.lock().ports.insert(id.into(), new.clone());
        Ok(new.clone())
    }

    async fn delete(&self, id: &str, value: &String, token: Token) -> Result<(), BackendError> {
        self.ask(format!("delete {id} {value}"), id, token)?;
        self.0.lock().ports.remove(id);
        Ok(())
    }
}

async fn start() -> (Tenure, Resources<String>, Switch) {
    let tenure = Tenure::connect("memory:").await.unwrap();
    let ports = tenure.resources("port").wait(SOON);
    (tenure, ports, Switch::default())
}

#[tokio::test]
async fn a_controller_retries_temporary_failures_and_reports_permanent_ones() {
    let (_tenure, ports, switch) = start().await;
    let controller = ports.controller(switch.clone());
    switch.0.lock().failures = 2;
    controller.apply(Op::create("p1", "up".into())).await.unwrap();
    assert_eq!((switch.port("p1").as_deref(), switch.0.lock().calls.len()), (Some("up"), 3));
    let failed = controller.apply(Op::update("p1", "impossible".into())).await;
    assert!(matches!(failed, Err(ControlError::Failed(_))), "{failed:?}");
    let found = ports.get("p1").await.unwrap().unwrap();
    assert_eq!(found.status, StatusName::Error);
    assert_eq!(found.reason.as_deref(), Some("the switch cannot do that"));

    let hasty = ports.controller(switch.clone()).retry(Duration::ZERO);
    switch.0.lock().failures = 1;
    let failed = hasty.apply(Op::delete("p1")).await;
    assert!(matches!(failed, Err(ControlError::Failed(_))), "{failed:?}");
    controller.apply(Op::delete("p1")).await.unwrap();
    assert_eq!((switch.port("p1"), ports.get("p1").await.unwrap()), (None, None));
    let gone = controller.apply(Op::delete("p1")).await;
    assert!(matches!(gone, Err(ControlError::NotBegun(BeginError::Absent))), "{gone:?}");
}

#[tokio::test]
async fn a_controller_applies_operations_on_one_resource_in_order() {
    let (_tenure, ports, switch) = start().await;
    let controller = ports.controller(switch.clone()).parallel(4);
    controller.apply(Op::create("p1", "0".into())).await.unwrap();
    let updates = (1..=20).map(|number| controller.apply(Op::update("p1", number.to_string())));
    for done in soon(futures::future::join_all(updates)).await {
        done.unwrap();
    }
    let expected = (1..=20).map(|number| format!("update p1 {} {number}", number - 1));
    assert_eq!(switch.0.lock().calls[1..], expected.collect::<Vec<_>>());
}

/// Leaves three orphans: a creation that the switch has executed, and an update and a deletion that it has not.
async fn orphans(tenure: &Tenure, ports: &Resources<String>, switch: &Switch) -> Vec<Token> {
    let controller = ports.controller(switch.clone());
    for id in ["updated", "deleted"] {
        controller.apply(Op::create(id, "old".into())).await.unwrap();
    }
    let created = ports.begin(Op::create("created", "new".into())).await.unwrap();
    switch.create("created", created.value(), created.token()).await.unwrap();
    let updated = ports.begin(Op::update("updated", "new".into())).await.unwrap();
    let deleted = ports.begin(Op::delete("deleted")).await.unwrap();
    let owner = ports.get("created").await.unwrap().unwrap().owner.unwrap();
    tenure.admin().end_session(owner, "it died").await.unwrap();
    [created, updated, deleted].iter().map(|work| work.token()).collect()
}

#[tokio::test]
async fn orphaned_work_is_resumed_rolled_back_or_failed() {
    for (policy, created, updated) in [
        (Policy::Resume, Some("new"), Some("new")),
        (Policy::RollBack, None, Some("old")),
        (Policy::Fail, Some("new"), Some("old")),
    ] {
        let (tenure, ports, switch) = start().await;
        let tokens = orphans(&tenure, &ports, &switch).await;
        let controller = ports.controller(switch.clone()).on_orphan(policy);
        assert_eq!(soon(controller.adopt()).await, Ok(3), "{policy:?}");
        assert_eq!(controller.adopt().await, Ok(0));
        assert_eq!(switch.port("created").as_deref(), created, "{policy:?}");
        assert_eq!(switch.port("updated").as_deref(), updated, "{policy:?}");
        let found = ports.list().await.unwrap();
        if policy == Policy::Fail {
            assert!(found.iter().all(|found| found.status == StatusName::Error), "{found:?}");
            continue;
        }
        let seen: Vec<_> = found.iter().map(|f| (f.id.as_str(), Some(f.value.as_str()))).collect();
        let there = [("created", created), ("updated", updated)];
        assert_eq!(seen, there.into_iter().filter(|(_, v)| v.is_some()).collect::<Vec<_>>());
        assert!(found.iter().all(|found| found.status == StatusName::Active), "{found:?}");
        // The first owner was only paused, and sends its call now.
        let late = switch.update("updated", &"old".into(), &"late".into(), tokens[1]).await;
        assert_eq!(late, Err(BackendError::Final("this token is stale".into())));
    }
}

#[tokio::test]
async fn a_resource_that_was_updated_since_is_not_rolled_back() {
    let (tenure, ports, switch) = start().await;
    let _left = ports.begin(Op::create("p1", "half".into())).await.unwrap();
    let owner = ports.get("p1").await.unwrap().unwrap().owner.unwrap();
    tenure.admin().end_session(owner, "it died").await.unwrap();
    let controller = ports.controller(switch.clone()).on_orphan(Policy::RollBack);
    let update = controller.apply(Op::update("p1", "whole".into()));
    let (updated, adopted) = soon(async { tokio::join!(update, controller.adopt()) }).await;
    updated.unwrap();
    adopted.unwrap();
    assert_eq!(ports.get("p1").await.unwrap().unwrap().value, "whole");
    assert_eq!(switch.port("p1").as_deref(), Some("whole"));
}

/// Completes a creation when it is notified.
struct Slow(Arc<Notify>);

impl Backend<String> for Slow {
    async fn create(&self, _: &str, value: &String, _: Token) -> Result<String, BackendError> {
        self.0.notified().await;
        Ok(value.clone())
    }

    async fn update(
        &self,
        _: &str,
        _: &String,
        new: &String,
        _: Token,
    ) -> Result<String, BackendError> {
        Ok(new.clone())
    }

    async fn delete(&self, _: &str, _: &String, _: Token) -> Result<(), BackendError> {
        Ok(())
    }
}

#[tokio::test]
async fn an_unreadable_orphan_does_not_block_others() {
    let tenure = Tenure::connect("memory:").await.unwrap();
    let ports = tenure.resources::<String>("port");
    let _good = ports.begin(Op::create("p1", "up".into())).await.unwrap();
    let _strange = tenure.resources::<u64>("port").begin(Op::create("p2", 7)).await.unwrap();
    let owner = ports.get("p1").await.unwrap().unwrap().owner.unwrap();
    tenure.admin().end_session(owner, "it died").await.unwrap();
    let go = Arc::new(Notify::new());
    let controller = ports.controller(Slow(go.clone()));
    let strange = async {
        // Its status becomes ERROR when it is taken over. The creation of `p1` is still running then.
        let numbers = tenure.resources::<u64>("port");
        while numbers.get("p2").await.unwrap().unwrap().status != StatusName::Error {
            tokio::task::yield_now().await;
        }
        go.notify_one();
    };
    let (adopted, ()) = soon(async { tokio::join!(controller.adopt(), strange) }).await;
    assert!(adopted.is_err(), "{adopted:?}");
    assert_eq!(ports.get("p1").await.unwrap().unwrap().status, StatusName::Active);
}
