//! What the operator sees of pools, with the built-in storage and over a database.

use serde_json::json;

use super::{hold, tenure};
use crate::server::{Process, Server, eventually};

fn with_each_storage(check: impl Fn(&Server)) {
    check(&Server::start());
    let directory = tempfile::tempdir().unwrap();
    check(&Server::start_over(&format!("sqlite:{}", directory.path().join("locks.db").display())));
}

fn await_long_wait(server: &Server, name: &str, position: usize) {
    let waited = || server.json(&["why", name])["queue"][position]["waited"].as_f64();
    eventually("the job has waited long enough for a warning", || waited() > Some(1.1));
}

#[test]
fn job_counts_once_and_is_an_incident_only_if_it_gives_up() {
    with_each_storage(|server| {
        server.stdout_of(&["lock", "a", "--", "true"]);
        let [_, b, _] = ["a", "b", "c"].map(|name| hold(server, name));
        let job = |note| {
            Process::start(&mut tenure(server, &format!("lock --any a b c --note {note} -- true")))
        };
        let runs = job("runs");
        ["a", "b", "c"].iter().for_each(|name| await_long_wait(server, name, 0));
        assert_eq!(server.json(&["status"])["stats"]["waiters"], 1);
        assert_eq!(server.json(&["why", "a"])["queue"][0]["expected_in"], json!(null));
        server.stdout_of(&["release", "--lease", &b]);
        assert_eq!(runs.end().code, 0);

        hold(server, "b");
        let gives_up = job("leaves");
        ["a", "b", "c"].iter().for_each(|name| await_long_wait(server, name, 0));
        gives_up.signal(rustix::process::Signal::INT);
        gives_up.end();
        let incidents = || server.json(&["incidents", "--kind", "gave_up"]);
        eventually("the incident is stored", || incidents().to_string().contains("leaves"));
        assert_eq!(incidents().as_array().unwrap().len(), 1, "{}", incidents());
        assert!(!server.log().contains("slow_wait"), "{}", server.log());
        assert_eq!(server.log().matches("wait_given_up").count(), 1, "{}", server.log());
    });
}

#[test]
fn wait_chain_leads_through_a_nested_pool_and_names_a_deadlock() {
    with_each_storage(|server| {
        let nested_pool = |outer: &str, members: &str| {
            let mut command = tenure(server, &format!("lock --any {members} -- true"));
            Process::start(command.env("TENURE_LEASE", outer))
        };
        let [a, b] = ["a", "b"].map(|name| hold(server, name));
        let _first = nested_pool(&a, "a b");
        ["a", "b"].iter().for_each(|name| server.await_waiters(name, 1));
        let why = server.stdout_of(&["why", "a"]);
        let root = why.lines().find(|line| line.contains("root")).unwrap();
        assert!(root.contains("a pool with") && root.contains("user of b"), "{why}");
        assert!(!why.contains("deadlock"), "{why}");

        let _second = nested_pool(&b, "a b");
        ["a", "b"].iter().for_each(|name| server.await_waiters(name, 2));
        let why = server.stdout_of(&["why", "a"]);
        assert!(why.contains("<- deadlock") && !why.contains("root"), "{why}");
    });
}
