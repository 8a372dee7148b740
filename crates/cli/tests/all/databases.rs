//! Locks in a database, with and without servers.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_test_databases::redis::Redis;
use tenure_test_databases::zookeeper::ZooKeeper;

use crate::server::{Process, Server, TENURE, clean, eventually, run};

/// Prints its token and holds the lock until its input is closed.
const HOLD: [&str; 4] = ["--", "sh", "-c", "echo $TENURE_TOKEN; cat >/dev/null"];

const LIBFAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// A SQLite file with locks.
struct File(TempDir);

impl File {
    fn new() -> Self {
        File(tempfile::tempdir().unwrap())
    }

    fn url(&self) -> String {
        format!("sqlite:{}", self.0.path().join("locks.db").display())
    }

    /// The program without a server.
    fn tenure(&self, arguments: &[&str]) -> Command {
        let mut command = clean(TENURE, self.0.path());
        command.env("TENURE_URL", self.url()).args(arguments);
        command
    }
}

fn tenure(home: &Path, url: &str, arguments: &[&str]) -> Command {
    let mut command = clean(TENURE, home);
    command.env("TENURE_URL", url).args(arguments);
    command
}

fn number(line: &str) -> u64 {
    line.parse().unwrap_or_else(|_| panic!("`{line}` is no token"))
}

#[test]
fn clients_on_a_database_exclude_each_other() {
    let file = File::new();
    let mut holder = Process::start(&mut file.tenure(&[&["lock", "deploy"], &HOLD[..]].concat()));
    let first = number(&holder.line());
    let refused = run(&mut file.tenure(&["lock", "-n", "deploy", "--", "true"]));
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(refused.stderr.contains("held by ann@"), "{}", refused.stderr);
    let mut waiter = Process::start(&mut file.tenure(&[&["lock", "deploy"], &HOLD[..]].concat()));
    eventually("it waits", || {
        let seen = run(&mut file.tenure(&["--json", "why", "deploy"]));
        serde_json::from_str::<serde_json::Value>(&seen.stdout).unwrap()["queue_length"] == 1
    });
    holder.close_input();
    assert_eq!(holder.end().code, 0);
    assert!(number(&waiter.line()) > first);
    waiter.close_input();
    assert_eq!(waiter.end().code, 0);
    assert_eq!(run(&mut file.tenure(&["who", "-q", "deploy"])).code, 1, "it is free");
}

/// The program with a clock that is so many minutes behind.
fn minutes_ago(minutes: u32, home: &Path, url: &str, arguments: &[&str]) -> Command {
    let mut command = tenure(home, url, arguments);
    command.env("LD_PRELOAD", LIBFAKETIME).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    command.env("FAKETIME", format!("-{minutes}m"));
    command
}

/// Kills a holder of the lock `job` whose clock is an hour behind.
fn crash_an_hour_ago(home: &Path, url: &str, ttl: &str) {
    let hold = [&["lock", "--ttl", ttl, "job"], &HOLD[..]].concat();
    let mut holder = Process::start(&mut minutes_ago(60, home, url, &hold));
    holder.line();
    holder.signal(Signal::KILL);
    holder.close_input();
    eventually("it has ended", || holder.has_ended());
}

const WITHOUT_SERVER: [&str; 2] = ["sqlite:locks.db", "file:data"];
const TRY_JOB: [&str; 8] = ["lock", "-n", "-E", "0", "job", "--", "echo", "ran"];

#[test]
fn call_without_a_wait_gets_the_lock_of_an_old_crash() {
    for url in WITHOUT_SERVER {
        let home = TempDir::new().unwrap();
        let home = home.path();
        crash_an_hour_ago(home, url, "3s");
        let done = run(&mut tenure(home, url, &TRY_JOB));
        assert_eq!(done.stdout, "ran\n", "{url}: {}", done.stderr);
        for (name, ttl) in [("long", "10m"), ("short", "3s")] {
            assert_eq!(
                run(&mut minutes_ago(60, home, url, &["acquire", name, "--ttl", ttl])).code,
                0
            );
        }
        let any = ["--json", "acquire", "-n", "--any", "long", "short", "--ttl", "1m"];
        let done = run(&mut tenure(home, url, &any));
        assert_eq!(done.code, 0, "{url}: {}", done.stderr);
    }
}

#[test]
fn old_crash_with_a_long_ttl_is_an_error_although_others_have_written_since() {
    for url in WITHOUT_SERVER {
        let home = TempDir::new().unwrap();
        let at = |minutes, arguments: &[&str]| {
            run(&mut minutes_ago(minutes, home.path(), url, arguments))
        };
        assert_eq!(at(11, &["acquire", "job", "--ttl", "10m"]).code, 0);
        for minutes in [8, 5, 2] {
            assert_eq!(at(minutes, &["lock", "--wait", "100ms", "job", "--", "true"]).code, 1);
            let skipped = at(minutes, &TRY_JOB);
            assert_eq!((skipped.code, &*skipped.stdout), (0, ""), "{url}: {}", skipped.stderr);
        }
        let done = at(0, &TRY_JOB);
        assert!(done.code == 64 && done.stderr.contains("set --wait to"), "{url}: {}", done.stderr);
    }
}

#[test]
fn short_waits_for_a_crashed_holder_add_up() {
    for url in WITHOUT_SERVER {
        let home = TempDir::new().unwrap();
        crash_an_hour_ago(home.path(), url, "4s");
        let wait = ["lock", "--wait", "1500ms", "job", "--", "true"];
        assert!((0..5).any(|_| run(&mut tenure(home.path(), url, &wait)).code == 0), "{url}");
    }
}

#[test]
fn holder_with_a_wrong_clock_keeps_its_lock() {
    let file = File::new();
    let hold = [&["lock", "job"], &HOLD[..]].concat();
    let mut holder = Process::start(&mut minutes_ago(60, file.0.path(), &file.url(), &hold));
    holder.line();
    let skipped = run(&mut file.tenure(&TRY_JOB));
    assert_eq!((skipped.code, &*skipped.stdout), (0, ""), "{}", skipped.stderr);
    holder.close_input();
    assert_eq!(holder.end().code, 0);
}

#[test]
fn wrong_settings_of_a_database_are_explained() {
    let (home, redis) = (TempDir::new().unwrap(), Redis::start(&[]).unwrap());
    let limited = ZooKeeper::start_with(1, "maxClientCnxns=2\n").unwrap();
    let full = format!("zookeeper://{}/x", limited.addresses());
    let hold = [&["lock", "b"], &HOLD[..]].concat();
    let mut holder = Process::start(&mut tenure(home.path(), &full, &hold));
    holder.line();
    for (url, status, advice) in [
        (format!("rediss://127.0.0.1:{}?tls=off", redis.port), 64, "turns TLS off"),
        (format!("valkey://127.0.0.1:{}/99", redis.port), 64, "cannot be used"),
        (full, 69, "maxClientCnxns"),
    ] {
        let done = run(&mut tenure(home.path(), &url, &["lock", "a", "--", "true"]));
        assert!(done.code == status && done.stderr.contains(advice), "{url}: {}", done.stderr);
    }
}

#[test]
fn lease_works_across_processes_on_a_database() {
    let file = File::new();
    let acquired = run(&mut file.tenure(&["--json", "acquire", "deploy", "--ttl", "60s"]));
    assert_eq!(acquired.code, 0, "{}", acquired.stderr);
    let grant: serde_json::Value = serde_json::from_str(&acquired.stdout).unwrap();
    let (lease, token) = (grant["lease"].as_str().unwrap(), grant["token"].to_string());
    assert_eq!(run(&mut file.tenure(&["check", "deploy", &token])).code, 0);
    let held = run(&mut file.tenure(&["ls", "--held"]));
    assert!(held.stdout.contains("deploy"), "{}", held.stdout);
    let release = |file: &File| run(file.tenure(&["release"]).env("TENURE_LEASE", lease));
    assert_eq!(release(&file).code, 0);
    assert_eq!(run(&mut file.tenure(&["check", "deploy", &token])).code, 1);
    let broken = run(&mut file.tenure(&["--json", "acquire", "deploy", "--ttl", "60s"]));
    let grant: serde_json::Value = serde_json::from_str(&broken.stdout).unwrap();
    let token = grant["token"].to_string();
    let done = run(&mut file.tenure(&["break", "deploy", "--token", &token, "--reason", "a test"]));
    assert_eq!(done.code, 0, "{}", done.stderr);
    let lease = grant["lease"].as_str().unwrap();
    let lost = run(file.tenure(&["release"]).env("TENURE_LEASE", lease));
    assert_eq!(lost.code, 75, "{}", lost.stderr);
}

#[test]
fn clients_switch_to_another_server() {
    let file = File::new();
    let (mut one, other) = (Server::start_over(&file.url()), Server::start_over(&file.url()));
    let both = format!("{},{}", one.url, other.url);
    let lock = |note: &str| {
        let mut command = one.tenure([&["lock", "--note", note, "deploy"], &HOLD[..]].concat());
        Process::start(command.env("TENURE_URL", &both))
    };
    let mut holder = lock("holder");
    let token = number(&holder.line());
    let mut first = lock("first");
    other.await_waiters("deploy", 1);
    let mut second = lock("second");
    other.await_waiters("deploy", 2);
    let before = other.json(&["why", "deploy"]);
    one.kill();
    // They must reach the other server soon, because their sessions have a short TTL.
    let session = before["holders"][0]["session"].as_str().unwrap();
    let idle = || other.json(&["sessions", "show", session])["idle_for"].as_f64().unwrap();
    eventually("the other server hears of the session", || idle() < 1.0);
    let after = other.json(&["why", "deploy"]);
    assert_eq!(after["holders"][0]["token"], token);
    assert_eq!(after["holders"][0]["session"], session);
    for place in [0, 1] {
        for field in ["note", "session", "owner"] {
            assert_eq!(after["queue"][place][field], before["queue"][place][field], "{after}");
        }
    }
    assert!(!holder.has_ended() && !first.has_ended() && !second.has_ended());
    holder.close_input();
    assert_eq!(holder.end().code, 0);
    let next = number(&first.line());
    assert!(next > token);
    first.close_input();
    assert_eq!(first.end().code, 0);
    assert!(number(&second.line()) > next);
    second.close_input();
    assert_eq!(second.end().code, 0);
}

#[test]
fn unusable_database_sets_the_exit_status() {
    let home = tempfile::tempdir().unwrap();
    for (url, code, words) in [
        ("oracle://me:hush@host/db", 64, "zookeeper:"),
        ("postgres://me:hush@host:port/db", 64, "port"),
        ("sqlite:x.db?colour=hush", 64, "colour"),
        ("etcd://me:hush@127.0.0.1:1/?timeout=1", 69, "127.0.0.1:1"),
        ("sqlite:/no/such/directory/locks.db", 69, "/no/such/directory"),
    ] {
        for done in [
            run(&mut tenure(home.path(), url, &["--connect-timeout", "2s", "who", "x"])),
            run(tenure(home.path(), "", &["serve", "--listen", "127.0.0.1:0", "--store", url])
                .env("TENURE_API_KEY", "a-key-for-all-servers-of-a-test")),
        ] {
            assert_eq!(done.code, code, "{url}: {}", done.stderr);
            assert!(done.stderr.contains(words), "{url}: {}", done.stderr);
            assert!(!done.stderr.contains("hush"), "{url}: {}", done.stderr);
        }
    }
}

#[test]
fn password_in_a_url_is_never_printed() {
    let home = tempfile::tempdir().unwrap();
    let url = "postgres://me:hush@db/locks?timeout=5";
    for arguments in
        [&["serve", "--check"][..], &["serve", "--help"], &["--json", "serve", "--check"]]
    {
        let done = run(clean(TENURE, home.path()).args(arguments).env("TENURE_STORE", url));
        assert_eq!(done.code, 0, "{}", done.stderr);
        assert!(!format!("{}{}", done.stdout, done.stderr).contains("hush"), "{}", done.stdout);
    }
    let done = run(clean(TENURE, home.path()).args(["serve", "--check"]).env("TENURE_STORE", url));
    assert!(done.stdout.contains("postgres://me@db/locks"), "{}", done.stdout);
    let down = "etcd://me:hush@127.0.0.1:1/?timeout=1";
    for command in ["health", "status", "ls"] {
        let done = run(&mut tenure(home.path(), down, &["--connect-timeout", "1s", command]));
        assert_ne!(done.code, 0);
        assert!(!format!("{}{}", done.stdout, done.stderr).contains("hush"), "{}", done.stderr);
    }
    let line = ["serve", "--store", url, "--listen", "nonsense"];
    let done = run(clean(TENURE, home.path()).args(line));
    assert_eq!(done.code, 64, "{}", done.stderr);
    let both = ["serve", "--check", "--store", url, "--data", "data"];
    let done = run(clean(TENURE, home.path()).args(both));
    assert_eq!((done.code, done.stderr.contains("hush")), (64, false), "{}", done.stderr);
}

#[test]
fn health_and_status_work_on_a_database() {
    let file = File::new();
    let health = run(&mut file.tenure(&["health"]));
    assert_eq!(health.code, 0, "{}", health.stderr);
    let status = run(&mut file.tenure(&["status"]));
    assert!(status.stdout.contains("over sqlite"), "{}{}", status.stdout, status.stderr);
}

#[test]
fn server_commands_are_rejected_on_a_database() {
    let file = File::new();
    for command in [&["keys", "ls"][..], &["cluster", "status"], &["drain"]] {
        let done = run(&mut file.tenure(command));
        assert_eq!(done.code, 64, "{command:?}: {}", done.stderr);
        let advice = if command[0] == "cluster" { "needs a cluster" } else { "may need a server" };
        assert!(done.stderr.contains(advice), "{command:?}: {}", done.stderr);
    }
}

#[test]
fn best_effort_database_prints_a_warning() {
    let redis = Redis::start(&[("appendonly", "no")]).unwrap();
    let (home, url) = (
        tempfile::tempdir().unwrap(),
        format!("redis://127.0.0.1:{}/5?lost_writes=accept", redis.port),
    );
    let done = run(&mut tenure(home.path(), &url, &["lock", "a", "--", "true"]));
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert!(done.stderr.contains("efficiency only"), "{}", done.stderr);
    let quiet = run(&mut tenure(home.path(), &url, &["-q", "lock", "a", "--", "true"]));
    assert_eq!((quiet.code, quiet.stderr.as_str()), (0, ""));
}

#[test]
fn servers_over_a_database_have_no_leader() {
    let file = File::new();
    let message = Server::start_over(&file.url()).stdout_of(&["cluster", "status"]);
    assert!(message.contains("no leader") && !message.contains("term"), "{message}");
}

#[test]
fn password_on_the_command_line_prints_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let line = ["serve", "--check", "--store", "postgres://me:hush@db/locks"];
    let done = run(clean(TENURE, home.path()).args(line));
    assert!(done.stderr.contains("visible in `ps`") && !done.stderr.contains("hush"));
}

#[test]
fn server_over_a_database_prints_its_limits() {
    let home = tempfile::tempdir().unwrap();
    let serve = ["serve", "--listen", "127.0.0.1:0", "--store", "memory:"];
    let mut command = tenure(home.path(), "", &serve);
    let mut server =
        Process::start(command.env("TENURE_API_KEY", "a-key-for-all-servers-of-a-test"));
    assert!(server.line().contains("serving at http://127.0.0.1:"));
    assert_eq!(server.line(), "locks in memory:");
    let words = std::iter::repeat_with(|| server.line()).find(|line| line.contains("efficiency"));
    assert!(words.is_some());
    assert!(!home.path().join(".local").exists(), "nothing is kept on this disk");
}
