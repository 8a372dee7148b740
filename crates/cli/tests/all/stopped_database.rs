//! A server runs, but its database is stopped.

use std::time::Instant;

use rustix::process::Signal;
use tenure_test_databases::postgres::Postgres;

use crate::server::{Process, Server, run};

const REASON: &str = "the database does not respond";

fn start() -> (Postgres, Server) {
    let postgres = Postgres::start(&[]).unwrap();
    let url = format!("postgres://{}@127.0.0.1:{}/postgres", postgres.login(), postgres.port);
    let server = Server::start_over(&url);
    (postgres, server)
}

#[test]
fn holder_and_new_commands_give_the_reason_of_the_server() {
    let (postgres, server) = start();
    let mut holder = Process::start(&mut server.tenure(["lock", "a", "-c", "echo works; cat"]));
    assert_eq!(holder.line(), "works");
    postgres.stop().unwrap();
    let lines = [
        "lock -n b -- true",
        "lock -w 3 b -- true",
        "acquire -n b",
        "who b",
        "release b --request-id=pipeline-1",
    ];
    let commands = lines.map(|line| Process::start(&mut server.tenure(line.split(' '))));
    for (command, code) in [(holder, 75)].into_iter().chain(commands.map(|it| (it, 69))) {
        let done = command.end();
        let last = done.stderr.lines().last().unwrap_or_default();
        assert!(done.code == code && last.contains(REASON), "{}: {}", done.code, done.stderr);
    }
}

#[test]
fn time_limits_do_not_add_up() {
    let (postgres, server) = start();
    postgres.stop().unwrap();
    let lines = [
        "lock b --wait=6s --connect-timeout=5s -- true",
        "acquire b --wait=5s --connect-timeout=6s",
        "acquire b --wait=6s --connect-timeout=5s --request-id=pipeline-1",
        "release c d e --any --request-id=pipeline-1 --connect-timeout=6s",
        "once b --every=1h --wait=6s --connect-timeout=5s -- true",
        "once b --every=1h --connect-timeout=6s -- true",
    ];
    let began = Instant::now();
    let commands = lines.map(|line| Process::start(&mut server.tenure(line.split(' '))));
    for (line, command) in lines.into_iter().zip(commands) {
        let (done, took) = (command.end(), began.elapsed().as_secs());
        assert!(done.code == 69 && (6..11).contains(&took), "{line}: {took} s, {}", done.stderr);
    }
}

#[test]
fn long_wait_is_not_followed_by_the_connect_timeout() {
    let (postgres, server) = start();
    postgres.stop().unwrap();
    let began = Instant::now();
    let done = run(&mut server.tenure(["lock", "b", "--wait=20s", "--", "true"]));
    let took = began.elapsed().as_secs();
    assert!(done.code == 69 && (20..25).contains(&took), "{took} s, {}", done.stderr);
}

#[test]
fn silent_server_is_given_up_at_the_time_limit() {
    let server = Server::start();
    server.signal(Signal::STOP);
    let began = Instant::now();
    let done = run(&mut server.tenure(["lock", "a", "--connect-timeout=1s", "--", "true"]));
    server.signal(Signal::CONT);
    // One request has 6 s.
    assert!(done.code == 69 && began.elapsed().as_secs() < 6, "{}", done.stderr);
}

#[test]
fn first_job_waits_through_the_outage() {
    let (postgres, server) = start();
    postgres.stop().unwrap();
    let acquire = |wait| {
        server.tenure(["acquire", "a", "--request-id=pipeline-1", "--connect-timeout=1", wait])
    };
    let patient = Process::start(&mut acquire("--wait=30m"));
    assert_eq!(run(&mut acquire("--wait=8s")).code, 69);
    postgres.start_again().unwrap();
    let done = patient.end();
    assert_eq!((done.code, done.stdout.as_str()), (0, "a\n"), "{}", done.stderr);
}
