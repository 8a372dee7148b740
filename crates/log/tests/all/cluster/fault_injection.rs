//! Fault injection: nodes are cut off, stopped and lose their leadership while clients acquire and release locks. The
//! nodes run on their own threads and on the real clock, as in a server.
//!
//! Each client releases every lock that it was granted, and cancels every request with an unknown outcome. So at the
//! end no lock is held, unless a request was executed although the client was told otherwise.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_core::{
    Acquire, Answer, Caller, Cancel, Command, KeyName, Life, RequestId, RequestName, SubmitError,
};
use tenure_log::{ClusterChange, Log};
use tokio::time::{sleep, timeout};

use super::nodes::Nodes;
use crate::clock::{TIMEOUT, eventually};
use crate::commands::{acquire, name, release};

/// How long faults are injected. Can be set with `TENURE_BAD_SECONDS`.
const FAULT_SECONDS: u64 = 10;
/// How many grants make the test count. A slow machine continues until it has them.
const GRANTS_MIN: u32 = 100;
const CLIENTS: u32 = 6;
const LOCKS: u32 = 3;

/// A small random generator, so that a run can be repeated by its seed.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u32) -> u32 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        u32::try_from((self.0 >> 33) % u64::from(end)).unwrap()
    }
}

/// Records which client considers which lock held.
#[derive(Default)]
struct Observations {
    holders: HashMap<String, u32>,
    tokens: HashMap<String, u64>,
    granted: u32,
    not_executed: u32,
    unknown: u32,
}

impl Observations {
    fn is_over(&self, end: Instant) -> bool {
        let now = Instant::now();
        now >= end && (self.granted >= GRANTS_MIN || now >= end + TIMEOUT)
    }
}

/// The nodes that clients can use. A stopped node rejects requests.
type Logs = Arc<Mutex<Vec<Log>>>;

fn request(lock: &str, random: u32) -> Acquire {
    let id = RequestId::new(format!("request-{random}")).unwrap();
    let life = Life::Own(Duration::from_secs(3600));
    Acquire { life, request: RequestName::Client(id), ..acquire(lock, random) }
}

fn cancel(lock: &str, random: u32) -> Command {
    Command::Cancel(Box::new(Cancel {
        caller: Caller::new(KeyName::new("local").unwrap()),
        names: vec![name(lock)],
        session: None,
        request: RequestId::new(format!("request-{random}")).unwrap(),
        attributes: Default::default(),
    }))
}

/// Sends a command to one node after the other until one replies.
async fn submit_until_answered(logs: &Logs, random: &mut Random, command: Command) -> Answer {
    let submitting = async {
        loop {
            let log = pick(logs, random);
            if let Ok(reply) = log.submit(command.clone()).await {
                return reply.answer;
            }
            back_off(20).await;
        }
    };
    timeout(TIMEOUT, submitting).await.expect("a majority responds in the end")
}

async fn back_off(millis: u64) {
    // Real time: the delay of a client before its next request.
    sleep(Duration::from_millis(millis)).await;
}

fn pick(logs: &Logs, random: &mut Random) -> Log {
    let logs = logs.lock();
    logs[random.below(u32::try_from(logs.len()).unwrap()) as usize].clone()
}

async fn client(
    number: u32,
    seed: u64,
    end: Instant,
    logs: Logs,
    observed: Arc<Mutex<Observations>>,
) {
    let mut random = Random(seed + u64::from(number));
    let mut count = 0;
    while !observed.lock().is_over(end) {
        count += 1;
        let (request_number, lock) =
            (number * 1_000_000 + count, format!("lock-{}", random.below(LOCKS)));
        let (log, wanted) = (pick(&logs, &mut random), request(&lock, request_number));
        let answered = log.submit(Command::Acquire(Box::new(wanted))).await;
        match answered.map(|reply| reply.answer) {
            Ok(Answer::Granted(grant)) => {
                hold(&observed, &lock, request_number, grant.token().get()).await;
                let released =
                    submit_until_answered(&logs, &mut random, release(request_number)).await;
                assert!(matches!(released, Answer::Released(_)), "{released:?}");
            }
            Ok(_) => back_off(2).await,
            Err(SubmitError::Unavailable(_)) => {
                observed.lock().not_executed += 1;
                back_off(20).await;
            }
            Err(SubmitError::Unknown) => {
                observed.lock().unknown += 1;
                submit_until_answered(&logs, &mut random, cancel(&lock, request_number)).await;
            }
        }
    }
}

async fn hold(observed: &Mutex<Observations>, lock: &str, request_number: u32, token: u64) {
    {
        let mut observed = observed.lock();
        observed.granted += 1;
        let other = observed.holders.insert(lock.to_owned(), request_number);
        assert_eq!(other, None, "{lock} has two holders, the second one is {request_number}");
        let before = observed.tokens.insert(lock.to_owned(), token).unwrap_or(0);
        assert!(token > before, "the token of {lock} went from {before} to {token}");
    }
    tokio::task::yield_now().await;
    observed.lock().holders.remove(lock);
}

async fn inject_fault(nodes: &mut Nodes, random: &mut Random, logs: &Logs) {
    let id = u64::from(random.below(3)) + 1;
    let span = Duration::from_millis(u64::from(random.below(4_000)));
    match random.below(4) {
        0 => {
            // If the transfer is not possible, the leader stays.
            let _ =
                nodes.log(id).change_cluster(ClusterChange::TransferLeadership { to: None }).await;
        }
        1 => {
            nodes.log(id).stop().await;
            nodes.kill(id);
            nodes.open(vec![id]).await;
            let index = usize::try_from(id - 1).unwrap();
            logs.lock()[index] = nodes.log(id).clone();
        }
        _ => {
            nodes.cut(id, true);
            // Real time: the length of the partition.
            sleep(span).await;
            nodes.cut(id, false);
        }
    }
    // Real time: the interval between two faults.
    sleep(span / 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_stay_exclusive_and_outcomes_true_under_fault_injection() {
    let seconds = std::env::var("TENURE_BAD_SECONDS").map_or(FAULT_SECONDS, |s| s.parse().unwrap());
    let seed = std::env::var("TENURE_TURN").map_or(0, |turn| turn.parse().unwrap());
    println!("TENURE_TURN={seed}");
    let mut nodes = Nodes::start(3).await;
    let logs = Arc::new(Mutex::new([1, 2, 3].map(|id| nodes.log(id).clone()).to_vec()));
    let observed = Arc::new(Mutex::new(Observations::default()));
    let end = Instant::now() + Duration::from_secs(seconds);
    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| tokio::spawn(client(number, seed, end, logs.clone(), observed.clone())))
        .collect();
    let mut random = Random(seed);
    while !observed.lock().is_over(end) {
        inject_fault(&mut nodes, &mut random, &logs).await;
    }
    for client in clients {
        client.await.expect("no client sees a broken guarantee");
    }
    let read = async || nodes.log(1).read(|machine| machine.grants()).await.ok();
    let left = eventually("there is a leader again", read).await;
    nodes.stop().await;
    let Observations { granted, not_executed, unknown, .. } = &*observed.lock();
    println!("{granted} granted, {not_executed} not executed, {unknown} unknown");
    assert!(left.is_empty(), "reported as not executed, but held: {left:?}");
    assert!(*granted >= GRANTS_MIN, "only {granted} grants: the test did not run");
}
