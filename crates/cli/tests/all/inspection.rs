//! What an operator learns during and after trouble.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use crate::server::{Process, Server, eventually, run};
use crate::terminal::on_terminal;

fn shown(server: &Server, line: &str) -> String {
    run(on_terminal(server, line).env("NO_COLOR", "1")).stdout
}

#[test]
fn why_names_the_root_of_nested_commands() {
    let server = Server::start();
    server.stdout_of(&["acquire", "db/schema", "--ttl", "10m", "--note", "deploy"]);
    let start = |outer, inner| {
        let process = Process::start(
            &mut server.tenure(["lock", outer, "--", "tenure", "lock", inner, "--", "true"]),
        );
        server.await_waiters(inner, 1);
        process
    };
    let jobs = [start("ledger", "db/schema"), start("payments", "ledger")];
    let why = server.stdout_of(&["why", "payments"]);
    let roots = Vec::from_iter(why.lines().filter(|line| line.contains("<- root")));
    assert!(roots.len() == 1 && roots[0].contains("db/schema held by deploy"), "{why}");
    let steps = &server.json(&["why", "payments"])["chain"]["steps"];
    assert!(steps[0]["holder"]["note"].as_str().unwrap().ends_with(" true"), "{steps}");
    let why = shown(&server, "tenure why db/schema");
    assert!(why.contains("never") && !why.contains("WAIT CHAIN"), "{why}");
    server.stdout_of(&["break", "db/schema", "--any", "--reason", "hangs"]);
    assert_eq!(jobs.map(|job| job.end().code), [0, 0]);
    let why = shown(&server, "tenure why db/schema");
    assert!(why.lines().any(|line| line.contains("█x") && line.contains("deploy")), "{why}");
}

#[test]
fn incidents_and_long_names_fit_the_terminal() {
    let (server, name) = (Server::start(), format!("{}/end", "long".repeat(15)));
    server.stdout_of(&["acquire", &name, "--ttl", "10m", "--note", "freeze until Monday"]);
    assert!(shown(&server, &format!("tenure why {name}")).contains("KEY"));
    let list = shown(&server, "tenure ls");
    server.stdout_of(&["break", &name, "--any", "--reason", "hangs"]);
    eventually("it is stored", || server.json(&["incidents"])[0]["kind"] == "broken");
    let both = list + &shown(&server, "tenure incidents --since 1h");
    assert!(both.lines().all(|line| line.chars().count() <= 80), "{both}");
    assert!(both.contains("/end") && both.contains("root    unknown"), "{both}");
    assert!(shown(&server, &format!("tenure why {name}")).contains("broken after holding"));
    assert_eq!(server.stdout_of(&["incidents"]).split('\t').nth(2), Some(name.as_str()));
    assert_eq!(server.stdout_of(&["incidents", "--until", "1h"]), "");
    assert_eq!(server.stdout_of(&["watch", "--since", "2h", "--until", "1h"]), "");
}

#[test]
fn why_names_the_key_of_each_grant() {
    let server = Server::start();
    server.stdout_of(&["lock", "a", "--", "true"]);
    server.stdout_of(&["acquire", "a", "--ttl", "10m"]);
    let lock = server.json(&["why", "a"]);
    assert_eq!(lock["history"][0]["key"], lock["holders"][0]["key"]);
    let cell = format!("  {}  ", lock["history"][0]["key"].as_str().unwrap());
    let why = shown(&server, "tenure why a");
    assert_eq!(why.matches(&cell).count(), 2, "{why}");
}

#[test]
fn lock_of_an_overdue_job_is_shown_as_overdue() {
    let server = Server::start();
    server.stdout_of(&["once", "a", "--every", "1s", "--", "true"]);
    eventually("the job is overdue", || run(&mut server.tenure(["jobs"])).code == 1);
    for line in ["tenure ls --jobs", "tenure why a"] {
        let text = shown(&server, line);
        assert!(text.contains("overdue, last run finished"), "{text}");
    }
}

#[test]
fn deadlock_names_programs() {
    let server = Server::start();
    let done = run(&mut server.tenure([
        "lock",
        "a",
        "--note",
        "ann@vm:1 deploy",
        "--",
        "tenure",
        "lock",
        "a",
        "--",
        "true",
    ]));
    assert!(done.stderr.contains("ann@vm:1 deploy has a and waits for a"), "{}", done.stderr);
}

#[test]
fn jobs_are_listed_with_the_end_of_their_last_run() {
    let server = Server::start();
    for (name, script) in [("a", "true"), ("b", "exit 3"), ("c", "kill $$")] {
        run(&mut server.tenure(["once", name, "--every", "1d", "--", "sh", "-c", script]));
    }
    run(&mut server.tenure([
        "once",
        "d",
        "--every",
        "1d",
        "--at-most",
        "0.1",
        "--",
        "sleep",
        "600",
    ]));
    let list = shown(&server, "tenure ls --jobs");
    let states =
        list.lines().skip(1).map(|line| line[1..].trim().split(", due in").next().unwrap());
    assert_eq!(Vec::from_iter(states), ["finished", "failed (3)", "stopped", "stopped"], "{list}");
    let again = || server.stdout_of(&["break", "b", "--any", "--reason", "again"]);
    assert!(again().contains("its delay has ended"));
    assert!(again().contains("nothing changed"));
}

#[test]
fn server_without_a_route_is_reported_as_too_old() {
    let server = Server::start();
    let info = server.json(&["status"])["server"].to_string();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("--url=http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let missing =
            r#"{"type":"urn:tenure:not_found","title":"t","status":404,"code":"not_found"}"#;
        for stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let is_info = lines.next().is_some_and(|line| line.starts_with("GET /v1 "));
            let (status, body) =
                if is_info { ("200 OK", &*info) } else { ("404 Not Found", missing) };
            let head = format!("HTTP/1.1 {status}\r\nconnection: close");
            let _ = write!(&stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            lines.for_each(drop);
        }
    });
    for line in ["incidents", "jobs", "once a --every=1h -- true", "schedule a 1h -- true"] {
        let done = run(server.tenure([&url]).args(line.split(' ')));
        let text = "tenure: the server is too old for this client (upgrade the servers first)\n";
        assert_eq!((done.code, done.stderr.as_str()), (64, text), "{line}");
    }
}

#[test]
fn past_changes_are_printed_with_their_times() {
    let server = Server::start();
    server.stdout_of(&["lock", "a", "--", "true"]);
    let mut past = Process::start(&mut server.tenure(["watch", "--since", "1h"]));
    past.wait_for_error("changes are stored since");
    let line = past.line();
    let (time, change) = line.split_once(' ').unwrap();
    assert!(
        time.parse::<tenure_api::Timestamp>().is_ok() && change.starts_with("granted"),
        "{line}"
    );
    let mut plain = Process::start(&mut server.tenure(["changes", "--after", "0"]));
    assert!(plain.line().starts_with("granted"));
}
