//! Tables from a shell: through a server, and on a database without one.

use std::process::Command;

use rustix::process::Signal;

use crate::server::{Process, Server, TENURE, clean, run, run_with_input};
use crate::terminal::on_terminal;

#[test]
fn row_is_written_conditionally_and_read_back() {
    let server = Server::start();
    let message = |arguments: &[&str]| run(&mut server.tenure(arguments));
    let first = server.stdout_of(&["table", "put", "lport", "p1", "--create", r#"{"up": true}"#]);
    assert_eq!(server.stdout_of(&["table", "get", "lport", "p1"]).trim(), r#"{"up": true}"#);
    let again = message(&["table", "put", "lport", "p1", "--create", "1"]);
    assert_eq!(again.code, 1, "{}", again.stderr);
    assert!(again.stderr.starts_with("tenure: lport/p1: the row exists already"));
    let (at, first) = ("--if-revision", first.trim());
    let second =
        server.stdout_of(&["table", "put", "lport", "p1", at, first, "--topic", "t-1", "-5"]);
    assert_eq!(message(&["table", "rm", "lport", "p1", at, first]).code, 1);
    let rows = server.stdout_of(&["table", "rows", "lport", "--topic", "t-1"]);
    assert!(rows.contains("p1") && rows.contains(second.trim()) && rows.contains("-5"), "{rows}");
    server.stdout_of(&["table", "rm", "lport", "p1", at, second.trim()]);
    assert_eq!(message(&["table", "get", "lport", "p1"]).code, 1);
}

#[test]
fn value_is_printed_as_written() {
    let server = Server::start();
    let value = "{\n\t\"digits\": 123456789012345678901234567890,\n\t\"text\": \"\u{202e}\"\n}";
    let put = &mut server.tenure(["table", "put", "t", "a", "--create", "-"]);
    assert_eq!(run_with_input(put, value).code, 0);
    let printed = server.stdout_of(&["table", "get", "t", "a"]);
    assert_eq!(printed, value.replace('\u{202e}', "\\u202e") + "\n");
    for listed in [&["--json", "table", "get", "t", "a"][..], &["table", "rows", "t"]] {
        let listed = server.stdout_of(listed);
        assert!(listed.contains(r#""digits": 123456789012345678901234567890,"#), "{listed}");
    }
}

#[test]
fn wrong_usage_is_rejected_before_connecting() {
    for (arguments, message) in [
        (&["table", "put", "t", "a", "1"][..], "--create"),
        (&["table", "put", "t", "a", "--create", "text"], "not valid JSON"),
        (&["table", "put", "t", "a", "--create", "--bound", "1"], "TENURE_SESSION"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let mut command = clean(TENURE, home.path());
        let done = run(command.env("TENURE_URL", "http://127.0.0.1:1").args(arguments));
        assert_eq!(done.code, 64, "{arguments:?}: {}", done.stderr);
        assert!(done.stderr.contains(message), "{}", done.stderr);
    }
}

#[test]
fn bound_row_is_deleted_with_its_session() {
    let server = Server::start();
    let script = "\"$0\" table put members me --create --bound 1 && \"$0\" table get members me";
    let held = server.stdout_of(&["lock", "member-me", "--", "sh", "-c", script, TENURE]);
    assert!(held.lines().last() == Some("1"), "{held}");
    assert_eq!(run(&mut server.tenure(["table", "get", "members", "me"])).code, 1);
}

#[test]
fn table_watch_prints_changes() {
    let server = Server::start();
    server.stdout_of(&["table", "create", "t"]);
    let mut watch = Process::start(&mut server.tenure(["table", "watch", "t", "--after", "0"]));
    server.stdout_of(&["table", "put", "t", "a", "--create", "1"]);
    assert!(watch.line().starts_with("create        t/a revision "));
    server.stdout_of(&["table", "drop", "t"]);
    assert!(watch.line().starts_with("delete        t/a revision "));
    assert_eq!(server.stdout_of(&["table", "ls"]), "");
}

#[test]
fn dropping_a_table_with_rows_needs_confirmation() {
    let server = Server::start();
    server.stdout_of(&["table", "put", "t", "a", "--create", "1"]);
    let dropped = |line: &str, answer: &str| {
        let mut process = Process::start(&mut on_terminal(&server, line));
        process.write(answer);
        process.end()
    };
    let refused = dropped("tenure table drop t", "n\n");
    assert!(refused.stdout.contains("t has 1 row. Delete them all? [y/N]"), "{}", refused.stdout);
    assert_eq!((refused.code, server.stdout_of(&["table", "get", "t", "a"]).trim()), (1, "1"));
    let agreed = dropped("tenure table drop t", "y\n");
    assert!(agreed.code == 0 && agreed.stdout.contains("t: 1 row deleted"), "{}", agreed.stdout);
    server.stdout_of(&["table", "put", "t", "a", "--create", "1"]);
    let unasked = dropped("tenure table drop t --yes", "");
    assert!(unasked.code == 0 && !unasked.stdout.contains("[y/N]"), "{}", unasked.stdout);
}

#[test]
fn dropping_an_absent_table_is_not_an_error() {
    let server = Server::start();
    assert_eq!(server.stdout_of(&["table", "drop", "t"]), "t: 0 rows deleted\n");
    let seen = run(&mut on_terminal(&server, "tenure table drop t")).stdout;
    assert!(seen.contains("t: no such table"), "{seen}");
}

#[test]
fn revision_is_labelled_on_a_terminal() {
    let server = Server::start();
    let put = run(&mut on_terminal(&server, "tenure table put t a 1 --create"));
    assert!(put.stdout.starts_with("revision "), "{}", put.stdout);
}

#[test]
fn new_consumer_reports_where_it_starts() {
    let server = Server::start();
    let consume = || {
        let mut changes = on_terminal(&server, "tenure changes --consumer billing");
        Process::start(changes.env("NO_COLOR", "1"))
    };
    let line = consume().line();
    assert!(line.starts_with("tenure: billing is a new consumer and starts now"), "{line}");
    let mut second = consume();
    server.stdout_of(&["table", "put", "t", "a", "--create", "1"]);
    let line = second.line();
    assert!(line[8..].starts_with(" create        t/a revision"), "{line}");
}

#[test]
fn tables_work_without_a_server() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", dir.path().join("tables.db").display());
    let tenure = |arguments: &[&str]| -> Command {
        let mut command = clean(TENURE, dir.path());
        command.env("TENURE_URL", &url).args(arguments);
        command
    };
    let mut put = tenure(&["table", "put", "t", "a", "--create", "-"]);
    assert_eq!(run_with_input(&mut put, "[1,\n 2]").code, 0);
    let read = run(&mut tenure(&["--json", "table", "get", "t", "a"]));
    let row: serde_json::Value = serde_json::from_str(&read.stdout).unwrap();
    assert_eq!(row["value"], serde_json::json!([1, 2]), "{}", read.stderr);
    let id = || run(&mut tenure(&["table", "id", "t"])).stdout;
    assert_ne!(id(), id());
    let listed = run(&mut tenure(&["table", "ls"]));
    assert!(listed.stdout.contains('t') && listed.stdout.contains('1'), "{}", listed.stdout);
}

#[test]
fn restarted_consumer_prints_every_change() {
    let server = Server::start();
    let flags = ["--json", "changes", "--table", "t", "--previous", "--after", "0"];
    let consume = || Process::start(server.tenure(flags).args(["--consumer", "billing"]));
    let next_change = |process: &mut Process| -> serde_json::Value {
        serde_json::from_str(&process.line()).unwrap()
    };
    let mut first = consume();
    server.stdout_of(&["table", "put", "t", "a", "--create", "1"]);
    server.stdout_of(&["table", "put", "t", "a", "--replace", "2"]);
    let change = next_change(&mut first);
    assert_eq!((&change["action"], &change["previous"]), (&"create".into(), &().into()));
    let change = next_change(&mut first);
    assert_eq!((&change["action"], &change["previous"]), (&"set".into(), &1.into()));
    first.signal(Signal::KILL);
    server.stdout_of(&["table", "put", "t", "a", "--replace", "3"]);
    let mut second = consume();
    // Changes that the first consumer printed may be repeated, but in order.
    let mut last = next_change(&mut second);
    while last["value"] != 3 {
        let next = next_change(&mut second);
        assert_eq!(next["previous"], last["value"]);
        last = next;
    }
}

#[test]
fn replaced_consumer_exits_with_75() {
    let server = Server::start();
    let flags = ["--json", "changes", "--table", "t", "--after", "0", "--consumer", "billing"];
    let mut first = Process::start(&mut server.tenure(flags));
    server.stdout_of(&["table", "put", "t", "a", "--create", "1"]);
    first.line();
    first.signal(Signal::STOP);
    let mut second = Process::start(&mut server.tenure(flags));
    server.stdout_of(&["table", "put", "t", "b", "--create", "2"]);
    // It has taken over before it prints anything.
    second.line();
    first.signal(Signal::CONT);
    let first = first.end();
    assert_eq!(first.code, 75, "{}", first.stderr);
    assert!(
        first.stderr.contains("another program continues as this consumer"),
        "{}",
        first.stderr
    );
    assert!(!second.has_ended());
}
