//! Locks that outlive a single command, used from a shell.

use crate::server::{Server, eventually, run, run_with_input};

fn script(server: &Server, script: &str) -> (i32, Vec<String>, String) {
    let done = run(server.program("sh").args(["-c", script]));
    (done.code, done.stdout.lines().map(str::to_owned).collect(), done.stderr)
}

#[test]
fn shell_can_eval_exported_variables() {
    let server = Server::start();
    let (code, lines, stderr) = script(
        &server,
        r#"set -e
        eval "$(tenure acquire "it's a lock" --ttl 1m --export)"
        echo "$TENURE_LOCK"
        tenure -q check "$TENURE_LOCK" "$TENURE_TOKEN"
        tenure -q who "$TENURE_LOCK"
        tenure -q renew --ttl 2m
        tenure -q release
        tenure -q who "$TENURE_LOCK" || echo free"#,
    );
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(lines, ["it's a lock", "free"], "{stderr}");
}

#[test]
fn lease_can_be_read_from_standard_input() {
    let server = Server::start();
    let lease = server.stdout_of(&["acquire", "a", "-n"]);
    assert_eq!(lease.trim().len(), 32);
    let renewed = run_with_input(&mut server.tenure(["renew", "a", "--lease", "-"]), &lease);
    assert_eq!(renewed.code, 0, "{}", renewed.stderr);
    let released = run_with_input(&mut server.tenure(["release", "--lease", "-"]), &lease);
    assert_eq!(released.code, 0, "{}", released.stderr);
    assert_eq!(run(&mut server.tenure(["-q", "who", "a"])).code, 1);
}

#[test]
fn lost_lease_exits_with_75() {
    let server = Server::start();
    let lease = server.stdout_of(&["acquire", "a", "--ttl", "0.1"]);
    crate::server::eventually("it runs out", || {
        run(&mut server.tenure(["-q", "who", "a"])).code == 1
    });
    for command in ["renew", "release", "hand-over"] {
        let mut named = server.tenure([command, "a"]);
        let mut of_environment = server.tenure([command]);
        for line in
            [named.env("TENURE_TOKENS", r#"{"a":1}"#), of_environment.env("TENURE_LOCK", "a")]
        {
            let done = run(line.env("TENURE_LEASE", lease.trim()));
            assert_eq!(done.code, 75, "{command}: {}", done.stderr);
            let begins = "tenure: lock `a` is no longer ours: ";
            assert!(done.stderr.starts_with(begins), "{command}: {}", done.stderr);
        }
    }
    for command in ["renew", "release"] {
        let unsure = run(server.tenure([command, "b"]).env("TENURE_LEASE", lease.trim()));
        assert_eq!(unsure.code, 75, "{command}: {}", unsure.stderr);
        assert!(unsure.stderr.contains("b is not held with this lease"), "{}", unsure.stderr);
    }
    let nameless = run(server.tenure(["renew"]).env("TENURE_LEASE", lease.trim()));
    assert!(nameless.stderr.starts_with("tenure: the lock is no longer"), "{}", nameless.stderr);
}

#[test]
fn hand_over_without_a_name_is_rejected() {
    let server = Server::start();
    let done = run(&mut server.tenure(["hand-over"]));
    assert_eq!(done.code, 64, "{}", done.stderr);
    assert!(done.stderr.contains("TENURE_LOCK"), "{}", done.stderr);
}

#[test]
fn plain_lock_cannot_be_resized() {
    let server = Server::start();
    server.stdout_of(&["acquire", "a"]);
    let done = run(&mut server.tenure(["resize", "a", "3"]));
    assert_eq!(done.code, 64, "{}", done.stderr);
    assert!(done.stderr.contains("a is in use as a plain lock"), "{}", done.stderr);
}

#[test]
fn rejected_field_is_named_once() {
    let server = Server::start();
    let done = run(&mut server.tenure(["acquire", "a", "--ttl", "400d"]));
    assert_eq!(done.code, 64, "{}", done.stderr);
    assert_eq!(done.stderr.matches("ttl").count(), 1, "{}", done.stderr);
    assert!(done.stderr.contains("--ttl"), "{}", done.stderr);
}

#[test]
fn hand_over_replaces_the_lease_and_raises_the_token() {
    let server = Server::start();
    let (code, lines, stderr) = script(
        &server,
        r#"eval "$(tenure acquire deploy --export)"
        old=$TENURE_LEASE; token=$TENURE_TOKEN
        eval "$(tenure hand-over deploy --export)"
        test "$TENURE_TOKEN" -gt "$token" && test "$TENURE_LEASE" != "$old" && echo "new lease, higher token"
        TENURE_LEASE=$old tenure release; echo "old lease: $?"
        tenure -q check deploy "$token" || echo "old token: stale"
        tenure -q release && echo released"#,
    );
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(
        lines,
        ["new lease, higher token", "old lease: 75", "old token: stale", "released"],
        "{stderr}"
    );
}

#[test]
fn json_output_has_the_api_fields() {
    let server = Server::start();
    let granted = server.json(&["acquire", "a/b", "--note", "a note"]);
    assert_eq!(granted["acquired"], true);
    let token = granted["token"].to_string();
    assert_eq!(server.json(&["who", "a/b"])[0]["note"], "a note");
    assert_eq!(server.json(&["why", "a/b"])["state"], "held");
    assert_eq!(server.json(&["ls", "a/"])[0]["name"], "a/b");
    assert_eq!(server.json(&["ls", "--sort", "waiters", "--held"])[0]["name"], "a/b");
    assert_eq!(server.json(&["ls", "--waited"]), serde_json::json!([]));
    assert_eq!(server.json(&["check", "a/b", &token])["current"], true);
    let status = server.json(&["status"]);
    assert_eq!((&status["ready"], &status["stats"]["locks"]["held"]), (&true.into(), &1.into()));
    assert!(server.json(&["sessions", "ls"]).is_array());
    assert!(server.json(&["keys", "ls"]).is_array());
    assert!(server.json(&["cluster", "status"])["members"].is_array());
    assert_eq!(server.json(&["health"])["ready"], true);
}

#[test]
fn piped_output_has_no_colour() {
    let server = Server::start();
    server.stdout_of(&["acquire", "a"]);
    for line in [&["why", "a"][..], &["who", "a"], &["ls"], &["status"]] {
        let printed = server.stdout_of(line);
        assert!(!printed.contains('\u{1b}'), "{line:?}: {printed}");
        assert!(!printed.lines().any(|line| line.ends_with(' ')), "{line:?}: {printed}");
    }
}

#[test]
fn watch_prints_changes_in_order() {
    let server = Server::start();
    let mut watch = crate::server::Process::start(
        &mut server.tenure(["--json", "watch", "a/", "--after", "0"]),
    );
    server.stdout_of(&["acquire", "b/1"]);
    server.stdout_of(&["lock", "a/1", "--", "true"]);
    let actions: Vec<String> = (0..2)
        .map(|_| {
            let change: serde_json::Value = serde_json::from_str(&watch.line()).unwrap();
            assert_eq!(change["name"], "a/1");
            change["action"].as_str().unwrap().to_owned()
        })
        .collect();
    assert_eq!(actions, ["granted", "released"]);
}

#[test]
fn release_with_the_lease_of_another_lock_is_rejected() {
    let server = Server::start();
    let (code, lines, stderr) = script(
        &server,
        r#"eval "$(tenure acquire deploy --export)"
        tenure release backup; echo $?
        unset TENURE_TOKENS  # as where the lease alone was passed on
        tenure release backup; echo $?
        tenure renew backup; echo $?
        tenure -q who deploy && echo "still held""#,
    );
    assert_eq!((code, lines.join(" ").as_str()), (0, "64 75 75 still held"));
    assert!(stderr.contains("TENURE_LEASE is the lease of deploy"), "{stderr}");
}

#[test]
fn data_directory_works_without_a_server() {
    let server = Server::start();
    let url = format!("file:{}", server.file("own").display());
    let done = run(&mut server.tenure([
        "--url",
        &url,
        "lock",
        "a",
        "--",
        "sh",
        "-c",
        "echo $TENURE_TOKEN",
    ]));
    assert_eq!(done.code, 0, "{}", done.stderr);
    let again = run(&mut server.tenure([
        "--url",
        &url,
        "lock",
        "a",
        "--",
        "sh",
        "-c",
        "echo $TENURE_TOKEN",
    ]));
    assert_eq!(again.code, 0, "{}", again.stderr);
    let [first, second] = [done, again].map(|it| it.stdout.trim().parse::<u64>().unwrap());
    assert!(second > first);
}

#[test]
fn any_text_is_accepted_as_a_note() {
    let server = Server::start();
    let note = format!("Fix\tthe build\n\nbecause \u{200e}it broke\r\n{}\n", "é".repeat(1000));
    let mut holder = server.tenure(["acquire", "a"]);
    assert_eq!(run(holder.env("TENURE_NOTE", &note)).code, 0);
    let kept = server.json(&["who", "a"])[0]["note"].as_str().unwrap().to_owned();
    assert!(kept.starts_with("Fix the build because it broke éé"), "{kept}");
    assert!((1023..=1024).contains(&kept.len()), "{}", kept.len());
    let value = run(&mut server.tenure(["elect", "b", "--value", "two\nlines", "--", "true"]));
    assert_eq!(value.code, 64, "others rely on what it says: {}", value.stderr);
}

#[test]
fn acquire_names_the_calling_shell_as_the_holder() {
    let server = Server::start();
    for shell in ["sh", "bash"] {
        let script = format!(
            "eval \"$(tenure acquire {shell} --export)\"; lease=$(tenure acquire {shell}2; true); echo $$"
        );
        let done = run(server.program(shell).args(["-c", &script]));
        let holder = format!(":{} {shell}", done.stdout.trim());
        for name in [shell.to_owned(), format!("{shell}2")] {
            let note = server.json(&["who", &name])[0]["note"].as_str().unwrap().to_owned();
            assert!(
                note.starts_with("ann@") && note.ends_with(&holder),
                "{name}: {note}, {holder}"
            );
        }
    }
}

#[test]
fn user_name_is_found_without_variables() {
    let server = Server::start();
    let user = run(server.program("id").arg("-un")).stdout;
    let mut holder = server.tenure(["acquire", "a"]);
    run(holder.env_remove("USER").env_remove("LOGNAME"));
    let note = server.json(&["who", "a"])[0]["note"].as_str().unwrap().to_owned();
    assert!(note.starts_with(&format!("{}@", user.trim())), "{note}");
}

#[test]
fn lock_name_may_look_like_a_flag() {
    let server = Server::start();
    let print = "echo $TENURE_TOKENS";
    for (line, tokens) in [
        (&["lock", "--name", "--no-kill", "--", "sh", "-c", print][..], "{\"--no-kill\":"),
        (&["lock", "a", "--name=-n", "--", "sh", "-c", print], "{\"-n\":"),
        (&["once", "--name", "-x", "--every", "1h", "--", "sh", "-c", print], "{\"-x\":"),
        (&["elect", "--name", "-l", "--value", "v", "--", "sh", "-c", print], "{\"-l\":"),
    ] {
        let stdout = server.stdout_of(line);
        assert!(stdout.starts_with(tokens), "{line:?}: {stdout}");
    }
    server.stdout_of(&["acquire", "--name", "-q"]);
    assert_eq!(run(&mut server.tenure(["-q", "who", "--", "-q"])).code, 0);
}

#[test]
fn following_commands_end_when_the_pipe_is_closed() {
    let server = Server::start();
    let commands = [
        "watch",
        "changes",
        "changes --consumer c",
        "subscribe t",
        "elect -l boss",
        "table watch t",
    ];
    for command in commands {
        let script = format!("timeout 20 tenure {command} | true; echo ${{PIPESTATUS[0]}}");
        let done = run(server.program("bash").args(["-c", &script]));
        assert_eq!((done.stdout.as_str(), done.stderr.as_str()), ("141\n", ""), "{command}");
    }
}

/// What bash offers for the last word of a line after Tab.
fn completed(server: &Server, line: &str) -> String {
    let press_tab = r#"source <(tenure completions bash)
        COMP_LINE=$1 COMP_POINT=${#1}; read -ra COMP_WORDS <<< "$1"
        [[ $1 != *' ' ]] || COMP_WORDS+=('')
        COMP_CWORD=$(( ${#COMP_WORDS[@]} - 1 ))
        _tenure_locks tenure "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD-1]}"
        echo "${COMPREPLY[*]}""#;
    let done = run(server.program("bash").args(["-c", press_tab, "bash", line]));
    assert_eq!((done.code, done.stderr.as_str()), (0, ""), "{line}");
    done.stdout.trim_end().to_owned()
}

#[test]
fn bash_completes_names_of_locks() {
    let server = Server::start();
    for name in ["deploy/eu", "deploy/us", "backup", "deploy; true"] {
        server.stdout_of(&["acquire", name]);
    }
    for (line, offered) in [
        ("tenure who dep", "deploy/eu deploy/us"),
        ("tenure --json why ", "backup deploy/eu deploy/us"),
        ("tenure lock -n backup deploy/e", "deploy/eu"),
        ("tenure lock --name b", "backup"),
        ("tenure lock backup -- dep", ""),
        ("tenure lock -w dep", ""),
        ("tenure keys rm dep", ""),
        ("tenure who --js", "--json"),
    ] {
        // The completion gives up after half a second, which a busy machine can take.
        eventually(&format!("{line} offers `{offered}`"), || completed(&server, line) == offered);
    }
    // A frozen server never responds, so only the time limit of the completion ends it.
    server.signal(rustix::process::Signal::STOP);
    assert_eq!(completed(&server, "tenure who dep"), "");
}
