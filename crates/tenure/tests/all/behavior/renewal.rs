//! Renewal and loss of grants.

use std::sync::Arc;
use std::time::Duration;

use tenure::api::ActionName;
use tenure::{AcquireError, Error, LossReason, Session, SessionEnd, State, Tenure, Whose};

use crate::world::{KEY, World, soon, until, watch};

/// A grant outlasts a machine that stalls for a few seconds.
const TTL: Duration = Duration::from_secs(6);

/// A session whose first keep-alive comes after the test, so only its stream can bring events.
async fn without_keep_alives(world: &World) -> Session {
    world.tenure.session(Duration::from_secs(3600)).await.unwrap()
}

pub(crate) async fn a_broken_grant_is_lost_at_once(world: World) {
    let session = without_keep_alives(&world).await;
    let grant = world.tenure.lock("a").in_session(&session).acquire().await.unwrap();
    assert!(matches!(grant.state(), State::Held { .. }));
    let lost = grant.lost();
    let broken = world.another().await;
    let broken = broken.admin().break_grant("a", Whose::Token(grant.token()), "host died").await;
    assert_eq!(broken.unwrap().broken, 1);
    let loss = soon(lost).await;
    let LossReason::Broken(force) = &loss.reason else { panic!("{loss}") };
    assert_eq!((force.by.is_some(), force.why.as_deref()), (true, Some("host died")));
    assert_eq!(grant.state(), State::Lost(loss));
}

pub(crate) async fn the_operator_and_reason_of_an_ended_session_are_reported(world: World) {
    let session = world.tenure.session(Duration::from_secs(30)).await.unwrap();
    let grant = world.tenure.lock("a").in_session(&session).acquire().await.unwrap();
    let other = world.another().await;
    other.admin().end_session(session.id(), "host died").await.unwrap();
    let LossReason::Broken(force) = soon(grant.lost()).await.reason else { panic!("was ended") };
    assert_eq!((force.by.is_some(), force.why.as_deref()), (true, Some("host died")));
    let SessionEnd::Broken(same) = soon(session.ended()).await else { panic!("was ended") };
    assert_eq!(same, force);
    let late = session.keep_alive().await.unwrap_err();
    assert_eq!(late, Error::SessionEnded(SessionEnd::Broken(force)));
}

pub(crate) async fn protected_work_is_dropped_when_the_grant_is_lost(world: World) {
    let grant = world.tenure.lock("a").acquire().await.unwrap();
    let alive = Arc::new(());
    let work = {
        let alive = alive.clone();
        async move {
            std::future::pending::<()>().await;
            drop(alive);
        }
    };
    let breaking = async {
        world.tenure.admin().break_grant("a", Whose::Anyone, "a test").await.unwrap();
    };
    let (stopped, ()) = soon(async { tokio::join!(grant.protect(work), breaking) }).await;
    assert_eq!(stopped.unwrap_err().token, grant.token());
    assert_eq!(Arc::strong_count(&alive), 1, "the work was dropped");
    let after = grant.protect(async { "more" }).await;
    assert!(after.is_err(), "nothing runs under a lost grant");
}

pub(crate) async fn a_recall_reaches_the_holder(world: World) {
    let session = without_keep_alives(&world).await;
    let grant = world.tenure.lock("a").in_session(&session).acquire().await.unwrap();
    let recalled = grant.recalled();
    let other = world.another().await;
    let within = Duration::from_secs(60);
    let asked = other.admin().recall("a", within, "deploy first, please", None).await.unwrap();
    assert_eq!(asked, 1);
    let recall = soon(recalled).await;
    assert_eq!(recall.reason, "deploy first, please");
    assert!(recall.by.is_some());
    assert!(recall.within <= within && recall.within > within / 2, "{:?}", recall.within);
    assert!(matches!(grant.state(), State::Held { .. }), "nothing is taken");
}

pub(crate) async fn a_grant_with_its_own_ttl_is_renewed(world: World) {
    let grant = world.tenure.lock("a").ttl(TTL).acquire().await.unwrap();
    assert_eq!(grant.session(), None);
    let state = soon(grant.renewed()).await;
    assert!(!matches!(state, State::Lost(_)), "{state:?}");
    grant.release().await.unwrap();
}

pub(crate) async fn the_loss_of_a_grant_with_its_own_ttl_is_reported(world: World) {
    let grant = world.tenure.lock("a").ttl(TTL).acquire().await.unwrap();
    world.tenure.admin().break_grant("a", Whose::Anyone, "a test").await.unwrap();
    let loss = soon(grant.lost()).await;
    assert!(matches!(loss.reason, LossReason::Broken { .. }), "{loss}");
}

pub(crate) async fn a_session_ends_after_its_grants(world: World) {
    let mut changes = watch(&world.tenure, "a").await;
    let session = world.tenure.session(Duration::from_secs(30)).await.unwrap();
    assert!(session.for_sure() > Duration::from_secs(20));
    session.keep_alive().await.unwrap();
    let grant = world.tenure.lock("a").in_session(&session).acquire().await.unwrap();
    let own = world.tenure.lock("b").acquire().await.unwrap();
    assert_ne!(grant.session(), own.session());
    let work = async move { grant.stopped().await };
    let (closed, stop) = tokio::join!(session.clone().close_within(crate::world::SOON), work);
    assert_eq!((closed, stop), (Ok(()), tenure::Stop::Closed));
    let late = world.tenure.lock("c").in_session(&session).try_acquire().await.unwrap_err();
    assert!(matches!(late, Error::SessionEnded(_)), "{late:?}");
    until(&mut changes, ActionName::Released).await;
    assert!(matches!(own.state(), State::Held { .. }));
}

pub(crate) async fn a_waiter_gets_an_error_if_its_session_ends(world: World) {
    let other = world.another().await;
    let _held = other.lock("a").acquire().await.unwrap();
    let mut changes = watch(&other, "a").await;
    let tenure = world.tenure.clone();
    let waiting = tokio::spawn(async move { tenure.lock("a").acquire().await });
    until(&mut changes, ActionName::Queued).await;
    let session = world.tenure.lock("look").acquire().await.unwrap().session().unwrap().id;
    other.admin().end_session(session, "host died").await.unwrap();
    let refused = soon(waiting).await.unwrap().unwrap_err();
    let AcquireError::Other(Error::SessionEnded(SessionEnd::Broken(force))) = refused else {
        panic!("{refused:?}")
    };
    assert_eq!(force.why.as_deref(), Some("host died"));
}

pub(crate) async fn a_blocked_executor_keeps_its_locks(world: World) {
    let connect = match &world.server {
        Some(server) => Tenure::at(&server.url()).api_key(KEY),
        None => Tenure::at("memory:"),
    };
    let tenure = connect.session_ttl(TTL).connect().await.unwrap();
    let grant = tenure.lock("a").acquire().await.unwrap();
    // Real time: the test's only thread is blocked for longer than the TTL.
    std::thread::sleep(TTL * 7 / 6);
    assert!(!matches!(grant.state(), State::Lost(_)), "{:?}", grant.state());
    grant.release().await.unwrap();
}
