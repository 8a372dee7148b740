//! Resources: one owner at a time, and orphaned work.

use std::time::Duration;

use tenure::api::ChangeEvent;
use tenure::{
    BeginError, ChangeStream, Event, LossReason, Op, Resources, StatusName, Tenure, Work, WorkError,
};

use crate::world::{SOON, World, soon};

fn networks(tenure: &Tenure) -> Resources<String> {
    tenure.resources("network")
}

fn create(id: &str) -> Op<String> {
    Op::create(id, "new".into())
}

async fn status(networks: &Resources<String>, id: &str) -> Option<StatusName> {
    networks.get(id).await.unwrap().map(|found| found.status)
}

/// Ends the session of a resource's owner, as if the owner had crashed.
async fn kill_owner(world: &World, id: &str) {
    let found = networks(&world.tenure).get(id).await.unwrap().expect("it is there");
    let owner = found.owner.expect("it has an owner");
    world.tenure.admin().end_session(owner, "it died").await.unwrap();
}

/// The next orphaned work. Over a database, a server must have watched the session for a while.
async fn next_orphan(networks: &Resources<String>) -> Work<String> {
    let found = async {
        loop {
            if let Some(work) = networks.orphans().next().await {
                return work.unwrap();
            }
            tokio::task::yield_now().await;
        }
    };
    soon(found).await
}

async fn next_event(changes: &mut ChangeStream) -> (StatusName, Option<String>) {
    let event = soon(changes.next()).await.expect("the feed goes on").unwrap();
    let Event::Change { change: ChangeEvent::Resource { action, value, .. }, .. } = event else {
        panic!("of a resource: {event:?}");
    };
    (action, value.map(|value| value.read().unwrap()))
}

pub(crate) async fn all_programs_see_each_status_of_a_resource(world: World) {
    let (ours, theirs) = (networks(&world.tenure), networks(&world.another().await));
    let mut changes = theirs.changes().stream().await.unwrap();
    let work = ours.begin(create("n1")).await.unwrap();
    assert_eq!(status(&theirs, "n1").await, Some(StatusName::Build));
    let built = work.commit().await.unwrap();
    let work = ours.begin(Op::update("n1", "newer".into()).at(built)).await.unwrap();
    assert_eq!((work.value().as_str(), work.previous().unwrap().as_str()), ("newer", "new"));
    work.set_note("half of it").await.unwrap();
    let updated = work.commit_as(&"as it was made".into()).await.unwrap();
    assert_eq!(theirs.list().await.unwrap()[0].revision, updated);
    let stale = ours.begin(Op::delete("n1").at(built)).await;
    assert!(matches!(stale, Err(BeginError::Conflict { revision }) if revision == updated));
    ours.begin(Op::delete("n1")).await.unwrap().fail("no\nanswer").await.unwrap();
    assert_eq!(theirs.get("n1").await.unwrap().unwrap().reason.unwrap(), "no answer");
    ours.begin(Op::delete("n1")).await.unwrap().commit().await.unwrap();
    assert_eq!(status(&theirs, "n1").await, None);
    let tables = world.tenure.tables().list().await.unwrap();
    assert!(tables.is_empty(), "it is not in a table of the user: {tables:?}");

    for (action, value) in [
        (StatusName::Build, Some("new")),
        (StatusName::Active, Some("new")),
        (StatusName::Updating, Some("newer")),
        (StatusName::Updating, Some("newer")),
        (StatusName::Active, Some("as it was made")),
        (StatusName::Deleting, Some("as it was made")),
        (StatusName::Error, Some("as it was made")),
        (StatusName::Deleting, Some("as it was made")),
        (StatusName::Gone, None),
    ] {
        assert_eq!(next_event(&mut changes).await, (action, value.map(str::to_owned)));
    }
}

pub(crate) async fn a_resource_has_one_owner_at_a_time(world: World) {
    let (ours, theirs) = (networks(&world.tenure), networks(&world.another().await));
    let first = ours.begin(create("n1")).await.unwrap();
    let second = theirs.begin(Op::update("n1", "2".into())).await;
    let Err(BeginError::Owned(busy)) = second else { panic!("{second:?}") };
    assert_eq!((busy.status, busy.is_orphaned), (StatusName::Build, false));
    let passed = theirs.clone().wait(Duration::from_millis(50)).begin(Op::delete("n1")).await;
    assert!(matches!(passed, Err(BeginError::Owned(_))), "{passed:?}");
    assert!(theirs.orphans().next().await.is_none(), "works of living sessions are not taken over");

    let patient = theirs.wait(SOON);
    let waiting = tokio::spawn(async move { patient.begin(Op::update("n1", "2".into())).await });
    let token = first.token();
    first.commit().await.unwrap();
    let second = soon(waiting).await.unwrap().unwrap();
    assert!(second.token() > token);
    assert_eq!(second.previous().unwrap(), "new", "nothing of the first is lost");
    second.commit().await.unwrap();
}

pub(crate) async fn a_dead_owner_cannot_commit_work_that_was_taken_over(world: World) {
    let (ours, theirs) = (networks(&world.tenure), networks(&world.another().await));
    let dead = ours.begin(create("n1")).await.unwrap();
    kill_owner(&world, "n1").await;
    let before = theirs.begin(Op::update("n1", "2".into())).await;
    assert!(matches!(&before, Err(BeginError::Owned(busy)) if busy.is_orphaned), "{before:?}");
    let taken = next_orphan(&theirs).await;
    assert!(taken.token() > dead.token(), "the other system refuses the late call");
    assert!(taken.from().is_some() && taken.value() == "new");
    let late = dead.commit_as(&"late".into()).await;
    assert!(matches!(late, Err(WorkError::Lost(_))), "{late:?}");
    taken.commit().await.unwrap();
    let found = theirs.get("n1").await.unwrap().unwrap();
    assert_eq!((found.status, found.value.as_str()), (StatusName::Active, "new"));
}

pub(crate) async fn each_orphan_is_taken_over_once(world: World) {
    const ORPHANS: usize = 12;
    let (ours, theirs) = (networks(&world.tenure), networks(&world.another().await));
    let mut left = Vec::new();
    for number in 0..ORPHANS {
        left.push(ours.begin(create(&format!("n{number:02}"))).await.unwrap());
    }
    kill_owner(&world, "n00").await;
    let claim = async |networks: Resources<String>| {
        let (mut orphans, mut claimed) = (networks.orphans(), Vec::new());
        while let Some(work) = orphans.next().await {
            claimed.push(work.unwrap());
        }
        claimed
    };
    let (some, others) = soon(async { tokio::join!(claim(ours), claim(theirs)) }).await;
    let mut ids: Vec<_> = some.iter().chain(&others).map(|work| work.id().to_string()).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!((ids.len(), some.len() + others.len()), (ORPHANS, ORPHANS));
    for work in some.into_iter().chain(others) {
        work.commit().await.unwrap();
    }
}

pub(crate) async fn dropped_work_is_reported_as_failed(world: World) {
    let networks = networks(&world.tenure);
    let mut changes = networks.changes().stream().await.unwrap();
    drop(networks.begin(create("n1")).await.unwrap());
    assert_eq!(next_event(&mut changes).await.0, StatusName::Build);
    assert_eq!(next_event(&mut changes).await.0, StatusName::Error);
    let reason = networks.get("n1").await.unwrap().unwrap().reason.unwrap();
    assert!(reason.contains("dropped"), "{reason}");
    networks.begin(Op::delete("n1")).await.unwrap().commit().await.unwrap();
}

pub(crate) async fn a_cancelled_begin_leaves_no_owner(world: World) {
    let networks = networks(&world.tenure);
    networks.begin(create("n1")).await.unwrap().commit().await.unwrap();
    for micros in [0, 50, 100, 200, 400, 800, 1_600, 3_200] {
        let begin = networks.begin(Op::update("n1", micros.to_string()));
        let dropped = tokio::time::timeout(Duration::from_micros(micros), begin).await;
        drop(dropped);
        let next = networks.clone().wait(SOON).begin(Op::update("n1", "next".into())).await;
        next.expect("it is free soon").commit().await.unwrap();
    }
}

pub(crate) async fn a_program_that_was_paused_past_its_ttl_has_lost_its_work(world: World) {
    let ttl = Duration::from_secs(3);
    let (paused, script) = world.scripted(ttl).await;
    let (ours, theirs) = (networks(&paused), networks(&world.tenure));
    let work = ours.begin(create("n1")).await.unwrap();
    script.cut();
    let late = work.protect(std::future::pending::<()>()).await;
    assert!(matches!(late, Err(WorkError::Lost(LossReason::Unreachable))), "{late:?}");
    let taken = next_orphan(&theirs).await;
    assert!(taken.token() > work.token());
    script.reach();
    let late = work.commit().await;
    assert!(matches!(late, Err(WorkError::Lost(_))), "{late:?}");
    taken.commit().await.unwrap();
}
