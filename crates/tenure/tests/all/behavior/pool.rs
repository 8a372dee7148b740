//! Any one member of a pool.

use std::time::Duration;

use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, poll};
use tenure::api::{AcquireRequest, EndedName};
use tenure::{AcquireError, Attempt, Grant, LockName, Request, Tenure, Weight};

use crate::world::{KEY, SOON, World, soon, wait_until};

const POOL: [&str; 2] = ["a", "b"];
const MINUTE: Duration = Duration::from_secs(60);

async fn hold_members(tenure: &Tenure) -> (Grant, Grant) {
    (tenure.lock("a").acquire().await.unwrap(), tenure.lock("b").acquire().await.unwrap())
}

async fn await_waiters(tenure: &Tenure, names: &[&str], count: usize) {
    for name in names {
        wait_until(async || tenure.why(*name).await.unwrap().queue_length == count).await;
    }
}

/// Sends a request that has to wait.
async fn start(request: Request<'_>) -> impl Future<Output = Result<Grant, AcquireError>> {
    let mut acquiring = Box::pin(request.acquire());
    assert!(poll!(&mut acquiring).is_pending());
    soon(acquiring)
}

pub(crate) async fn only_the_first_free_member_is_taken(world: World) {
    let tenure = &world.tenure;
    let first = tenure.any_lock(POOL).acquire().await.unwrap();
    let second = tenure.any_lock(POOL).try_acquire().await.unwrap().granted().unwrap();
    assert_eq!([first.name().as_str(), second.name().as_str()], POOL);
    assert!(tenure.why("b").await.unwrap().history.is_empty(), "the first call has touched it");
    let Attempt::Held(held) = tenure.any_lock(POOL).try_acquire().await.unwrap() else { panic!() };
    assert_eq!((held.blocked_by.len(), held.holders[0].token), (2, first.token()));
}

pub(crate) async fn waiters_get_members_in_the_order_of_their_calls(world: World) {
    let tenure = &world.tenure;
    let (mut older, mut newer) = hold_members(tenure).await;
    let mut waiters = Vec::new();
    for count in 1..=6 {
        waiters.push(start(tenure.any_lock(POOL)).await);
        // Only calls to a server keep their order while they are under way.
        if world.server.is_none() {
            await_waiters(tenure, &POOL, count).await;
        }
    }
    await_waiters(tenure, &POOL, waiters.len()).await;
    for waiter in waiters {
        let name = older.name().clone();
        older.release().await.unwrap();
        (older, newer) = (newer, waiter.await.unwrap());
        assert_eq!(*newer.name(), name);
    }
    await_waiters(tenure, &POOL, 0).await;
}

pub(crate) async fn a_surplus_grant_is_passed_on_without_a_delay(world: World) {
    let tenure = &world.tenure;
    let both = tenure.locks(POOL).acquire().await.unwrap();
    let _c = tenure.lock("c").acquire().await.unwrap();
    let first = start(tenure.any_lock(POOL).lock_delay(MINUTE)).await;
    await_waiters(tenure, &POOL, 1).await;
    let second = start(tenure.any_lock(["c", "b", "a"]).wait(MINUTE / 2)).await;
    await_waiters(tenure, &POOL, 2).await;
    both.release().await.unwrap();
    let (first, second) = (first.await.unwrap(), second.await.unwrap());
    assert_ne!(first.name(), second.name());
    for past in tenure.why(second.name().clone()).await.unwrap().history {
        assert!(matches!(past.ended, EndedName::Released | EndedName::Cancelled), "{past:?}");
    }
    await_waiters(tenure, &["a", "b", "c"], 0).await;
}

pub(crate) async fn a_wait_that_ends_leaves_all_queues(world: World) {
    let tenure = &world.tenure;
    let (a, _b) = hold_members(tenure).await;
    let dropped = start(tenure.any_lock(POOL)).await;
    await_waiters(tenure, &POOL, 1).await;
    drop(dropped);
    for wait in [1, 200].map(Duration::from_millis) {
        let error = tenure.any_lock(POOL).wait(wait).acquire().await.unwrap_err();
        let AcquireError::TimedOut(held) = error else { panic!("{error:?}") };
        assert!(held.waited >= wait && held.holders[0].token == a.token(), "{held:?}");
    }
    await_waiters(tenure, &POOL, 0).await;
}

/// The outer lock is a member, and the holders of two other members wait for it: one before the pool, and one after.
pub(crate) async fn a_wait_under_another_lock_is_no_deadlock(world: World) {
    let tenure = &world.tenure;
    let (a, b) = hold_members(tenure).await;
    let c = tenure.lock("c").acquire().await.unwrap();
    let outer = tenure.lock("outer").acquire().await.unwrap();
    let before = start(tenure.lock("outer").under(a.lease())).await;
    await_waiters(tenure, &["outer"], 1).await;
    let pool = start(tenure.any_lock(["outer", "a", "b", "c"]).under(outer.lease())).await;
    await_waiters(tenure, &["a", "b", "c"], 1).await;
    let after = start(tenure.lock("outer").under(b.lease())).await;
    await_waiters(tenure, &["outer"], 3).await;
    c.release().await.unwrap();
    let member = pool.await.unwrap();
    assert_eq!(member.name().as_str(), "c");
    let inner = soon(tenure.lock("c").under(member.lease()).acquire()).await;
    assert!(matches!(inner, Err(AcquireError::Deadlock(_))), "{inner:?}");
    member.release().await.unwrap();
    outer.release().await.unwrap();
    before.await.unwrap().release().await.unwrap();
    after.await.unwrap().release().await.unwrap();
}

pub(crate) async fn a_member_is_under_its_outer_lock_after_a_wait(world: World) {
    let tenure = &world.tenure;
    let (outer, b) = hold_members(tenure).await;
    let pool = start(tenure.any_lock(POOL).under(outer.lease())).await;
    await_waiters(tenure, &POOL, 1).await;
    b.release().await.unwrap();
    let member = pool.await.unwrap();
    let inner = soon(tenure.lock("a").under(member.lease()).acquire()).await;
    assert!(matches!(inner, Err(AcquireError::Deadlock(_))), "{inner:?}");
}

pub(crate) async fn a_grant_gets_its_own_ttl_after_a_wait(world: World) {
    let tenure = &world.tenure;
    let (_a, b) = hold_members(tenure).await;
    let pool = start(tenure.any_lock(POOL).ttl(MINUTE)).await;
    await_waiters(tenure, &POOL, 1).await;
    b.release().await.unwrap();
    let member = pool.await.unwrap();
    await_waiters(tenure, &POOL, 0).await;
    let holder = tenure.why("b").await.unwrap().holders.remove(0).holder;
    assert_eq!((holder.token, holder.session, member.ttl()), (member.token(), None, MINUTE));
    member.release().await.unwrap();
}

/// The surplus grant is imitated, so that it ends only after the first attempt has seen it.
pub(crate) async fn a_try_outlasts_a_surplus_grant(world: World) {
    let server = world.server.as_ref().unwrap();
    let other = server.direct_client().await;
    let mut leases = Vec::new();
    for (name, owner) in [("a", "pool-x-0"), ("b", "pool-x-1")] {
        let (name, owner) = (LockName::new(name).ok(), tenure_core::Owner::new(owner).ok());
        let mut request = AcquireRequest::default();
        (request.name, request.owner) = (name, owner);
        leases.push(other.raw().acquire(request, None).await.unwrap().lease.unwrap());
    }
    server.proxy.refuse_websockets();
    let tenure = server.client().await;
    let give_back = async {
        wait_until(async || server.proxy.acquires() >= POOL.len()).await;
        other.raw().release(leases[0]).await.unwrap();
    };
    let (attempt, ()) = tokio::join!(tenure.any_lock(POOL).try_acquire(), give_back);
    assert_eq!(attempt.unwrap().granted().unwrap().name().as_str(), "a");
}

pub(crate) async fn options_without_a_meaning_are_rejected(world: World) {
    let pool = || world.tenure.any_lock(POOL);
    for (request, field) in [
        (pool().shared(), "shared"),
        (pool().weight(Weight::ONE), "weight"),
        (pool().owner(&world.tenure.owner("ann")), "owner"),
        (pool().at_least(MINUTE), "at_least"),
    ] {
        let error = request.acquire().await.unwrap_err().to_string();
        assert_eq!(error, format!("bad_request: `{field}` cannot be used for a pool"));
    }
}

/// Over a database, a client confirms a grant by repeating its request, and the cancellation of a surplus grant can
/// overtake that repetition. There are more sessions than a record remembers.
pub(crate) async fn no_cancelled_request_returns_to_a_long_queue(world: World) {
    let (tenure, members) = (&world.tenure, ["a", "b", "c", "d", "e", "f"]);
    let mut grants = vec![tenure.locks(members).acquire().await.unwrap()];
    let url = world.server.as_ref().unwrap().direct_url();
    let connect = |_| Tenure::at(&url).api_key(KEY).session_ttl(SOON).connect();
    let clients = try_join_all((0..36).map(connect)).await.unwrap();
    let mut waiters = FuturesUnordered::new();
    for client in &clients {
        waiters.push(start(client.any_lock(members)).await);
    }
    await_waiters(tenure, &members, clients.len()).await;
    while !grants.is_empty() {
        grants.clear();
        grants = waiters.by_ref().take(members.len()).map(Result::unwrap).collect().await;
    }
    soon(tenure.locks(members).acquire()).await.unwrap().release().await.unwrap();
}
