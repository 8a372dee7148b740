//! Scripted failures: delays, outages and lost responses. Tests without a directory run on the paused clock.

use std::time::Duration;

use tenure::api::ActionName;
use tenure::testing::{self, Script};
use tenure::{Attempt, Error, GrantError, LossReason, State, Tenure};
use tokio::time::{sleep, timeout};

use crate::paused;
use crate::world::{SOON, soon, until, watch};

async fn impatient() -> (Tenure, Script) {
    paused::connect(|it| it.retry(Duration::from_millis(300))).await
}

#[tokio::test(start_paused = true)]
async fn a_request_whose_answer_was_lost_is_granted_once() {
    let (tenure, script) = paused::connect(|it| it).await;
    tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
    script.lose_next_answers(3);
    let grant = soon(tenure.lock("a").acquire()).await.unwrap();
    let seen = tenure.why("a").await.unwrap();
    assert_eq!(seen.holders.len(), 1);
    assert_eq!(seen.holders[0].holder.token, grant.token());
    assert!(seen.history.is_empty(), "there was one grant and no other");
    script.lose_next_answers(2);
    grant.release().await.unwrap();
    let seen = tenure.why("a").await.unwrap();
    assert_eq!((seen.holders.len(), seen.history.len()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_for_a_session_opens_one() {
    let (tenure, script) = paused::connect(|it| it).await;
    script.lose_next_answers(2);
    let _grant = soon(tenure.lock("a").acquire()).await.unwrap();
    assert_eq!(tenure.admin().stats().await.unwrap().sessions, 1);
}

#[tokio::test(start_paused = true)]
async fn calls_that_were_not_executed_are_retried_then_fail_as_unavailable() {
    let (tenure, script) = impatient().await;
    script.fail_next(2);
    soon(tenure.lock("a").acquire()).await.unwrap().release().await.unwrap();
    script.fail_next(usize::MAX);
    let refused = soon(tenure.lock("a").try_acquire()).await.unwrap_err();
    assert!(matches!(refused, Error::Unavailable { .. }), "{refused:?}");
    script.fail_next(0);
    assert!(tenure.why("a").await.unwrap().holders.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_request_with_an_unknown_outcome_is_given_up_in_the_background() {
    let (tenure, script) = impatient().await;
    let mut changes = watch(&tenure, "a").await;
    tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
    script.lose_next_answers(usize::MAX);
    let refused = soon(tenure.lock("a").try_acquire()).await.unwrap_err();
    let Error::Unknown { request_id, .. } = refused else { panic!("{refused:?}") };
    script.lose_next_answers(0);
    until(&mut changes, ActionName::Granted).await;
    until(&mut changes, ActionName::Released).await;
    assert!(matches!(tenure.lock("a").try_acquire().await.unwrap(), Attempt::Granted(_)));
    let request = request_id.unwrap();
    tenure.forget(&request).await.unwrap();
    let again = tenure.forget(&request).await.unwrap_err();
    assert!(matches!(again, Error::Refused(_)), "{again:?}");
}

#[tokio::test(start_paused = true)]
async fn forgetting_a_request_of_an_old_session_keeps_grants_of_the_new_one() {
    let (tenure, script) = impatient().await;
    let mut changes = watch(&tenure, "warm").await;
    // The first request of each session has the same number.
    script.lose_next_answers(1);
    let _warm = tenure.lock("warm").acquire().await.unwrap();
    script.lose_next_answers(usize::MAX);
    let refused = soon(tenure.lock("a").try_acquire()).await.unwrap_err();
    let Error::Unknown { request_id, .. } = refused else { panic!("{refused:?}") };
    script.lose_next_answers(0);
    let session = tenure.lock("look").acquire().await.unwrap().session().unwrap().id;
    tenure.admin().end_session(session, "a test").await.unwrap();
    until(&mut changes, ActionName::SessionEnded).await;
    let new = [
        soon(tenure.lock("b").acquire()).await.unwrap(),
        soon(tenure.lock("c").acquire()).await.unwrap(),
        soon(tenure.lock("d").acquire()).await.unwrap(),
    ];
    tenure.forget(&request_id.unwrap()).await.unwrap();
    for grant in new {
        let seen = tenure.why(grant.name()).await.unwrap();
        assert_eq!(seen.holders.len(), 1, "{grant:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_grant_is_released_after_an_outage() {
    let (tenure, script) = paused::connect(|it| it).await;
    let mut changes = watch(&tenure, "").await;
    let one = tenure.lock("a").acquire().await.unwrap();
    script.fail_next(2);
    drop(one);
    until(&mut changes, ActionName::Released).await;
    let (b, c) =
        (tenure.lock("b").acquire().await.unwrap(), tenure.lock("c").acquire().await.unwrap());
    script.fail_next(2);
    drop((b, c));
    until(&mut changes, ActionName::Released).await;
    until(&mut changes, ActionName::Released).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_acquire_leaves_the_lock_free() {
    let (tenure, script) = paused::connect(|it| it).await;
    tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
    // Cancels it before the request is sent, while the request is open, and when the response has arrived.
    for millis in 0..20 {
        script.delay_next(1, Duration::from_millis(1));
        let acquiring = tenure.lock("a").acquire();
        let in_time = timeout(Duration::from_millis(millis), acquiring).await;
        drop(in_time);
        let next = timeout(SOON, tenure.lock("a").acquire()).await;
        next.expect("the lock is free").unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_without_keep_alives_stops_before_the_lock_is_free() {
    let ttl = Duration::from_millis(1500);
    let (tenure, script) = paused::connect(|it| it.session_ttl(ttl)).await;
    let mut changes = watch(&tenure, "a").await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    script.stop_keep_alives();
    let work = grant.protect(std::future::pending::<()>());
    let loss = soon(work).await.unwrap_err();
    let seen = tenure.why("a").await.unwrap();
    assert_eq!(loss.reason, LossReason::Unreachable);
    assert_eq!(seen.holders.len(), 1, "it is still held at the server");
    until(&mut changes, ActionName::SessionEnded).await;
}

#[tokio::test(start_paused = true)]
async fn a_grant_with_its_own_ttl_is_lost_before_the_lock_is_free() {
    let ttl = Duration::from_millis(1500);
    let (tenure, script) = paused::connect(|it| it).await;
    let mut changes = watch(&tenure, "a").await;
    let grant = tenure.lock("a").ttl(ttl).acquire().await.unwrap();
    script.stop_keep_alives();
    let loss = soon(grant.lost()).await;
    let seen = tenure.why("a").await.unwrap();
    assert_eq!(loss.reason, LossReason::Unreachable);
    assert_eq!(seen.holders.len(), 1, "it is still held at the server");
    until(&mut changes, ActionName::Expired).await;
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_is_jeopardy_and_no_loss() {
    let ttl = Duration::from_secs(3);
    let (tenure, script) = paused::connect(|it| it.session_ttl(ttl)).await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    script.cut();
    sleep(ttl / 2).await;
    assert!(matches!(grant.state(), State::Jeopardy { .. }), "{:?}", grant.state());
    script.reach();
    let state = soon(grant.renewed()).await;
    assert!(matches!(state, State::Held { .. }), "{state:?}");
    grant.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn after_a_long_outage_old_grants_stay_lost_and_new_ones_succeed() {
    let ttl = Duration::from_millis(600);
    let (tenure, script) = paused::connect(|it| it.session_ttl(ttl)).await;
    let mut changes = watch(&tenure, "a").await;
    let old = tenure.lock("a").acquire().await.unwrap();
    script.cut();
    soon(old.lost()).await;
    until(&mut changes, ActionName::SessionEnded).await;
    script.reach();
    let new = soon(tenure.lock("a").acquire()).await.unwrap();
    assert!(new.token() > old.token());
    assert!(matches!(old.state(), State::Lost(_)));
    assert!(old.release().await.is_err());
    assert!(matches!(new.state(), State::Held { .. }), "the old release did not affect it");
    assert_eq!(tenure.why("a").await.unwrap().holders[0].holder.token, new.token());
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_release_ends_with_the_grant() {
    let ttl = Duration::from_millis(600);
    let (tenure, script) = paused::connect(|it| it.session_ttl(ttl)).await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    script.cut();
    let released = timeout(ttl, grant.release()).await.expect("bounded");
    assert!(matches!(released, Err(tenure::ReleaseError::Unknown(_))), "{released:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_whose_answer_comes_after_its_event_is_no_loss() {
    let (tenure, script) = paused::connect(|it| it).await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    let (token, lost, mut changes) = (grant.token(), grant.lost(), watch(&tenure, "a").await);
    script.lose_next_answers(usize::MAX);
    let handing = tokio::spawn(grant.into_handle(Duration::from_secs(60)));
    until(&mut changes, ActionName::HandedOver).await;
    sleep(Duration::from_secs(6)).await;
    script.lose_next_answers(0);
    let handle = soon(handing).await.unwrap().unwrap();
    let json = serde_json::to_value(&handle).unwrap();
    let new = json["tokens"]["a"].as_u64().unwrap();
    assert!(new > token.get(), "{new}: the handle is that of the new grant");
    assert!(soon(tenure.resume(handle)).await.unwrap().token().get() > new);
    assert!(timeout(SOON, lost).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_hand_over_leaves_the_lock_free() {
    let (tenure, script) = paused::connect(|it| it).await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    let mut changes = watch(&tenure, "a").await;
    script.lose_next_answers(usize::MAX);
    let handing = tokio::spawn(grant.into_handle(Duration::from_secs(3600)));
    until(&mut changes, ActionName::HandedOver).await;
    sleep(Duration::from_secs(6)).await;
    handing.abort();
    script.lose_next_answers(0);
    soon(tenure.lock("a").acquire()).await.expect("it is free again").release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dropped_resume_leaves_the_lock_free() {
    let (tenure, script) = paused::connect(|it| it).await;
    let grants = tenure.locks(["a", "b"]).acquire().await.unwrap();
    let handle = grants.into_handle(Duration::from_secs(3600)).await.unwrap();
    let mut changes = watch(&tenure, "a").await;
    script.lose_next_answers(usize::MAX);
    let (heir, known) = (tenure.clone(), handle.clone());
    let resuming = tokio::spawn(async move { heir.resume(known).await });
    until(&mut changes, ActionName::HandedOver).await;
    resuming.abort();
    script.lose_next_answers(0);
    soon(tenure.lock("a").acquire()).await.expect("it is free again").release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_hand_over_ends_with_the_grant() {
    let ttl = Duration::from_millis(600);
    let (tenure, script) = paused::connect(|it| it.session_ttl(ttl)).await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    script.cut();
    let handed = soon(grant.into_handle(SOON * 3)).await.unwrap_err();
    let GrantError::Lost(loss) = handed else { panic!("{handed:?}") };
    assert_eq!(loss.reason, LossReason::Unreachable);
}

#[tokio::test]
async fn closing_waits_for_releases_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file:{}", dir.path().display());
    let (tenure, script) = testing::with(Tenure::at(&url)).await.unwrap();
    let grant = tenure.lock("a").ttl(SOON * 3).acquire().await.unwrap();
    script.fail_next(3);
    drop(grant);
    soon(tenure.close()).await.unwrap();
    let again = Tenure::connect(&url).await.unwrap();
    assert!(again.why("a").await.unwrap().holders.is_empty());
}

#[tokio::test]
async fn closing_waits_for_grants_and_ends_all_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file:{}", dir.path().display());
    let tenure = Tenure::connect(&url).await.unwrap();
    let grant = tenure.lock("a").ttl(SOON * 3).acquire().await.unwrap();
    let session = tenure.session(SOON * 3).await.unwrap();
    let (dropped, clone) = (tenure.session(SOON * 3).await.unwrap(), tenure.clone());
    drop(dropped);
    let work = async move { grant.stopped().await };
    let (one, other, _) = tokio::join!(soon(tenure.close()), soon(clone.close()), work);
    one.and(other).unwrap();
    soon(session.ended()).await;
    let again = Tenure::connect(&url).await.unwrap();
    assert!(again.why("a").await.unwrap().holders.is_empty());
    assert_eq!(again.admin().stats().await.unwrap().sessions, 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_release_of_a_reentrant_lock_counts_once() {
    let (tenure, script) = paused::connect(|it| it).await;
    let mut changes = watch(&tenure, "b").await;
    let owner = tenure.owner("twice");
    let again = || tenure.lock("a").owner(&owner).reentrant();
    let outer = again().acquire().await.unwrap();
    let inner = again().acquire().await.unwrap();
    script.lose_next_answers(usize::MAX);
    let released = timeout(Duration::from_millis(300), inner.release()).await;
    assert!(released.is_err(), "nobody answers");
    script.lose_next_answers(0);
    // The library repeats the cancelled release in the background, before it releases `b`.
    sleep(Duration::from_millis(300)).await;
    drop(tenure.lock("b").acquire().await.unwrap());
    until(&mut changes, ActionName::Released).await;
    assert_eq!(tenure.why("a").await.unwrap().holders.len(), 1, "{outer:?} is held");
}

#[tokio::test(start_paused = true)]
async fn listeners_from_before_an_upgrade_are_notified_of_a_loss() {
    let (tenure, script) = paused::connect(|it| it).await;
    for ttl in [None, Some(Duration::from_secs(3))] {
        let asked = tenure.lock("a").shared();
        let asked = if let Some(ttl) = ttl { asked.ttl(ttl) } else { asked };
        let grant = asked.acquire().await.unwrap();
        let (lost, renewed) = (grant.lost(), grant.renewed());
        let grant = grant.upgrade(SOON).await.unwrap();
        script.lose("a").await.unwrap();
        drop(renewed);
        soon(lost).await;
        soon(grant.renewed()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_resume_after_an_expired_session_succeeds() {
    let ttl = Duration::from_millis(600);
    let (tenure, script) = paused::connect(|it| it.session_ttl(ttl)).await;
    let mut changes = watch(&tenure, "b").await;
    let handle = tenure.lock("a").acquire().await.unwrap().into_handle(SOON * 3).await.unwrap();
    let old = tenure.lock("b").acquire().await.unwrap();
    script.cut();
    soon(old.lost()).await;
    until(&mut changes, ActionName::SessionEnded).await;
    script.reach();
    soon(tenure.resume(handle)).await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_recall_reaches_a_grant_with_its_own_ttl() {
    let (tenure, script) = paused::connect(|it| it).await;
    let grant = tenure.lock("a").ttl(Duration::from_millis(900)).acquire().await.unwrap();
    script.recall("a", Duration::from_secs(5), "please").await.unwrap();
    assert_eq!(soon(grant.recalled()).await.reason, "please");
}

#[tokio::test(start_paused = true)]
async fn scripted_losses_and_recalls_reach_the_holder() {
    let (tenure, script) = paused::connect(|it| it).await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    script.recall("a", Duration::from_secs(5), "please").await.unwrap();
    assert_eq!(soon(grant.recalled()).await.reason, "please");
    script.lose("a").await.unwrap();
    assert!(matches!(soon(grant.lost()).await.reason, LossReason::Broken { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_pending_future_does_not_end_an_upgraded_grant_with_its_old_validity() {
    let ttl = Duration::from_secs(10);
    let (tenure, _) = paused::connect(|it| it).await;
    let grant = tenure.lock("a").shared().ttl(ttl).acquire().await.unwrap();
    let _renewed = grant.renewed();
    let grant = grant.upgrade(SOON).await.unwrap();
    grant.protect(sleep(ttl * 3)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_released_grant_is_neither_lost_nor_renewed() {
    let (tenure, _) = paused::connect(|it| it).await;
    for request in [tenure.lock("a"), tenure.lock("b").ttl(Duration::from_secs(10))] {
        let grant = request.acquire().await.unwrap();
        let (lost, renewed) = (grant.lost(), grant.renewed());
        grant.release().await.unwrap();
        let (lost, renewed) = tokio::join!(timeout(SOON, lost), timeout(SOON, renewed));
        assert!(lost.is_err() && renewed.is_err(), "{lost:?} {renewed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_more_urgent_recall_is_reported_and_a_repeated_one_is_not() {
    let (tenure, script) = paused::connect(|it| it).await;
    for request in [tenure.lock("a"), tenure.lock("b").ttl(Duration::from_secs(10))] {
        let grant = request.acquire().await.unwrap();
        script.recall(grant.name().as_str(), SOON * 10, "deploy").await.unwrap();
        let first = soon(grant.recalled()).await;
        assert!(timeout(SOON, grant.recalled_again(&first)).await.is_err());
        script.recall(grant.name().as_str(), SOON, "deploy").await.unwrap();
        let second = soon(grant.recalled_again(&first)).await;
        assert!(second.within <= SOON, "{second:?}");
        assert_eq!(grant.recalled().await, second);
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_with_its_own_ttl_is_renewed_for_hours() {
    let (tenure, _) = paused::connect(|it| it).await;
    let grant = tenure.lock("a").ttl(SOON).acquire().await.unwrap();
    grant.protect(sleep(SOON * 120)).await.unwrap();
    grant.release().await.unwrap();
}
