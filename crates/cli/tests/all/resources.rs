//! Resources from a shell: through a server, and on a database without one.

use std::process::Command;

use crate::server::{Process, Server, TENURE, clean, run};

/// Runs a script inside `tenure lock`, which keeps a session open.
fn script(server: &Server, script: &str) -> String {
    server.stdout_of(&["lock", "deploy", "--", "sh", "-ec", script, TENURE])
}

#[test]
fn resource_operation_is_exclusive() {
    let server = Server::start();
    let message = script(
        &server,
        r#"token=$("$0" resource begin net n1 --create '{"vlan": 7}')
           "$0" resource ls net --status build
           "$0" resource begin net n1 --update 1 || echo "exit $?"
           "$0" resource commit net n1 --token $token
           "$0" resource commit net n1 --token 1 || echo "exit $?""#,
    );
    assert!(message.contains("n1  BUILD") && message.contains(r#"{"vlan": 7}"#), "{message}");
    let ends: Vec<&str> = message.lines().skip(2).collect();
    assert_eq!(ends, ["exit 1", "ACTIVE", "exit 75"], "{message}");
    let shown = server.stdout_of(&["resource", "show", "net", "n1"]);
    assert!(shown.starts_with("net/n1 ACTIVE"), "{shown}");
    assert_eq!(run(&mut server.tenure(["resource", "show", "net", "n2"])).code, 1);
}

#[test]
fn orphaned_operation_can_be_claimed() {
    let server = Server::start();
    let mut first = Process::start(&mut server.tenure([
        "lock",
        "first",
        "--",
        "sh",
        "-c",
        "\"$0\" resource begin net n1 --create 1; cat",
        TENURE,
    ]));
    let token = first.line();
    first.close_input();
    assert_eq!(first.end().code, 0);
    let orphan = server.json(&["resource", "ls", "net", "--orphaned"]);
    assert_eq!(orphan[0]["token"].to_string(), token);
    let message = script(
        &server,
        r#""$0" resource claim net
           token=$("$0" --json resource ls net | sed 's/.*"token":\([0-9]*\).*/\1/')
           "$0" resource fail net n1 --token $token --reason 'its owner died'"#,
    );
    assert!(message.contains("n1  BUILD") && message.trim_end().ends_with("ERROR"), "{message}");
}

#[test]
fn wrong_usage_is_rejected_before_connecting() {
    for (arguments, message) in [
        (&["resource", "begin", "net", "n1", "--create"][..], "TENURE_SESSION"),
        (&["resource", "begin", "net", "n1", "1"], "--create"),
        (&["resource", "begin", "net", "n1", "--create", "text"], "not valid JSON"),
        (&["resource", "ls", "net", "--status", "up"], "BUILD"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let mut command: Command = clean(TENURE, home.path());
        let done = run(command.env("TENURE_URL", "http://127.0.0.1:1").args(arguments));
        assert_eq!(done.code, 64, "{arguments:?}: {}", done.stderr);
        assert!(done.stderr.contains(message), "{}", done.stderr);
    }
}
