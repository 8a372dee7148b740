//! `--any`: one member of a pool.

mod crashes;
mod views;

use std::process::Command;

use rustix::process::Signal;

use crate::server::{Process, Server, eventually, run};

fn tenure(server: &Server, line: &str) -> Command {
    server.tenure(line.split(' '))
}

/// Takes a lock, and returns its lease.
fn hold(server: &Server, name: &str) -> String {
    let note = format!("user of {name}");
    server.stdout_of(&["acquire", name, "--ttl", "1h", "--note", &note]).trim().to_owned()
}

#[test]
fn waiter_names_each_holder_and_runs_under_the_released_member() {
    let mut server = Server::start();
    server.url += "?prefix=team/";
    let [_, b] = ["a", "b"].map(|name| hold(&server, name));
    let line = "-v lock --any a b -- printenv TENURE_LOCK TENURE_TOKEN";
    let mut job = Process::start(&mut tenure(&server, line));
    job.wait_for_error("waiting for a: held by user of a");
    job.wait_for_error("waiting for b: held by user of b");
    server.stdout_of(&["release", "--lease", &b]);
    let printed = job.end().stdout;
    assert_eq!(printed, format!("b\n{}\n", server.json(&["why", "b"])["latest_token"]));
    server.await_waiters("a", 0);
}

#[test]
fn job_that_gives_up_leaves_no_waiter() {
    let server = Server::start();
    let _leases = ["a", "b"].map(|name| hold(&server, name));
    for (verb, rest) in [("lock", "-- true"), ("acquire", "--export")] {
        for wait in ["-n", "-w 0.2"] {
            let done = run(&mut tenure(&server, &format!("{verb} --any a b -E 9 {wait} {rest}")));
            assert!(done.stderr.starts_with("tenure: none of a, b acquired"), "{}", done.stderr);
            assert!(done.stderr.contains("for example a: held by"), "{}", done.stderr);
            assert_eq!(done.code, 9);
        }
        let job = Process::start(&mut tenure(&server, &format!("{verb} --any a b {rest}")));
        server.await_waiters("b", 1);
        job.signal(Signal::INT);
        assert_eq!(job.end().code, 130);
        for name in ["a", "b"] {
            assert_eq!(server.json(&["why", name])["queue_length"], 0);
        }
    }
}

#[test]
fn acquire_keeps_one_of_two_members_that_become_free_together() {
    let server = Server::start();
    let both = server.stdout_of(&["acquire", "a", "b", "--ttl", "1h"]);
    let job = Process::start(&mut tenure(&server, "--json acquire --any a b --ttl 1h"));
    ["a", "b"].iter().for_each(|name| server.await_waiters(name, 1));
    assert!(server.json(&["why", "a"])["queue"][0]["session"].is_string());
    server.stdout_of(&["release", "--lease", both.trim()]);
    let grant: serde_json::Value = serde_json::from_str(&job.end().stdout).unwrap();
    let [name, lease] = ["name", "lease"].map(|field| grant[field].as_str().unwrap());
    let holder = &server.json(&["why", name])["holders"][0];
    assert_eq!(holder["token"], grant["token"]);
    assert!(holder["expires_in"].as_f64().unwrap() > 3000.0, "{holder}");
    let other = if name == "a" { "b" } else { "a" };
    eventually("the other is free", || run(&mut server.tenure(["-q", "who", other])).code == 1);
    server.stdout_of(&["release", name, "--lease", lease]);
}

#[test]
fn forbidden_member_is_reported_while_another_is_free() {
    let server = Server::start();
    let key = server.stdout_of(&["-q", "keys", "add", "ci", "--role", "lock", "--prefix", "ci/a"]);
    std::fs::write(server.file("ci.key"), key).unwrap();
    let flags = format!("--url {}?prefix=ci/ --api-key-file ci.key", server.url);
    let done = run(&mut tenure(&server, &format!("{flags} lock --any a b -- true")));
    assert!(done.code == 77 && done.stderr.contains("may not use `ci/b`"), "{}", done.stderr);
}

#[test]
fn wrong_usage_is_explained() {
    let server = Server::start();
    server.stdout_of(&["acquire", "semaphore", "--permits", "2", "--ttl", "1h"]);
    let names = |count| Vec::from_iter((0..count).map(|number| format!("m{number}"))).join(" ");
    assert_eq!(run(&mut tenure(&server, &format!("lock --any {} -- true", names(32)))).code, 0);
    for (line, message) in [
        (format!("lock --any {} -- true", names(33)).as_str(), "1 to 32 members, not 33"),
        ("lock --any a b a -- true", "`a` is in the pool twice"),
        ("lock --any a b --shared -- true", "--shared"),
        ("lock --any a b --permits 2 -- true", "--permits"),
        ("lock --any semaphore b -- true", "must be plain locks"),
        ("acquire --any a b", "--any needs --export or --json"),
    ] {
        let done = run(&mut tenure(&server, line));
        assert!(done.code == 64 && done.stderr.contains(message), "{line}: {}", done.stderr);
    }
}

#[test]
fn list_or_pattern_in_one_word_is_refused() {
    let server = Server::start();
    for list in ["a b", "a,b", "staging/*", "staging/"] {
        let done = run(&mut server.tenure(["lock", "--any", list, "--", "true"]));
        assert!(done.code == 64 && done.stderr.contains("is one name"), "{}", done.stderr);
        server.stdout_of(&["lock", "--any", "--name", list, "--", "true"]);
    }
}

#[test]
fn list_that_the_shell_has_not_expanded_gets_a_warning() {
    let server = Server::start();
    let warns = |names: &str| {
        let done = run(&mut tenure(&server, &format!("lock {names} -- true")));
        assert_eq!(done.code, 0, "{names}: {}", done.stderr);
        done.stderr.contains("has not expanded")
    };
    for list in ["s/{1..3}", "s/{1-3}", "s/[1-3]", "s/?", "$POOL", "a;b", "a|b", "a b,c", "a s/*"] {
        assert!(warns(&format!("--any {list}")), "{list}");
    }
    assert!(warns("s/{1..3}") && warns("s/{a,b}"));
    for plain in ["--any --name s/{1..3}", "--any {user}:1 gpu[0]", "{user}:lock", "a,b"] {
        assert!(!warns(plain), "{plain}");
    }
}
