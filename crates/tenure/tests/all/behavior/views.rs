//! Views, changes, elections and operators.

use std::time::Duration;

use tenure::api::{AcquireRequest, ActionName, ChangeEvent, SessionsQuery};
use tenure::{Attempt, Error, Event, GrantError, LockName, LocksQuery, RunOutcome, Seconds, Turn};

use crate::world::{World, soon, until, wait_until, watch};

pub(crate) async fn a_new_note_is_seen_by_others(world: World) {
    let grant = world.tenure.lock("a").note("starting").acquire().await.unwrap();
    grant.set_note("half done").await.unwrap();
    let seen = world.another().await.why("a").await.unwrap();
    assert_eq!(seen.holders[0].holder.note.as_ref().unwrap().as_str(), "half done");
    assert_eq!(seen.holders[0].holder.token, grant.token());
    grant.release().await.unwrap();
    let seen = world.tenure.why("a").await.unwrap();
    assert!(seen.holders.is_empty());
    assert_eq!(seen.history.len(), 1);
}

pub(crate) async fn the_feed_continues_from_a_cursor(world: World) {
    let mut changes = watch(&world.tenure, "a").await;
    world.tenure.lock("a").acquire().await.unwrap().release().await.unwrap();
    let granted = until(&mut changes, ActionName::Granted).await;
    world.tenure.lock("b").acquire().await.unwrap().release().await.unwrap();
    world.tenure.lock("a").acquire().await.unwrap().release().await.unwrap();
    let again = world.another().await.changes().prefix("a").from(granted);
    let mut again = again.stream().await.unwrap();
    let mut actions = Vec::new();
    while actions.len() < 3 {
        let Event::Change { change, .. } = soon(again.next()).await.unwrap().unwrap() else {
            panic!("nothing is missing");
        };
        let ChangeEvent::Lock { name, action, .. } = change else { panic!("of a lock") };
        assert_eq!(name.as_str(), "a");
        actions.push(action);
    }
    assert_eq!(actions, [ActionName::Released, ActionName::Granted, ActionName::Released]);
}

pub(crate) async fn an_invalid_cursor_is_rejected(world: World) {
    let nonsense = world.tenure.changes().from("nonsense".parse().unwrap());
    let mut nonsense = nonsense.stream().await.unwrap();
    assert!(matches!(soon(nonsense.next()).await, Some(Err(Error::Refused(_)))));
    assert!(soon(nonsense.next()).await.is_none());
}

/// Cursors of a database have no common form, so a wrong one cannot be distinguished from an old one.
pub(crate) async fn an_unknown_cursor_is_a_gap(world: World) {
    let nonsense = world.tenure.changes().from("nonsense".parse().unwrap());
    let mut changes = nonsense.stream().await.unwrap();
    assert!(matches!(soon(changes.next()).await, Some(Ok(Event::Resync { .. }))));
    let grant = world.tenure.lock("a").acquire().await.unwrap();
    until(&mut changes, ActionName::Granted).await;
    grant.release().await.unwrap();
}

pub(crate) async fn the_next_page_of_locks_continues_the_first(world: World) {
    let names = ["p/1", "p/2", "p/3", "q/1"];
    let _all = world.tenure.locks(names).acquire().await.unwrap();
    let mut query = LocksQuery::default();
    query.limit = Some(2);
    let mut seen = Vec::new();
    loop {
        let page = world.tenure.list("p/", query.clone()).await.unwrap();
        seen.extend(page.locks.into_iter().map(|lock| lock.name.as_str().to_owned()));
        match page.next {
            Some(next) => query.after = Some(next),
            None => break,
        }
    }
    assert_eq!(seen, ["p/1", "p/2", "p/3"]);
    assert_eq!(world.tenure.admin().stats().await.unwrap().locks.held, 4);
}

pub(crate) async fn followers_see_each_new_leader(world: World) {
    let other = world.another().await;
    let mut leaders = other.election("scheduler").leaders();
    assert_eq!(soon(leaders.next()).await.unwrap().unwrap(), None);
    let first = world.tenure.election("scheduler").campaign("http://one").await.unwrap();
    let seen = soon(leaders.next()).await.unwrap().unwrap().unwrap();
    assert_eq!((seen.value.as_str(), seen.token), ("http://one", first.token()));
    let holders = other.why("scheduler").await.unwrap().holders;
    assert!(holders[0].holder.owner.as_str().starts_with("candidate-"), "{holders:?}");
    let campaign = tokio::spawn({
        let election = other.election("scheduler");
        async move { election.campaign("http://two").await.unwrap() }
    });
    first.resign().await.unwrap();
    let second = soon(campaign).await.unwrap();
    loop {
        let seen = soon(leaders.next()).await.unwrap().unwrap();
        if let Some(leader) = seen.filter(|leader| leader.value.as_str() == "http://two") {
            assert_eq!(leader.token, second.token());
            break;
        }
    }
    let now = world.tenure.election("scheduler").leader().await.unwrap().unwrap();
    assert_eq!(now.value.as_str(), "http://two");
}

pub(crate) async fn a_task_runs_once_per_interval(world: World) {
    let hour = Duration::from_secs(3600);
    let first = world.tenure.once("nightly", hour).note("ann").run(async |_| ()).await.unwrap();
    assert!(matches!(first, Turn::Ran(())), "{first:?}");
    let other = world.another().await;
    let second = other.once("nightly", hour).run(async |_| ()).await.unwrap();
    let Turn::Skipped(held) = second else { panic!("{second:?}") };
    assert!(held.opens_in > Duration::from_secs(3000), "{:?}", held.opens_in);
    assert!(held.opens_in <= hour.mul_f64(0.9), "{:?}", held.opens_in);
}

pub(crate) async fn a_run_that_has_not_begun_gives_its_turn_back(world: World) {
    let job = || world.tenure.scheduled("leap", "0 0 29 2 *").time_zone("Asia/Tokyo");
    let grant = job().try_acquire().await.unwrap().granted().unwrap();
    assert_eq!(grant.ttl(), Duration::from_secs(600));
    grant.finish(RunOutcome::NotBegun).await.unwrap();
    assert!(matches!(job().run(async |_| ()).await, Ok(Turn::Ran(()))));
    assert!(matches!(job().run(async |_| ()).await, Ok(Turn::Skipped(_))));
    let admin = world.tenure.admin();
    assert_eq!(admin.job("leap").await.unwrap().runs.len(), 1);
    wait_until(async || {
        admin.sessions(SessionsQuery::default()).await.unwrap().sessions.is_empty()
    })
    .await;
}

pub(crate) async fn the_history_shows_how_a_task_ended(world: World) {
    let once = |name| world.tenure.once(name, Duration::from_secs(3600));
    let mut changes = world.tenure.changes().locks().stream().await.unwrap();
    let _ran = once("finished").try_run(async |_| Ok::<_, ()>(())).await.unwrap();
    let _ran = once("failed").try_run(async |_| Err::<(), _>(())).await.unwrap();
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let endless = once("stopped").run(async |_| {
        begun.send(()).unwrap();
        std::future::pending::<()>().await;
    });
    tokio::select! {
        _ = has_begun => {}
        ended = endless => panic!("{ended:?}"),
    }
    let mut ended = 0;
    while ended < 3 {
        let Event::Change { change, .. } = soon(changes.next()).await.unwrap().unwrap() else {
            continue;
        };
        if let ChangeEvent::Lock { name, action: ActionName::Released, .. } = change {
            let run = world.tenure.why(name.clone()).await.unwrap().history[0].run.unwrap();
            assert_eq!(run.outcome.as_str(), name.as_str());
            ended += 1;
        }
    }
}

pub(crate) async fn a_task_that_is_running_at_the_limit_of_close_is_stopped(world: World) {
    let closing = world.another().await;
    let once = |name| closing.once(name, Duration::from_secs(3600));
    let _ran = once("finished").run(async |_| ()).await.unwrap();
    let hanging = once("stopped").run(async |_| {
        tokio::spawn(closing.clone().close_within(Duration::ZERO));
        std::future::pending::<()>().await;
    });
    hanging.await.unwrap_err();
    for name in ["finished", "stopped"] {
        let history = async || world.tenure.why(name).await.unwrap().history;
        // A database can learn of the end of a session later.
        wait_until(async || !history().await.is_empty()).await;
        assert_eq!(history().await[0].run.unwrap().outcome.as_str(), name);
    }
}

pub(crate) async fn raw_leases_are_not_renewed_or_released(world: World) {
    let name = LockName::new("by-hand").unwrap();
    let mut request = AcquireRequest::default();
    (request.name, request.ttl) = (Some(name.clone()), Some(Seconds::from_secs(60)));
    let raw = world.tenure.raw();
    let grant = raw.acquire(request, Some(Duration::ZERO)).await.unwrap();
    let lease = grant.lease.unwrap();
    let longer = raw.renew(lease, Some(Duration::from_secs(120)), None).await.unwrap();
    assert!(longer.expires_in > Seconds::from_secs(100), "{longer:?}");
    assert!(raw.check(&name, grant.token.unwrap()).await.unwrap().current);
    let of_another = raw.clone().of(LockName::new("another").unwrap());
    assert!(matches!(of_another.release(lease).await, Err(GrantError::Lost(_))));
    assert!(matches!(of_another.renew(lease, None, None).await, Err(GrantError::Lost(_))));
    assert!(raw.check(&name, grant.token.unwrap()).await.unwrap().current, "it is not released");
    let over = raw.hand_over(&name, lease, None).await.unwrap();
    assert!(over.token > grant.token);
    assert!(matches!(raw.release(lease).await, Err(GrantError::Lost(_))), "it was handed over");
    assert!(!raw.check(&name, grant.token.unwrap()).await.unwrap().current);
    assert!(raw.release(over.lease.unwrap()).await.unwrap().released);
    assert!(
        raw.release(over.lease.unwrap()).await.unwrap().released,
        "a repetition has the same answer"
    );
    assert!(matches!(world.tenure.lock(&name).try_acquire().await.unwrap(), Attempt::Granted(_)));
}

pub(crate) async fn operators_see_and_end_sessions(world: World) {
    let session = world.tenure.session(Duration::from_secs(30)).await.unwrap();
    let grant = world.tenure.lock("a").in_session(&session).acquire().await.unwrap();
    let operator = world.another().await;
    let all = operator.admin().sessions(SessionsQuery::default()).await.unwrap();
    assert!(all.sessions.iter().any(|seen| seen.id == session.id()));
    let seen = operator.admin().session(session.id()).await.unwrap();
    assert_eq!(seen.grants[0].token, grant.token());
    let ended = operator.admin().end_session(session.id(), "its host is gone").await.unwrap();
    assert_eq!(ended.released, 1);
    soon(session.ended()).await;
    soon(grant.lost()).await;
    operator.admin().ready().await.unwrap();
    assert_eq!(operator.admin().info().await.unwrap().backend, world.backend);
}
