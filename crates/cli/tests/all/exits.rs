//! Exit statuses, and the messages that explain them.

use rustix::process::Signal;

use crate::server::{Process, Server, TENURE, run, run_with_input};

#[test]
pub(crate) fn exit_status_is_that_of_the_command() {
    let server = Server::start();
    for (script, code) in [
        ("exit 0", 0),
        ("exit 7", 7),
        ("exit 255", 255),
        ("kill -TERM $$", 143),
        ("kill -KILL $$", 137),
    ] {
        let done = run(&mut server.tenure(["lock", "x", "--", "sh", "-c", script]));
        assert_eq!(done.code, code, "{script}: {}", done.stderr);
        assert_eq!(done.stderr, "", "{script}");
    }
}

#[test]
fn arguments_reach_the_command_unchanged() {
    let server = Server::start();
    let print = "printf '<%s>' \"$@\"; exit 7";
    let odd = ["a b", "", "*", "$HOME", "--flag", "-n", "'q\"", "--", "é"];
    let mut command = server.tenure(["lock", "x", "--", "sh", "-c", print, "sh"]);
    let done = run(command.args(odd));
    assert_eq!(done.code, 7);
    assert_eq!(done.stdout, odd.map(|word| format!("<{word}>")).concat());
}

#[test]
fn c_flag_runs_a_shell_line() {
    let server = Server::start();
    let done = run(server
        .tenure(["lock", "x", "-c", "echo $((40+2)) | cat; exit 3"])
        .env("SHELL", "/bin/sh"));
    assert_eq!((done.code, done.stdout.as_str()), (3, "42\n"));
}

#[test]
pub(crate) fn command_that_cannot_be_executed_exits_with_126_or_127() {
    let server = Server::start();
    let absent = run(&mut server.tenure(["lock", "x", "--", "/no/such/program"]));
    assert_eq!(absent.code, 127);
    assert!(absent.stderr.starts_with("tenure: cannot run /no/such/program"), "{}", absent.stderr);
    let line = run(&mut server.tenure(["lock", "x", "--", "echo hi"]));
    assert!(line.code == 127 && line.stderr.contains("`sh -c`"), "{}", line.stderr);
    std::fs::write(server.file("text"), "no program").unwrap();
    let text = server.file("text");
    let done = run(&mut server.tenure(["lock", "x", "--", text.to_str().unwrap()]));
    assert_eq!(done.code, 126);
}

#[test]
fn wrong_usage_exits_with_64_and_a_hint() {
    let server = Server::start();
    for (line, hint) in [
        (&["lock", "deploy"][..], "put it after --"),
        (&["lock", "--", "true"], "NAME"),
        (&["lock", "deploy", "./deploy.sh"], "put it after --"),
        (&["lock", "x", "-w", "soon", "--", "true"], "duration"),
        (&["lock", "x", "-s", "-x", "--", "true"], "cannot be used with"),
        (&["lock", "x", "--weight", "2", "--", "true"], "--permits"),
        (&["lock", "x", "--ttl", "1s", "--grace", "2s", "--", "true"], "--grace"),
        (&["lock", "x\u{1b}[2J", "--", "true"], "U+001B"),
        (&["check", "x", "--token", "2"], "found\nUsage: tenure check <NAME> <TOKEN>"),
        (&["nonsense"], "unrecognized subcommand"),
        (&["once", "x", "--", "true"], "--every"),
        (&["elect", "x", "--", "true"], "--value"),
        (&["break", "x", "--reason", "why"], "--token"),
        (&["break", "x", "--token", "1", "--reason", " "], "must not be empty"),
        (&["break", "x", "--token", "1", "--any", "--reason", "why"], "cannot be used with"),
        (&["renew"], "TENURE_LEASE"),
        (&["release", "--lease", "short"], "32 letters"),
        (&["lock", "x", "--on-recall", "NOISE", "--", "true"], "not a signal"),
        (
            &["serve", "--listen", "127.0.0.1:0", "--data", "new", "--api-key-file", "missing"],
            "/…: No such file or directory (os error 2) (check --api-key-file",
        ),
    ] {
        let done = run(&mut server.tenure(line));
        assert_eq!(done.code, 64, "{line:?}: {}", done.stderr);
        assert!(done.stderr.contains(hint), "{line:?}: {}", done.stderr);
        assert!(!done.stderr.contains('\u{1b}'), "{line:?}");
    }
}

#[test]
fn help_and_version_exit_with_0() {
    let server = Server::start();
    for line in [&["--help"][..], &["--version"], &["lock", "--help"], &["-h"], &["help", "once"]] {
        let done = run(&mut server.tenure(line));
        assert_eq!((done.code, done.stderr.as_str()), (0, ""), "{line:?}");
        assert!(!done.stdout.is_empty());
    }
}

#[test]
fn unreachable_server_exits_with_69() {
    let server = Server::start();
    let mut line = server.tenure([
        "--url",
        "http://127.0.0.1:1",
        "--connect-timeout",
        "0.2",
        "lock",
        "x",
        "--",
        "true",
    ]);
    let done = run(&mut line);
    assert_eq!(done.code, 69, "{}", done.stderr);
    assert!(done.stderr.contains("tenure health"), "{}", done.stderr);
}

#[test]
fn serve_names_the_problem_with_its_data() {
    let server = Server::start();
    let serve = |data: &str| {
        let mut line = server.tenure(["serve", "--listen", "127.0.0.1:0", "--data", data]);
        run(&mut line)
    };
    let in_use = serve("data");
    assert_eq!(in_use.code, 66, "{}", in_use.stderr);
    std::fs::create_dir(server.file("spoiled")).unwrap();
    std::fs::write(server.file("spoiled/log.id"), [7; 8192]).unwrap();
    let damaged = serve("spoiled");
    assert_eq!(damaged.code, 65, "{}", damaged.stderr);
    assert!(damaged.stderr.contains("spoiled/log.id"), "{}", damaged.stderr);
    std::fs::write(server.file("file"), "").unwrap();
    let unreachable = serve("file");
    assert_eq!(unreachable.code, 69, "{}", unreachable.stderr);
    for refused in [in_use, damaged, unreachable] {
        // The log on standard error is JSON.
        let message = refused.stderr.lines().filter(|line| !line.starts_with('{')).count();
        assert_eq!((refused.stdout.as_str(), message), ("", 1), "{}", refused.stderr);
    }
}

#[test]
fn missing_key_is_explained_with_variables_and_not_with_a_header() {
    let (server, elsewhere) = (Server::start(), tempfile::tempdir().unwrap());
    for line in [&["lock", "x", "--", "true"][..], &["ls"], &["status"], &["watch"], &["bench"]] {
        let mut command = server.tenure(line);
        let done = run(command.env_remove("TENURE_API_KEY_FILE").current_dir(elsewhere.path()));
        assert!(done.stderr.contains("no API key (set TENURE_API_KEY_FILE"), "{}", done.stderr);
        assert!(done.stderr.contains("TENURE_DATA"), "{}", done.stderr);
        assert!(!done.stderr.contains("Authorization"), "{}", done.stderr);
    }
}

#[test]
fn wrong_key_exits_with_77() {
    let server = Server::start();
    let mut line = server.tenure(["lock", "x", "--", "true"]);
    let done = run(line.env("TENURE_API_KEY", "wrong-key-0123456789abcdef0123456789"));
    assert_eq!(done.code, 77, "{}", done.stderr);
    assert!(done.stderr.contains("TENURE_API_KEY"), "{}", done.stderr);
}

#[test]
pub(crate) fn signals_are_forwarded_to_the_command() {
    let server = Server::start();
    let script = "trap 'echo got-1' USR1; trap 'echo got-2' USR2; trap 'echo hup' HUP; trap 'exit 9' INT; \
                  echo ready; while :; do sleep 0.02; done";
    let mut process = Process::start(&mut server.tenure(["lock", "x", "--", "sh", "-c", script]));
    assert_eq!(process.line(), "ready");
    for (signal, message) in
        [(Signal::USR1, "got-1"), (Signal::USR2, "got-2"), (Signal::HUP, "hup")]
    {
        process.signal(signal);
        assert_eq!(process.line(), message);
    }
    process.signal(Signal::INT);
    assert_eq!(process.end().code, 9);
}

#[test]
pub(crate) fn signals_are_not_sent_to_child_processes() {
    let server = Server::start();
    // The worker has the default action of both signals, which is to end.
    let script = "(until [ -e stop ]; do sleep 0.02; done; echo worked to the end) & \
                  trap 'echo reloaded' HUP; trap 'echo > stop' TERM; echo ready; \
                  until wait $!; do :; done; exit 4";
    let mut process = Process::start(&mut server.tenure(["lock", "x", "--", "sh", "-c", script]));
    assert_eq!(process.line(), "ready");
    process.signal(Signal::HUP);
    assert_eq!(process.line(), "reloaded");
    process.signal(Signal::TERM);
    assert_eq!(process.line(), "worked to the end");
    assert_eq!(process.end().code, 4);
}

#[test]
pub(crate) fn terminated_command_exits_with_143_and_releases_the_lock() {
    let server = Server::start();
    let mut process =
        Process::start(&mut server.tenure(["lock", "x", "--", "sh", "-c", "echo ready; sleep 60"]));
    assert_eq!(process.line(), "ready");
    process.signal(Signal::TERM);
    let done = process.end();
    assert_eq!((done.code, done.stderr.as_str()), (143, ""));
    assert_eq!(run(&mut server.tenure(["-q", "who", "x"])).code, 1, "x is free");
}

#[test]
fn health_exits_with_0_or_1() {
    let server = Server::start();
    assert_eq!(run(&mut server.tenure(["health"])).code, 0);
    let elsewhere = run(&mut server.tenure(["health", "--url", "http://127.0.0.1:1"]));
    assert_eq!(elsewhere.code, 1);
    assert!(elsewhere.stderr.contains("is not ready"), "{}", elsewhere.stderr);
}

#[test]
fn completions_exist_for_every_shell() {
    let server = Server::start();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = server.stdout_of(&["completions", shell]);
        assert!(script.contains("hand-over"), "{shell}");
        assert!(!script.contains("__sentinel"), "{shell}");
    }
    let script = server.stdout_of(&["completions", "bash"]);
    let parsed = run_with_input(server.program("bash").arg("-n"), &script);
    assert_eq!(parsed.code, 0, "{}", parsed.stderr);
}

#[test]
fn closed_pipe_is_not_an_error() {
    let server = Server::start();
    let script =
        "tenure completions bash | head -n 1 >/dev/null; tenure status | head -n 1 >/dev/null";
    let done = run(server.program("sh").args(["-c", script]));
    assert_eq!(done.stderr, "");
}

#[test]
fn program_named_server_runs_doubledutch() {
    let server = Server::start();
    std::os::unix::fs::symlink(TENURE, server.file("server")).unwrap();
    let as_server = run(server.program("./server").arg("nonsense"));
    assert_eq!(as_server.code, 64);
    assert!(as_server.stderr.contains("PORT"), "{}", as_server.stderr);
    let named = run(&mut server.tenure(["doubledutch", "8000", "x", "1"]));
    assert_eq!(named.code, 64);
    assert!(named.stderr.contains("n, p, t, h, a, c, k"), "{}", named.stderr);
}

#[test]
fn port_in_place_of_a_command_runs_doubledutch() {
    let server = Server::start();
    for line in ["8000 x 1", "--no-status-tokens 8000 x 1"] {
        let done = run(server.program(TENURE).args(line.split(' ')));
        assert_eq!(done.code, 64);
        assert!(done.stderr.contains("n, p, t, h, a, c, k"), "{}", done.stderr);
    }
}

#[test]
fn flag_of_serve_in_place_of_a_command_suggests_serve() {
    let server = Server::start();
    let done = run(&mut server.tenure(["--api-key=hidden"]));
    assert_eq!(done.code, 64);
    assert!(done.stderr.ends_with("first: serve --api-key\n"), "{}", done.stderr);
    assert!(!run(&mut server.tenure(["--nonsense"])).stderr.contains("first: serve"));
}

#[test]
fn man_pages_are_written_for_every_command() {
    let server = Server::start();
    server.stdout_of(&["man-pages", "man/man1"]);
    let page = |name| std::fs::read_to_string(server.file("man/man1").join(name)).unwrap();
    assert!(page("tenure.1").contains(r"tenure\-hand\-over"));
    assert!(page("tenure-table-put.1").contains(r"\-\-if\-revision"));
    assert!(!server.file("man/man1/tenure-help.1").exists());
    let into_a_file = run(&mut server.tenure(["man-pages", "man/man1/tenure.1"]));
    assert_eq!(into_a_file.code, 74);
    assert!(into_a_file.stderr.contains("man/man1/tenure.1"), "{}", into_a_file.stderr);
}

#[test]
fn empty_variable_counts_as_unset() {
    let server = Server::start();
    let names = [
        "WAIT",
        "TTL",
        "GRACE",
        "LOCK_DELAY",
        "ON_RECALL",
        "NOTE",
        "JSON",
        "QUIET",
        "VERBOSE",
        "LISTEN",
        "ADMIN_LISTEN",
        "EPOCH",
        "DURABILITY",
        "TLS_CERT",
        "TLS_KEY",
        "CLIENT_CA",
        "NODE_ID",
        "PEER_LISTEN",
        "PEERS",
        "PEER_SECRET_FILE",
        "CONFIG",
        "DRAIN",
        "INSECURE",
        "LOCK",
        "LEASE",
        "DATA",
        "CONNECT_TIMEOUT",
        "CA",
        "CERT",
        "KEY",
    ];
    let with_empty = |arguments: &[&str]| {
        let mut command = server.tenure(arguments);
        run(command.envs(names.map(|name| (format!("TENURE_{name}"), ""))))
    };
    for line in [
        &["lock", "x", "--", "true"][..],
        &["once", "y", "--every", "1h", "--", "true"],
        &["acquire", "z"],
        &["elect", "e", "--value", "v", "--", "true"],
        &["serve", "--check"],
    ] {
        let done = with_empty(line);
        assert_eq!(done.code, 0, "{line:?}: {}", done.stderr);
    }
    for (line, asks_for) in [
        (&["renew"][..], "TENURE_LEASE is not set"),
        (&["hand-over"], "set TENURE_LOCK"),
        (&["vet"], "STORE_URL"),
    ] {
        let done = with_empty(line);
        assert_eq!(done.code, 64, "{line:?}: {}", done.stderr);
        assert!(done.stderr.contains(asks_for), "{line:?}: {}", done.stderr);
    }
}

#[test]
fn invalid_value_of_a_variable_names_the_variable() {
    let server = Server::start();
    let lock = &["lock", "x", "--", "true"][..];
    for (line, name, value) in [
        (lock, "TENURE_WAIT", "soon"),
        (lock, "TENURE_ON_RECALL", "NOISE"),
        (&["serve", "--check"], "TENURE_EPOCH", "x"),
        (&["serve", "--check"], "TENURE_DRAIN", "soon"),
        (&["serve", "--check"], "TENURE_LISTEN", "nowhere"),
    ] {
        let done = run(server.tenure(line).env(name, value));
        assert_eq!(done.code, 64, "{name}: {}", done.stderr);
        assert!(done.stderr.contains(name) && done.stderr.contains(value), "{}", done.stderr);
        assert!(!done.stderr.contains("--wait"), "nobody gave it: {}", done.stderr);
    }
    let line = ["lock", "x", "-w", "soon", "--", "true"];
    let set_flag = run(server.tenure(line).env("TENURE_WAIT", "never"));
    assert!(set_flag.stderr.contains("'--wait <DUR>'"), "{}", set_flag.stderr);
}

#[test]
fn flag_overrides_a_conflicting_variable() {
    let server = Server::start();
    for (name, value, line) in [
        ("TENURE_WAIT", "30s", &["lock", "-n", "x", "--", "true"][..]),
        ("TENURE_VERBOSE", "1", &["-q", "lock", "x", "--", "true"]),
        ("TENURE_QUIET", "0", &["-v", "lock", "x", "--", "true"]),
        ("TENURE_JSON", "1", &["acquire", "y", "--export"]),
    ] {
        let done = run(server.tenure(line).env(name, value));
        assert_eq!(done.code, 0, "{name}: {}", done.stderr);
    }
    let mut both = server.tenure(["lock", "x", "--", "true"]);
    let both = run(both.env("TENURE_QUIET", "1").env("TENURE_VERBOSE", "1"));
    assert_eq!(both.code, 64);
    assert!(both.stderr.contains("'TENURE_QUIET' cannot be used with"), "{}", both.stderr);
}

#[test]
fn shell_line_runs_for_an_account_without_a_shell() {
    let server = Server::start();
    for shell in ["/usr/sbin/nologin", "/bin/false", "/no/such/shell", ""] {
        let done = run(server.tenure(["lock", "x", "-c", "echo ran"]).env("SHELL", shell));
        assert_eq!((done.code, done.stdout.as_str()), (0, "ran\n"), "{shell}: {}", done.stderr);
    }
}

#[test]
fn script_with_windows_line_ends_is_explained() {
    use std::os::unix::fs::PermissionsExt;
    let server = Server::start();
    let script = server.file("job.sh");
    std::fs::write(&script, "#!/bin/sh\r\necho ran\r\n").unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    let done = run(&mut server.tenure(["lock", "x", "--", "./job.sh"]));
    assert_eq!(done.code, 127);
    assert!(done.stderr.contains("Windows line endings"), "{}", done.stderr);
    let directory = run(&mut server.tenure(["lock", "x", "--", "/tmp"]));
    assert_eq!(
        (directory.code, directory.stderr.as_str()),
        (126, "tenure: cannot run /tmp: it is a directory\n")
    );
}

#[test]
fn version_command_prints_the_version() {
    let server = Server::start();
    let (short, commit) = (server.stdout_of(&["--version"]), env!("TENURE_BUILT_COMMIT"));
    assert!(
        server.stdout_of(&["version"]).starts_with(&format!("{} (commit {commit}, ", short.trim()))
    );
    assert!(server.json(&["version"])["version"].is_string());
}
