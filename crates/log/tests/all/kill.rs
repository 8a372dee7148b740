//! A log whose process is killed at any moment keeps everything that it has acknowledged.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command as Process, Stdio};
use std::time::Duration;

use tenure_core::{Acquire, Answer, Life};
use tenure_log::{Log, Options};

use crate::commands::{acquire, granted, lease, release, submit};

/// Longer than the test, so that nothing expires.
const TTL: Duration = Duration::from_secs(24 * 3600);

/// How often the process is killed. Can be set with `TENURE_KILLS`.
const KILLS: u32 = 100;
/// The number of concurrent clients.
const TASKS: u32 = 4;
/// Passes the directory to the process that will be killed, and a number that distinguishes its requests from earlier
/// ones.
const DIRECTORY: &str = "TENURE_KILL_DIRECTORY";
const ROUND: &str = "TENURE_KILL_ROUND";

fn options(dir: &Path) -> Options {
    // Small, so that some processes die while a snapshot is written or the log is purged.
    Options { snapshot_log_bytes: 32 * 1024, ..Options::disk(dir) }
}

/// The process that is killed. Started by the test below, it prints what was acknowledged until it dies. In a normal
/// test run it does nothing.
#[test]
fn process_to_be_killed() {
    let Ok(dir) = std::env::var(DIRECTORY) else { return };
    let round: u32 = std::env::var(ROUND).unwrap().parse().unwrap();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build();
    runtime.unwrap().block_on(async {
        let log = Log::open(options(Path::new(&dir))).await.unwrap();
        print("ready", 0);
        let tasks: Vec<_> = (0..TASKS)
            .map(|task| tokio::spawn(acquire_and_release(log.clone(), round, task)))
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
    });
}

async fn acquire_and_release(log: Log, round: u32, task: u32) {
    for step in 0..100_000 {
        let random = (round * TASKS + task) * 100_000 + step;
        let long = Acquire { life: Life::Own(TTL), ..acquire(&format!("lock-{random}"), random) };
        granted(submit(&log, long).await);
        print("granted", random);
        // Every other lock stays held.
        if step % 2 == 0 {
            let reply = log.submit(release(random)).await.unwrap();
            assert!(matches!(reply.answer, Answer::Released(_)), "{reply:?}");
            print("released", random);
        }
    }
}

fn print(what: &str, random: u32) {
    let mut out = std::io::stdout().lock();
    // In one write, so that a line is never incomplete.
    out.write_all(format!("{what} {random}\n").as_bytes()).unwrap();
    out.flush().unwrap();
}

fn spawn(dir: &Path, round: u32) -> Child {
    Process::new(std::env::current_exe().unwrap())
        .args(["--exact", "kill::process_to_be_killed", "--nocapture", "--quiet"])
        .env(DIRECTORY, dir)
        .env(ROUND, round.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockState {
    Granted,
    Released,
}

// Reads the output of the process, kills it after this many lines, and reads the rest.
fn run_and_kill(dir: &Path, round: u32, lines: u64, locks: &mut HashMap<u32, LockState>) {
    let mut child = spawn(dir, round);
    let mut output = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut count = 0;
    while count < lines {
        let Some(Ok(line)) = output.next() else { break };
        count += u64::from(record_line(&line, locks));
    }
    // Real time: a delay, so that the process is killed at any point, not just after printing a line.
    std::thread::sleep(Duration::from_micros((lines * 37) % 1_500));
    child.kill().unwrap();
    child.wait().unwrap();
    for line in output.map_while(Result::ok) {
        record_line(&line, locks);
    }
}

fn record_line(line: &str, locks: &mut HashMap<u32, LockState>) -> bool {
    let words: Vec<&str> = line.split(' ').collect();
    let random = words.get(1).and_then(|digits| digits.parse().ok());
    match (words[0], random) {
        ("ready", _) => {}
        ("granted", Some(random)) => drop(locks.insert(random, LockState::Granted)),
        ("released", Some(random)) => drop(locks.insert(random, LockState::Released)),
        _ => return false,
    }
    true
}

#[tokio::test]
async fn acknowledged_commands_survive_kills_at_any_moment() {
    let kills = std::env::var("TENURE_KILLS").map_or(KILLS, |number| number.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut locks = HashMap::new();
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    for round in 0..kills {
        random =
            random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        run_and_kill(dir.path(), round, (random >> 33) % 120, &mut locks);
        if round % 10 == 9 {
            verify(dir.path(), round, &locks).await;
        }
    }
    assert!(locks.len() > kills as usize, "only {} requests were answered", locks.len());
}

async fn verify(dir: &Path, round: u32, locks: &HashMap<u32, LockState>) {
    let log =
        Log::open(options(dir)).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
    let grants = log.read(|machine| machine.grants()).await.unwrap();
    let held: HashMap<_, _> =
        grants.iter().map(|grant| (grant.name.as_str().to_owned(), grant.lease)).collect();
    for (random, last) in locks {
        let found = held.get(&format!("lock-{random}"));
        match last {
            // Only locks with even numbers are released, and such a release may have been in progress when the process
            // died.
            LockState::Granted if random % 2 == 1 => {
                assert_eq!(
                    found,
                    Some(&Some(lease(*random))),
                    "round {round}: grant {random} is lost"
                );
            }
            LockState::Granted => {}
            LockState::Released => assert_eq!(found, None, "round {round}: {random} is held again"),
        }
    }
    log.stop().await;
}
