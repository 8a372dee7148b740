//! A process with a coordinator is suspended until the locks of its clients have expired.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command as Process, Stdio};
use std::time::Duration;

use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use tenure_core::{
    Acquire, Answer, Command, Granted, Life, Refusal, Renew, SessionHandle, SubmitError, Target,
};
use tenure_database::{Database, Outcome, Reply};
use tenure_runtime::{Moment, system_time};
use tokio::sync::{Mutex, mpsc};

use super::servers::*;
use super::test_over;
use crate::fixture::*;

const SHORT: Duration = Duration::from_secs(1);
/// Each is suspended at another step of its work.
const PROCESSES: u32 = 6;
/// Passes the database and the prefix of the lock names to the other process.
const URL: &str = "TENURE_PAUSED_URL";
const OWN: &str = "TENURE_PAUSED_OWN";
/// Marks the lines that the test reads.
const MARK: &str = "report ";

test_over! {
    postgres: suspended_process_confirms_no_lock_that_has_ended;
    etcd: suspended_process_confirms_no_lock_that_has_ended;
}

/// The other process. Does nothing when it runs as a test of its own.
#[tokio::test(flavor = "multi_thread")]
async fn suspended_process() {
    let (Ok(url), Ok(own)) = (std::env::var(URL), std::env::var(OWN)) else {
        return;
    };
    let store = open_store(&url).await;
    let coordinator = real_coordinator(&store).await;
    let (session, held, waits) = expect_soon(async {
        loop {
            match hold_and_wait(&coordinator, &own).await {
                Some(ready) => return ready,
                // Real time: the locks of this attempt must expire, and another attempt would take some of them again.
                None => tokio::time::sleep(SHORT * 2).await,
            }
        }
    })
    .await;
    println!("\n{MARK}holds");
    tokio::join!(
        report("a", async || keep_alive(&coordinator, session).await),
        report("b", async || renew(&coordinator, &held).await),
        report_outcome(waits),
    );
    println!("{MARK}all");
}

/// Acquires `a` in a session and `b` with its own TTL, and waits for `c`. `None`: a TTL has passed meanwhile. On a busy
/// machine one login to PostgreSQL takes that long without optimisation, and the pool connects when it needs to.
async fn hold_and_wait(
    coordinator: &Database,
    own: &str,
) -> Option<(SessionHandle, Granted, Outcome)> {
    let session = open(coordinator, SHORT).await;
    let submit = async |lock: &str, wait, life| {
        let asked = Acquire { life, ..acquire(&format!("{own}-{lock}"), wait) };
        coordinator.submit(Command::Acquire(Box::new(asked))).await.ok()
    };
    let hold = async |lock: &str, life| match submit(lock, Duration::ZERO, life).await?.answer {
        Answer::Granted(granted) => Some(*granted),
        _ => None,
    };
    hold("a", Life::Session(session)).await?;
    let held = hold("b", Life::Own(SHORT)).await?;
    let waits = submit("c", LONG, Life::Session(session)).await?.outcome?;
    Some((session, held, waits))
}

/// Until when the client may consider its lock valid; `None`: it is lost. An error: unknown.
type Validity = Result<Option<Moment>, SubmitError>;

async fn keep_alive(coordinator: &Database, session: SessionHandle) -> Validity {
    let sent = system_time();
    match coordinator.submit(Command::KeepAlive { session }).await?.answer {
        Answer::KeptAlive(kept) => Ok(Some(sent + kept.ttl)),
        Answer::Refused(refusal) => {
            assert!(matches!(*refusal, Refusal::SessionEnded(_)), "{refusal:?}");
            Ok(None)
        }
        other => panic!("{other:?}"),
    }
}

async fn renew(coordinator: &Database, held: &Granted) -> Validity {
    let target = Target::Lease(held.lease.expect("it is known").hash());
    let named = Some(held.locks[0].name.clone());
    let renew = Renew {
        caller: caller(),
        name: named,
        target,
        ttl: None,
        note: None,
        attributes: Default::default(),
    };
    let sent = system_time();
    match coordinator.submit(Command::Renew(Box::new(renew))).await?.answer {
        Answer::Renewed(renewed) => Ok(Some(sent + renewed.expires_in)),
        Answer::Refused(refusal) => {
            assert!(matches!(*refusal, Refusal::Lost(_)), "{refusal:?}");
            Ok(None)
        }
        other => panic!("{other:?}"),
    }
}

async fn report(what: &str, submit_acquire: impl AsyncFn() -> Validity) {
    loop {
        match submit_acquire().await {
            Ok(Some(until)) => println!("{MARK}{what} {}", until.as_micros()),
            Ok(None) => return println!("{MARK}{what} lost"),
            Err(_) => {}
        }
        // Real time: the interval of the renewals.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn report_outcome(outcome: Outcome) {
    match outcome.await {
        Ok(tenure_core::Settled::Granted(_)) => println!("{MARK}c granted"),
        _ => println!("{MARK}c lost"),
    }
}

/// The other process. It is killed with the test.
struct Helper {
    child: Child,
    lines: mpsc::UnboundedReceiver<String>,
}

impl Helper {
    fn start(url: &str, own: &str) -> Self {
        let mut process = Process::new(std::env::current_exe().unwrap());
        process.args(["--exact", "databases::suspended_process::suspended_process", "--nocapture"]);
        process.env(URL, url).env(OWN, own).stdout(Stdio::piped()).stdin(Stdio::null());
        let mut child = process.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            let told = output.lines().map_while(Result::ok);
            for line in told.filter_map(|line| line.strip_prefix(MARK).map(str::to_owned)) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Helper { child, lines }
    }

    async fn line(&mut self) -> String {
        expect_soon(self.lines.recv()).await.expect("the process reports everything")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn suspended_process_confirms_no_lock_that_has_ended(server: Server) {
    let coordinator = real_coordinator(&server.store().await).await;
    let url = server.url(server.port());
    // One process starts after the other: the logins of all at once take longer than the store's timeout.
    let starting = Mutex::new(());
    let paused = (0..PROCESSES).map(|number| suspend_one(&coordinator, &url, &starting, number));
    join_all(paused).await;
}

/// Acquires a lock, and waits for it if necessary.
async fn get(coordinator: &Database, asked: Acquire) {
    match submit_acquire(coordinator, asked).await {
        Reply { answer: Answer::Granted(_), .. } => {}
        Reply { outcome: Some(outcome), .. } => drop(granted(outcome).await),
        refused => panic!("{refused:?}"),
    }
}

async fn suspend_one(coordinator: &Database, url: &str, starting: &Mutex<()>, number: u32) {
    let own = format!("p{number}");
    let lock = |what: &str| format!("{own}-{what}");
    let lasting = |what| lasting(&lock(what), LONG);
    let turn = starting.lock().await;
    let waited_for = take(coordinator, lasting("c")).await;
    let mut helper = Helper::start(url, &own);
    while helper.line().await != "holds" {}
    drop(turn);
    // Real time: each process is suspended at another step of its renewals.
    tokio::time::sleep(Duration::from_millis(300) + Duration::from_micros(3_700) * number).await;
    helper.signal(Signal::STOP);

    let mut taken_at = Vec::new();
    for what in ["a", "b"] {
        get(coordinator, lasting(what)).await;
        taken_at.push((what, system_time()));
    }
    release(coordinator, &waited_for).await;
    get(coordinator, lasting("c")).await;
    helper.signal(Signal::CONT);

    let mut lost = Vec::new();
    loop {
        let line = helper.line().await;
        match line.split_once(' ') {
            None if line == "all" => break,
            Some((what, "lost")) => lost.push(what.to_owned()),
            Some((what, until)) => {
                let until: u64 = until.parse().expect("a moment, and never a grant of `c`");
                let (_, taken) = taken_at.iter().find(|(taken, _)| *taken == what).unwrap();
                let late = until.saturating_sub(taken.as_micros());
                assert_eq!(
                    late, 0,
                    "{what} of {own}: considered valid {late} µs after another client had it"
                );
            }
            None => panic!("{line}"),
        }
    }
    lost.sort();
    assert_eq!(lost, ["a", "b", "c"], "the losses are reported");
}
