//! Real storages lose writes beside running programs. The servers restore them, or else all agree again on what is left.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use tenure::{LossReason, Stop, blocking};
use tenure_test_databases::loopback;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::proxy::{Flow, Proxy};
use tenure_test_databases::redis::Redis;

use crate::server::{Process, SHARED_KEY, Server, TENURE, clean, eventually, run};

/// Long enough to outlast a restart on a busy machine.
const TTL: Duration = Duration::from_secs(12);
/// Prints a line, and works until its input is closed.
const WORK: [&str; 4] = ["--", "sh", "-c", "echo works; cat >/dev/null"];
/// The exit status after a lost lock.
const LOST: i32 = 75;

fn start(server: &Server, arguments: &[&str]) -> Process {
    let ttl = format!("--ttl={}s", TTL.as_secs());
    Process::start(&mut server.tenure([arguments, &[&ttl], &WORK].concat()))
}

fn start_working(server: &Server, arguments: &[&str]) -> Process {
    let mut process = start(server, arguments);
    assert_eq!(process.line(), "works");
    process
}

#[track_caller]
fn assert_stopped(process: Process) {
    let done = process.end();
    assert!(done.code == LOST && done.stderr.contains("lost"), "{}: {}", done.code, done.stderr);
}

fn has_reported(server: &Server, kind: &str) -> bool {
    let mut stream = TcpStream::connect(server.process.address).unwrap();
    write!(stream, "GET /metrics HTTP/1.0\r\nAuthorization: Bearer {SHARED_KEY}\r\n\r\n").unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).unwrap();
    let name = format!("tenure_lost_writes_total{{kind=\"{kind}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)).is_some_and(|count| count != "0")
}

/// Between `copy` and `go_back`, a program passes a lock to a command and takes another one, and a leader begins.
fn check_rollback(
    mut server: Server,
    copy: impl FnOnce(&Server),
    go_back: impl FnOnce(&mut Server),
) {
    let settings = tenure::Tenure::at(&server.url).api_key(SHARED_KEY).session_ttl(TTL);
    let program = blocking::Tenure::connect_to(settings).unwrap();
    let kept = program.lock("kept").acquire().unwrap();
    let passed = program.lock("passed").acquire().unwrap();
    let mut command = start(&server, &["lock", "passed"]);
    server.await_waiters("passed", 1);
    copy(&server);
    passed.release().unwrap();
    assert_eq!(command.line(), "works");
    let later = program.lock("later").acquire().unwrap();
    let leader = start_working(&server, &["elect", "leader", "--value=a"]);
    go_back(&mut server);

    assert_stopped(command);
    assert_stopped(leader);
    eventually("the program is told", || later.stop_notice().is_some());
    let notice = later.stop_notice().unwrap();
    assert!(
        matches!(&notice, Stop::Lost { loss, .. } if loss.reason == LossReason::Unknown),
        "{notice:?}"
    );
    server.stdout_of(&["lock", "passed", "--wait=25s", "--", "true"]);
    assert_eq!(kept.stop_notice(), None);
    assert_eq!(server.json(&["why", "kept"])["holders"][0]["token"], kept.token().get());
    for kind in ["grant", "release", "session"] {
        eventually(&format!("a lost {kind} is counted"), || has_reported(&server, kind));
    }
    assert!(server.log().contains("writes_lost"), "{}", server.log());
}

#[test]
fn redis_crashes_and_nothing_is_restored() {
    let redis = Redis::start(&[("appendonly", "no")]).unwrap();
    let server =
        Server::start_over(&format!("redis://127.0.0.1:{}?lost_writes=accept", redis.port));
    check_rollback(server, |_| save(&redis), |_| crash(&redis));
}

#[test]
fn program_without_a_server_releases_again_after_a_crash_of_redis() {
    let redis = Redis::start(&[("appendonly", "no")]).unwrap();
    let url = format!("redis://127.0.0.1:{}?lost_writes=accept", redis.port);
    let connect = || blocking::Tenure::connect_to(tenure::Tenure::at(&url).session_ttl(TTL));
    let program = connect().unwrap();
    let grant = program.lock("released").acquire().unwrap();
    save(&redis);
    grant.release().unwrap();
    crash(&redis);
    let other = connect().unwrap();
    other.lock("released").wait(TTL * 2).acquire().unwrap().release().unwrap();
}

fn save(redis: &Redis) {
    redis.ask(&["SAVE"]).unwrap();
}

fn crash(redis: &Redis) {
    redis.server.kill().unwrap();
    redis.start_again().unwrap();
}

/// Between `lag` and `lose`, a lock passes to a command, a leader begins, a job runs and a key is removed.
fn check_restore(url: &str, lag: impl FnOnce(), lose: impl FnOnce()) {
    let (first, second) = (Server::start_over(url), Server::start_over(url));
    let run_job =
        |server: &Server| server.stdout_of(&["once", "job", "--every=1h", "--", "echo", "ran"]);
    first.stdout_of(&["keys", "add", "removed", "--role=read"]);
    let mut passing = start_working(&first, &["lock", "passed"]);
    let mut command = start(&second, &["lock", "passed"]);
    first.await_waiters("passed", 1);
    lag();
    passing.close_input();
    assert_eq!(command.line(), "works");
    let leader = start_working(&first, &["elect", "leader", "--value=a"]);
    assert_eq!(run_job(&first).trim(), "ran");
    first.stdout_of(&["keys", "rm", "removed"]);
    lose();

    let exit_status = |name| run(&mut second.tenure(["lock", "-n", name, "--", "true"])).code;
    eventually("new locks are granted", || {
        assert!(exit_status("passed") != 0 && exit_status("leader") != 0, "two holders");
        exit_status("new") == 0 && first.log().contains("pause_ended")
    });
    assert_eq!(run_job(&second), "");
    assert!(!second.stdout_of(&["keys", "ls"]).contains("removed"));
    for mut holder in [command, leader] {
        holder.close_input();
        assert_eq!(holder.end().code, 0);
    }
    assert_eq!(exit_status("passed"), 0);
}

#[test]
fn redis_crashes_and_the_servers_restore() {
    let redis = Redis::start(&[]).unwrap();
    let lag = || drop(redis.ask(&["CONFIG", "SET", "appendonly", "no"]).unwrap());
    check_restore(&format!("redis://127.0.0.1:{}", redis.port), lag, || crash(&redis));
}

#[test]
fn standby_of_postgres_is_promoted_too_early_and_the_servers_restore() {
    let primary = Postgres::start(&[]).unwrap();
    let database = primary.fresh_database().unwrap();
    let standby = primary.replica().unwrap();
    let proxy = Proxy::start(loopback(primary.port), Flow::forward_all);
    let url = format!("postgres://{}@{}/{database}", primary.login(), proxy.address);
    let lag = || {
        primary.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = ''").unwrap();
        primary.sql("postgres", "SELECT pg_reload_conf()").unwrap();
        standby.stop_following().unwrap();
    };
    check_restore(&url, lag, || {
        standby.promote().unwrap();
        primary.kill().unwrap();
        proxy.lead_to(Some(loopback(standby.port)));
    });
}

#[test]
fn old_primary_goes_on_serving_one_server_which_then_restores_its_grants() {
    let primary = Postgres::start(&[]).unwrap();
    let database = primary.fresh_database().unwrap();
    let standby = primary.asynchronous_replica().unwrap();
    let proxies = [(); 2].map(|()| Proxy::start(loopback(primary.port), Flow::forward_all));
    let [early, late] = proxies.each_ref().map(|proxy| {
        Server::start_over(&format!("postgres://{}@{}/{database}", primary.login(), proxy.address))
    });
    let exit_status =
        |server: &Server, name| run(&mut server.tenure(["lock", "-n", name, "--", "true"])).code;
    // The old primary sees no renewal of this lock, and a busy machine takes long for the steps below.
    let mut before = Process::start(early.tenure(["lock", "before", "--ttl=2m"]).args(WORK));
    before.line();
    assert_eq!(exit_status(&late, "listed"), 0);
    let has_record = "SELECT 'found' FROM tenure.kv WHERE key = 'locks/listed'";
    eventually("the standby knows both servers", || {
        standby.sql(&database, has_record).is_ok_and(|rows| rows.contains("found"))
    });
    standby.promote().unwrap();

    proxies[0].lead_to(Some(loopback(standby.port)));
    eventually("the new primary pauses", || early.log().contains("pause_began"));
    let during = start_working(&late, &["lock", "during"]);
    assert_ne!(exit_status(&early, "during"), 0, "two holders");
    proxies[1].lead_to(Some(loopback(standby.port)));

    eventually("the pause ends", || early.log().contains("pause_ended"));
    assert_eq!([exit_status(&early, "during"), exit_status(&late, "before")], [1, 1]);
    for mut holder in [before, during] {
        holder.close_input();
        assert_eq!(holder.end().code, 0);
    }
}

#[test]
fn backup_is_restored() {
    let back_up = |server: &Server| drop(server.stdout_of(&["cluster", "backup", "backup"]));
    let restore = |server: &mut Server| {
        server.stdout_of(&["cluster", "restore", "backup", "--data", "restored"]);
        server.kill();
        std::fs::rename(server.file("data"), server.file("old")).unwrap();
        std::fs::rename(server.file("restored"), server.file("data")).unwrap();
        std::fs::write(server.file("data/api-key"), SHARED_KEY).unwrap();
        server.start_again();
    };
    check_rollback(Server::start_with_shared_key(), back_up, restore);
}

#[test]
fn records_are_deleted_by_hand() {
    let postgres = Postgres::start(&[]).unwrap();
    let database = postgres.fresh_database().unwrap();
    let url = format!("postgres://{}@127.0.0.1:{}/{database}", postgres.login(), postgres.port);
    let server = Server::start_over(&url);
    let leader = start_working(&server, &["elect", "gone/leader", "--value=a"]);
    let run_of_job = start_working(&server, &["once", "gone/job", "--every=1h"]);
    let mut without_server = clean(TENURE, server.home.path());
    without_server.env("TENURE_URL", &url).args(["lock", "gone/direct", "--ttl=12s"]).args(WORK);
    let mut without_server = Process::start(&mut without_server);
    without_server.line();
    let holder = start_working(&server, &["lock", "gone/lock"]);
    let mut waiter = start(&server, &["lock", "gone/lock"]);
    server.await_waiters("gone/lock", 1);
    let mut released = server.tenure(["lock", "released", "--ttl=12s", "--", "sh", "-c"]);
    let mut released = Process::start(released.arg("tenure release released; echo works; cat"));
    released.line();

    postgres.sql(&database, "DELETE FROM tenure.kv WHERE key LIKE 'locks/gone/%'::bytea").unwrap();
    [leader, run_of_job, without_server, holder].into_iter().for_each(assert_stopped);
    assert_eq!(waiter.line(), "works");
    assert!(!released.has_ended(), "a command may release its own lock");
    assert_eq!(run(&mut server.tenure(["lock", "-n", "gone/lock", "--", "true"])).code, 1);
}
