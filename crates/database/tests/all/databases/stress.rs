//! Many coordinators and clients use few locks of one database and misbehave: they drop futures at any moment, cancel
//! requests, end sessions or stop sending keep-alives. No two clients may hold a lock at once, and in the end every
//! lock is free.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_core::{
    Acquire, Answer, Cancel, Command, EndSession, EndedBy, Granted, Life, Refusal, Release, Renew,
    RequestName, SessionHandle, Settled, Superseded, Target, Token,
};
use tenure_database::Database;
use tenure_runtime::{Moment, system_time};
use tenure_store::vet::Proxy;

use super::servers::*;
use super::test_over;
use crate::fixture::*;

const ENGINES: usize = 8;
const CLIENTS: usize = 24;
const NAMES: [&str; 3] = ["a", "b", "c"];
/// How long the clients run at least, unless [`SOAK_SECONDS`] is set.
const SOAK: Duration = Duration::from_secs(4);
/// How often they must have held a lock for the test to count.
const USES_MIN: u64 = 30;
const SOAK_SECONDS: &str = "TENURE_SOAK_SECONDS";
/// The TTL of grants and sessions.
const SHORT: Duration = Duration::from_millis(1_500);

/// Each test keeps the processors busy. With several at once, most grants would expire before they arrive.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

test_over! {
    postgres: misbehaving_clients_cause_no_overlap_and_no_stuck_lock,
        broken_connections_cause_no_overlap_and_no_stuck_lock;
    etcd: misbehaving_clients_cause_no_overlap_and_no_stuck_lock,
        broken_connections_cause_no_overlap_and_no_stuck_lock;
}

/// The guarded resource: verifies that its users never overlap.
#[derive(Default)]
struct Guarded {
    /// The latest token that was used.
    token: Token,
    /// The current holder, and until when it considers its lock valid.
    holder: Option<(Token, Moment)>,
    uses: u64,
}

impl Guarded {
    /// Uses the resource, unless the lock is no longer valid.
    fn use_with(&mut self, token: Token, until: Moment) -> bool {
        let now = system_time();
        if now >= until {
            return false;
        }
        assert!(token >= self.token, "{token} after {}", self.token);
        if let Some((other, others)) = self.holder.filter(|(other, _)| *other != token) {
            assert!(others <= now, "{other} is considered valid while {token} is used");
        }
        (self.token, self.holder) = (token, Some((token, until)));
        self.uses += 1;
        true
    }

    /// The client no longer considers its lock valid.
    fn stop_using(&mut self, token: Token) {
        self.holder = self.holder.filter(|(holder, _)| *holder != token);
    }
}

struct StressTest {
    coordinators: Vec<Database>,
    guarded: [Mutex<Guarded>; NAMES.len()],
    until: Moment,
}

fn random_below(max: u32) -> u32 {
    getrandom::u32().expect("there are random numbers") % max
}

async fn pause(max_millis: u32) {
    // Real time: random delays vary the order of the clients and the faults.
    tokio::time::sleep(Duration::from_millis(u64::from(random_below(max_millis) + 1))).await;
}

impl StressTest {
    fn coordinator(&self) -> &Database {
        &self.coordinators[random_below(ENGINES as u32) as usize]
    }

    fn is_over(&self) -> bool {
        let now = system_time();
        now >= self.until && (self.uses() >= USES_MIN || now >= self.until + WAIT_MAX)
    }

    fn uses(&self) -> u64 {
        self.guarded.iter().map(|guarded| guarded.lock().uses).sum()
    }

    /// One client: task after task, some of them with a session.
    async fn client(&self, number: usize) {
        let mut session = None;
        for task in 0.. {
            if self.is_over() {
                break;
            }
            session = match session {
                Some(handle) => self.perhaps_end_session(handle).await,
                None if random_below(2) == 0 => self.session().await,
                None => None,
            };
            self.task(format!("client-{number}-{task}"), session).await;
        }
    }

    async fn session(&self) -> Option<SessionHandle> {
        let open = tenure_core::OpenSession {
            caller: caller(),
            ttl: SHORT,
            note: None,
            request: RequestName::Unnamed,
            secret: tenure_core::SessionSecret::from_random(random()),
        };
        let reply = self.coordinator().submit(Command::OpenSession(Box::new(open))).await.ok()?;
        match reply.answer {
            Answer::Opened(opened) => Some(opened.session),
            // Opening it took longer than its TTL.
            Answer::Refused(refusal) if matches!(*refusal, Refusal::RequestFinished { .. }) => None,
            other => panic!("not opened: {other:?}"),
        }
    }

    /// Continues with a session, ends it, or stops its keep-alives.
    async fn perhaps_end_session(&self, handle: SessionHandle) -> Option<SessionHandle> {
        match random_below(8) {
            0 => {
                let by = EndedBy::Itself(handle.secret);
                let end = EndSession { caller: caller(), id: handle.id, by };
                drop(self.coordinator().submit(Command::EndSession(Box::new(end))).await);
                None
            }
            1 => None,
            _ => {
                let kept = self.coordinator().submit(Command::KeepAlive { session: handle }).await;
                let lives = kept.is_ok_and(|reply| matches!(reply.answer, Answer::KeptAlive(_)));
                lives.then_some(handle)
            }
        }
    }

    async fn task(&self, request: String, session: Option<SessionHandle>) {
        let index = random_below(NAMES.len() as u32) as usize;
        let wait = Duration::from_millis(u64::from(random_below(3) * 700));
        let life = session.map_or(Life::Own(SHORT), Life::Session);
        let asked = Acquire { life, ..named(acquire(NAMES[index], wait), &request) };
        let begun = system_time();
        let coordinator = self.coordinator();
        let asking = coordinator.submit(Command::Acquire(Box::new(asked.clone())));
        let reply = match random_below(8) {
            0 => match tokio::time::timeout(Duration::from_millis(5), asking).await {
                Ok(reply) => reply,
                // The caller disconnects. The request is cancelled, or expires.
                Err(_) => return self.perhaps_cancel(&asked, session).await,
            },
            _ => asking.await,
        };
        let Ok(reply) = reply else {
            return self.perhaps_cancel(&asked, session).await;
        };
        match (reply.answer, reply.outcome) {
            (Answer::Granted(granted), _) => self.hold(index, *granted, begun).await,
            (Answer::Queued(_), Some(outcome)) => {
                self.wait(index, &asked, session, outcome, begun).await;
            }
            (_, None) => {}
            (answer, Some(_)) => panic!("{answer:?} with an outcome"),
        }
    }

    async fn perhaps_cancel(&self, asked: &Acquire, session: Option<SessionHandle>) {
        if random_below(2) == 0 {
            return;
        }
        let RequestName::Client(request) = &asked.request else {
            return;
        };
        let request = request.clone();
        let names = vec![asked.wants[0].name.clone()];
        let cancel =
            Cancel { caller: caller(), names, session, request, attributes: Default::default() };
        drop(self.coordinator().submit(Command::Cancel(Box::new(cancel))).await);
    }

    async fn wait(
        &self,
        index: usize,
        asked: &Acquire,
        session: Option<SessionHandle>,
        mut outcome: tenure_database::Outcome,
        begun: Moment,
    ) {
        outcome.returning(random_below(2) == 0);
        if random_below(3) == 0 {
            pause(400).await;
            drop(outcome);
            return self.perhaps_cancel(asked, session).await;
        }
        let settled = tokio::time::timeout(asked.wait + WAIT_MAX, outcome).await;
        let settled = settled.unwrap_or_else(|_| panic!("{asked:?} is stuck"));
        match settled {
            Ok(Settled::Granted(granted)) => {
                // Not the time of the delivery, which can be any time later than the grant.
                let since = begun + granted.waited;
                self.hold(index, *granted, since).await;
            }
            Ok(Settled::Refused(_)) => {}
            // The grant came too late. A client that still wants the lock repeats its request.
            Err(Superseded) => {}
        }
    }

    /// Uses the resource while the lock is valid, then releases the lock, or does not.
    async fn hold(&self, index: usize, granted: Granted, since: Moment) {
        let (lock, token) = (NAMES[index], granted.token());
        let mut until = since + granted.expires_in().mul_f64(0.99);
        for _ in 0..random_below(4) {
            if !self.guarded[index].lock().use_with(token, until) {
                break;
            }
            pause(60).await;
            if random_below(3) == 0 {
                until = self.renewed(&granted).await.unwrap_or(until);
            }
        }
        self.guarded[index].lock().stop_using(token);
        if random_below(6) != 0 {
            let release = Release {
                caller: caller(),
                name: Some(name(lock)),
                target: Target::Lease(granted.lease.expect("it is known").hash()),
                names: vec![],
                request: None,
                receipt: None,
            };
            drop(self.coordinator().submit(Command::Release(Box::new(release))).await);
        }
    }

    async fn renewed(&self, granted: &Granted) -> Option<Moment> {
        let renew = Renew {
            caller: caller(),
            name: Some(granted.locks[0].name.clone()),
            target: Target::Lease(granted.lease.expect("it is known").hash()),
            ttl: None,
            note: None,
            attributes: Default::default(),
        };
        let begun = system_time();
        match self.coordinator().submit(Command::Renew(Box::new(renew))).await.ok()?.answer {
            Answer::Renewed(renewed) => Some(begun + renewed.expires_in.mul_f64(0.99)),
            _ => None,
        }
    }

    /// Waits until every request of the clients is executed or has failed.
    ///
    /// A request whose caller has left stays in the queue of its coordinator, and can be granted after a read has shown
    /// the lock as free. That queue keeps the order of arrival, so the answer to one more request ends the wait.
    async fn finish_abandoned_requests(&self) {
        for coordinator in &self.coordinators {
            for lock in NAMES {
                let last = || Command::Acquire(Box::new(acquire(lock, Duration::ZERO)));
                wait_until(async || coordinator.submit(last()).await.is_ok()).await;
            }
        }
    }

    /// At every coordinator all locks are free and can be acquired.
    async fn becomes_idle(&self) {
        self.finish_abandoned_requests().await;
        for lock in NAMES {
            wait_until(async || {
                let view = self.coordinators[0].lock(&name(lock)).await;
                view.is_ok_and(|view| view.holders.is_empty() && view.queue_length == 0)
            })
            .await;
            for coordinator in &self.coordinators {
                let held = take(coordinator, lasting(lock, Duration::ZERO)).await;
                let released = release(coordinator, &held).await;
                assert!(matches!(released, Answer::Released(_)), "{released:?}");
            }
        }
        for coordinator in &self.coordinators {
            wait_until(async || {
                let stats = coordinator.stats().await.expect("the counts are read");
                stats.grants == 0 && stats.waiters == 0
            })
            .await;
        }
    }
}

fn soak() -> Duration {
    let seconds = std::env::var(SOAK_SECONDS).ok().and_then(|text| text.parse().ok());
    seconds.map_or(SOAK, Duration::from_secs)
}

async fn misbehaving_clients_cause_no_overlap_and_no_stuck_lock(server: Server) {
    let _alone = ONE_AT_A_TIME.lock().await;
    let mut coordinators = Vec::new();
    for _ in 0..ENGINES {
        coordinators.push(real_coordinator(&server.store().await).await);
    }
    run_clients(coordinators, &[]).await;
}

async fn broken_connections_cause_no_overlap_and_no_stuck_lock(server: Server) {
    let _alone = ONE_AT_A_TIME.lock().await;
    let (mut coordinators, mut proxies) = (Vec::new(), Vec::new());
    for _ in 0..ENGINES {
        let (proxy, store) = server.store_behind_proxy().await;
        coordinators.push(real_coordinator(&store).await);
        proxies.push(proxy);
    }
    run_clients(coordinators, &proxies).await;
}

/// Runs the clients, and interrupts connections now and then, with responses held back.
async fn run_clients(coordinators: Vec<Database>, proxies: &[Proxy]) {
    let until = system_time() + soak();
    let test = Arc::new(StressTest { coordinators, guarded: Default::default(), until });
    let clients = (0..CLIENTS).map(|number| {
        let test = test.clone();
        tokio::spawn(async move { test.client(number).await })
    });
    let clients = join_all(clients);
    let cutting = async {
        while !proxies.is_empty() && !test.is_over() {
            let which = random_below(ENGINES as u32) as usize;
            let proxy = &proxies[which];
            proxy.hold_answers();
            pause(100).await;
            proxy.cut();
            proxy.let_go();
            let begun = tokio::time::Instant::now();
            while test.coordinators[which].lock(&name(NAMES[0])).await.is_err() && !test.is_over() {
                pause(10).await;
            }
            // Real time: on a slow machine connecting takes long, and clients need several attempts between two cuts.
            tokio::time::sleep(4 * begun.elapsed()).await;
            pause(300).await;
        }
    };
    for client in tokio::join!(clients, cutting).0 {
        client.expect("no client found a violation");
    }
    test.becomes_idle().await;
    let uses = test.uses();
    assert!(uses >= USES_MIN, "too few uses: {uses}");
}
