//! How `acquire` and `lock` wait, and for how long they hold.

use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use crate::server::{Process, Server, eventually, run};

fn tenure(server: &Server, line: &str) -> Command {
    server.tenure(line.split(' '))
}

/// Lets `acquire` wait for the lock `a`. Returns its request as `why` shows it, and its grant.
fn wait_for_a(server: &Server, command: &mut Command) -> (Value, Value) {
    let lease = server.stdout_of(&["acquire", "a", "--ttl", "1h"]);
    let waiter = Process::start(command);
    server.await_waiters("a", 1);
    let request = server.json(&["why", "a"])["queue"][0].take();
    server.stdout_of(&["release", "--lease", lease.trim()]);
    let done = waiter.end();
    (request, serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{}", done.stderr)))
}

#[test]
fn acquire_waits_in_a_session_and_then_has_its_own_ttl() {
    for mut server in [Server::start(), Server::start_over("memory:")] {
        server.url += "?prefix=team/";
        for locks in ["a", "a --shared", "z a m"] {
            let line = format!("--json acquire {locks} --ttl 1h --note ann");
            let (request, grant) = wait_for_a(&server, &mut tenure(&server, &line));
            assert!(request["session"].is_string(), "{request}");
            let holder = &server.json(&["why", "a"])["holders"][0];
            assert!(holder["session"].is_null() && holder["note"] == "ann", "{holder}");
            assert!(holder["expires_in"].as_f64().unwrap() > 3000.0, "{holder}");
            assert_eq!(holder["mode"] == "shared", locks.contains("shared"));
            let own = grant["locks"].as_array().map_or(&grant, |locks| {
                assert_eq!(Vec::from_iter(locks.iter().map(|it| &it["name"])), ["z", "a", "m"]);
                &locks[1]
            });
            assert_eq!((&own["name"], &own["token"]), (&"a".into(), &holder["token"]));
            server.stdout_of(&["release", "--lease", grant["lease"].as_str().unwrap()]);
        }
    }
}

#[test]
fn acquire_that_has_waited_counts_as_one_grant() {
    for locks in ["a", "a --request-id pipeline-7", "--any a a2"] {
        for server in [Server::start(), Server::start_over("memory:")] {
            server.stdout_of(&["acquire", "a2", "--ttl", "1h"]);
            let line = format!("--json acquire {locks} --ttl 1h");
            let (_, grant) = wait_for_a(&server, &mut tenure(&server, &line));
            server.stdout_of(&["release", "--lease", grant["lease"].as_str().unwrap()]);
            server.stdout_of(&["acquire", "a", "--ttl", "1h"]);
            let _waiter = Process::start(&mut tenure(&server, "acquire a --ttl 1h"));
            server.await_waiters("a", 1);
            let lock = server.json(&["why", "a"]);
            let history = lock["history"].as_array().unwrap();
            assert_eq!(history.len(), 2, "{lock}");
            let held: f64 = history.iter().map(|past| past["held"].as_f64().unwrap()).sum();
            let expected = lock["queue"][0]["expected_in"].as_f64().unwrap();
            assert!((expected - held / 2.0).abs() < 0.002, "{lock}");
        }
    }
}

#[test]
fn frozen_acquire_loses_its_grant_with_its_session() {
    let server = Server::start();
    let lease = server.stdout_of(&["acquire", "a", "--ttl", "1h"]);
    let waiter = Process::start(&mut tenure(&server, "acquire a --ttl 1h"));
    server.await_waiters("a", 1);
    waiter.signal(Signal::STOP);
    server.stdout_of(&["release", "--lease", lease.trim()]);
    let holder = &server.json(&["why", "a"])["holders"][0];
    assert!(holder["expires_in"].as_f64().unwrap_or_default() <= 60.0, "{holder}");
    waiter.signal(Signal::CONT);
    assert_eq!(waiter.end().code, 0);
}

#[test]
fn acquire_waits_without_a_session_if_it_is_nested_or_gets_none() {
    let server = Server::start();
    let key =
        server.stdout_of(&["-q", "keys", "add", "ci", "--role", "lock", "--max-sessions", "1"]);
    std::fs::write(server.file("ci.key"), key).unwrap();
    let line = "--api-key-file ci.key lock outer -- sh -c";
    let mut outer = Process::start(tenure(&server, line).arg("echo $TENURE_LEASE; read line"));
    let mut nested = tenure(&server, "--json acquire a --ttl 1h");
    nested.env("TENURE_LEASE", outer.line());
    for mut command in [nested, tenure(&server, "--api-key-file ci.key --json acquire a --ttl 1h")]
    {
        let (request, grant) = wait_for_a(&server, &mut command);
        assert!(request["session"].is_null(), "{request}");
        server.stdout_of(&["release", "--lease", grant["lease"].as_str().unwrap()]);
    }
}

#[test]
fn lock_stops_the_command_after_at_most() {
    let server = Server::start();
    let done = run(&mut tenure(&server, "lock a --at-most 0.3 -- sleep 600"));
    assert!(done.code == 143 && done.stderr.contains("--at-most"), "{}", done.stderr);
    let stops_cleanly = "trap 'exit 0' TERM; sleep 600 & wait";
    let done = run(&mut server.tenure(["lock", "a", "--at-most=2", "-c", stops_cleanly]));
    assert_eq!(done.code, 124, "{}", done.stderr);
    server.stdout_of(&["lock", "-n", "a", "--at-most", "1h", "--", "true"]);
}

#[test]
fn conflict_names_the_waiter_if_the_holders_would_admit_the_request() {
    let server = Server::start();
    for (name, mode, larger, cause) in [
        ("a", "-s", "-x", "an exclusive request waits"),
        ("b", "--permits 2", "--permits 2 --weight 2", "a request for more permits"),
    ] {
        assert_eq!(run(&mut tenure(&server, &format!("acquire {name} {mode} --ttl 1h"))).code, 0);
        let _waiter =
            Process::start(&mut tenure(&server, &format!("lock {name} {larger} -- true")));
        server.await_waiters(name, 1);
        for (mode, cause) in [(mode, cause), (larger, "held by")] {
            let done = run(&mut tenure(&server, &format!("lock -n {name} {mode} -- true")));
            assert!(done.code == 1 && done.stderr.contains(cause), "{}", done.stderr);
        }
    }
}

#[test]
fn release_at_a_server_with_other_data_names_that_cause() {
    let lease = Server::start().stdout_of(&["acquire", "a"]);
    let other = Server::start();
    for line in ["release a --lease", "release --lease"] {
        let done = run(tenure(&other, line).arg(lease.trim()));
        assert!(done.code == 75 && done.stderr.contains("other data"), "{}", done.stderr);
    }
}

#[test]
fn request_with_an_id_gets_no_weaker_grant() {
    let server = Server::start();
    for (name, first, second, code) in [
        ("a", "--shared", "--exclusive", 64),
        ("b", "--permits=3", "--exclusive", 64),
        ("c", "--permits=3", "--permits=3 --weight=2", 64),
        ("d", "--shared", "--permits=3", 64),
        ("e", "--exclusive", "--shared", 0),
        ("f", "--permits=3 --weight=2", "--permits=3", 0),
    ] {
        let acquire = |mode| {
            run(&mut tenure(&server, &format!("acquire {name} {mode} --request-id=pipeline-1")))
        };
        assert_eq!(acquire(first).code, 0);
        let done = acquire(second);
        assert_eq!(
            (done.code, done.stderr.contains("only as")),
            (code, code != 0),
            "{}",
            done.stderr
        );
    }
}

#[test]
fn waiting_request_gets_no_weaker_grant_of_its_id() {
    let server = Server::start();
    let acquire = |options| tenure(&server, &format!("acquire a --ttl=1h --permits=3 {options}"));
    let lease = run(&mut acquire("--weight=3")).stdout;
    let light = Process::start(&mut acquire("--request-id=pipeline-1"));
    server.await_waiters("a", 1);
    let heavy = Process::start(&mut acquire("--request-id=pipeline-1 --weight=3"));
    server.await_waiters("a", 2);
    server.stdout_of(&["release", "--lease", lease.trim()]);
    assert_eq!([light.end().code, heavy.end().code], [0, 64]);
}

#[test]
fn acquire_names_the_earlier_holder_of_its_id() {
    let server = Server::start();
    let acquire = |note| {
        run(&mut tenure(&server, &format!("acquire a --request-id=pipeline-1 --note={note}")))
    };
    assert_eq!(acquire("first").stderr, "");
    let again = acquire("second");
    assert_eq!((again.code, again.stdout.as_str()), (0, "a\n"));
    assert!(again.stderr.contains("ago by first"), "{}", again.stderr);
}

#[test]
fn release_says_what_it_has_freed() {
    for mut server in [Server::start(), Server::start_over("memory:")] {
        server.url += "?prefix=team/";
        let nothing = run(&mut tenure(&server, "release a --request-id=pipeline-1"));
        assert_eq!((nothing.code, nothing.stdout.as_str()), (0, "request cancelled\n"));
        assert!(nothing.stderr.contains("nothing was released"), "{}", nothing.stderr);
        server.stdout_of(&["acquire", "a", "--request-id=pipeline-2"]);
        let release = || run(&mut tenure(&server, "release a --request-id=pipeline-2"));
        let [first, second] = [release(), release()];
        assert_eq!(
            (&*first.stdout, &*first.stderr),
            ("request cancelled and lock released (a)\n", "")
        );
        assert_eq!((second.code, &*second.stdout), (0, "there was nothing to release\n"));
        let lease = server.stdout_of(&["acquire", "x", "y", "z"]);
        let several = run(tenure(&server, "release --lease").arg(lease.trim()));
        assert!(several.stdout.starts_with("released, held for"), "{}", several.stdout);
        assert!(several.stderr.ends_with("x, y, z\n"), "{}", several.stderr);
        let lease = server.stdout_of(&["acquire", "x", "y", "z"]);
        let by_name = run(tenure(&server, "release y --lease").arg(lease.trim()));
        assert!(by_name.stderr.ends_with("x, y, z\n"), "{}", by_name.stderr);
    }
}

#[test]
fn first_holder_with_an_id_has_no_past_to_be_overdue_by() {
    let server = Server::start();
    server.stdout_of(&["acquire", "a", "--request-id=pipeline-1", "--ttl=1h"]);
    let view = || server.json(&["why", "a"]);
    eventually("it is held for long", || view()["holders"][0]["held_for"].as_f64() > Some(2.5));
    assert_ne!(view()["overdue"], true);
}

#[test]
fn plain_lock_is_called_plain_without_a_wait_too() {
    let server = Server::start();
    server.stdout_of(&["acquire", "a"]);
    let done = run(&mut tenure(&server, "lock -n a --permits 2 -- true"));
    assert!(done.code == 64 && done.stderr.contains("as a plain lock"), "{}", done.stderr);
}
