//! Commands for operators.

use std::time::{Duration, SystemTime};

use crate::server::{Process, Server, eventually, run, run_with_input};
use crate::terminal::on_terminal;

/// What a successful shell line prints on a terminal, without colours.
fn shown(server: &Server, line: &str) -> String {
    let done = run(on_terminal(server, line).env("NO_COLOR", "1"));
    assert_eq!(done.code, 0, "{line}: {}", done.stdout);
    done.stdout
}

#[test]
fn break_needs_the_token_of_the_holder() {
    let server = Server::start();
    let token = server.json(&["acquire", "deploy"])["token"].as_u64().unwrap();
    let wrong = (token + 1).to_string();
    let refused =
        run(&mut server.tenure(["break", "deploy", "--token", &wrong, "--reason", "test"]));
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert_eq!(run(&mut server.tenure(["-q", "who", "deploy"])).code, 0);
    let broken =
        server.stdout_of(&["break", "deploy", "--token", &token.to_string(), "--reason", "test"]);
    assert!(broken.contains("broken"), "{broken}");
    assert_eq!(run(&mut server.tenure(["-q", "who", "deploy"])).code, 1);
    let again = run(&mut server.tenure(["break", "deploy", "--token", &wrong, "--reason", "test"]));
    let message =
        format!("tenure: deploy: token {wrong} does not hold the lock, so nothing was broken: ");
    assert!(again.code == 1 && again.stderr.starts_with(&message), "{}", again.stderr);
    let why = server.stdout_of(&["why", "deploy"]);
    assert!(why.contains("broken by ") && why.contains(": test"), "{why}");
}

#[test]
fn break_any_needs_no_token() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy", "-s"]);
    server.stdout_of(&["acquire", "deploy", "-s"]);
    let message = server.stdout_of(&["break", "deploy", "--any", "--reason", "test"]);
    assert_eq!(message.trim(), "deploy: 2 grants broken, the lock is not held now");
    assert_eq!(run(&mut server.tenure(["-q", "who", "deploy"])).code, 1);
}

#[test]
fn resize_grants_waiters_that_now_fit() {
    let server = Server::start();
    server.stdout_of(&["acquire", "pool", "--permits", "1", "--weight", "1"]);
    assert_eq!(
        run(&mut server.tenure(["resize", "pool", "2"])).code,
        64,
        "one permit is a plain lock"
    );
    server.stdout_of(&["acquire", "gang", "--permits", "2", "--weight", "2"]);
    let mut waiter = server.tenure(["lock", "--permits", "2", "gang", "--", "echo", "in"]);
    let mut waiter = Process::start(&mut waiter);
    server.await_waiters("gang", 1);
    let resized = server.stdout_of(&["resize", "gang", "3"]);
    assert!(resized.contains("1 waiter granted"), "{resized}");
    assert_eq!(waiter.line(), "in");
}

#[test]
fn session_can_be_shown_and_ended() {
    let server = Server::start();
    let script = "echo held; sleep 1000";
    let mut holder = server.tenure(["lock", "deploy", "--note", "ann", "--", "sh", "-c", script]);
    let mut holder = Process::start(&mut holder);
    assert_eq!(holder.line(), "held");
    let sessions = server.json(&["sessions", "ls"]);
    assert!(sessions[0]["note"].as_str().unwrap().ends_with(" sh"), "{sessions}");
    let id = sessions[0]["id"].as_str().unwrap().to_owned();
    let shown = server.stdout_of(&["sessions", "show", &id]);
    assert!(shown.contains("holds deploy token"), "{shown}");
    let ended = server.stdout_of(&["sessions", "end", &id, "--reason", "host died"]);
    assert!(ended.contains("1 lock released"), "{ended}");
    let done = holder.end();
    assert_eq!(done.code, 75, "{}", done.stderr);
    assert!(done.stderr.contains("lost (broken by api-key: \"host died\")"), "{}", done.stderr);
    let unknown = run(&mut server.tenure(["sessions", "show", "s-nobody"]));
    assert_ne!(unknown.code, 0);
}

#[test]
fn key_is_limited_to_its_roles_and_prefixes() {
    let server = Server::start();
    let key = server.stdout_of(&["-q", "keys", "add", "ci", "--role", "lock", "--prefix", "ci/"]);
    let file = server.file("ci-key");
    std::fs::write(&file, &key).unwrap();
    let with_key =
        |arguments: &[&str]| run(server.tenure(arguments).env("TENURE_API_KEY_FILE", &file));
    assert_eq!(with_key(&["lock", "ci/build", "--", "true"]).code, 0);
    let outside = with_key(&["lock", "deploy", "--", "true"]);
    assert_eq!(outside.code, 77, "{}", outside.stderr);
    let break_it = with_key(&["break", "ci/build", "--token", "1", "--reason", "test"]);
    assert_eq!(break_it.code, 77, "{}", break_it.stderr);
    let listed = server.stdout_of(&["keys", "ls"]);
    assert!(listed.contains("ci/"), "{listed}");
    assert!(!listed.contains(key.trim()), "a key is seen once");
    let rotated = server.stdout_of(&["-q", "keys", "rotate", "ci", "--overlap", "0"]);
    assert_ne!(rotated, key);
    server.stdout_of(&["keys", "rm", "ci"]);
    eventually("the key is refused", || with_key(&["lock", "ci/build", "--", "true"]).code == 77);
}

#[test]
fn rotation_is_offered_for_an_existing_key_and_names_its_overlap() {
    let server = Server::start();
    let keys = |arguments: &str| run(server.tenure(["keys"]).args(arguments.split(' ')));
    assert_eq!(keys("add ci --role lock").code, 0);
    let again = keys("add ci --role lock");
    assert!(again.code == 64 && again.stderr.contains("tenure keys rotate ci"), "{}", again.stderr);
    assert!(keys("rotate ci --invite").stderr.contains("the old secret stays valid for 1h"));
    assert!(!keys("rotate ci --overlap 0").stderr.contains("stays valid"));
}

#[test]
fn rotation_postpones_the_expiry_only_with_expires() {
    let server = Server::start();
    let keys = |arguments: &str| run(server.tenure(["keys"]).args(arguments.split(' ')));
    let seconds_left = || server.json(&["keys", "ls"])[0]["expires_in"].as_f64().unwrap();
    assert_eq!(keys("add ci --role lock --expires 30m").code, 0);
    assert!(keys("add ci --role lock").stderr.contains("--expires"));
    let plain = keys("rotate ci");
    assert!(plain.stderr.contains("the key still expires in"), "{}", plain.stderr);
    assert!(!plain.stderr.contains("valid for 1h"), "{}", plain.stderr);
    assert_eq!(plain.stdout.lines().count(), 1);
    for refused in ["0", "367d"] {
        let done = keys(&format!("rotate ci --expires {refused}"));
        assert!(done.code == 64 && done.stderr.contains("--expires"), "{}", done.stderr);
    }
    assert!(seconds_left() <= 1_800.0);
    assert_eq!(keys("rotate ci --expires 90d").code, 0);
    assert!(seconds_left() > 89.0 * 86_400.0);
}

#[test]
fn rotation_of_an_expired_key_names_the_expiry() {
    let server = Server::start();
    let keys = |arguments: &str| run(server.tenure(["keys"]).args(arguments.split(' ')));
    let team = keys("add team --role operator --prefix a/").stdout;
    assert_eq!(keys("add ci --role lock --prefix a/ --expires 100ms").code, 0);
    eventually("it has expired", || server.json(&["keys", "ls"])[0]["name"] == "team");
    let late = keys("rotate ci");
    assert!(late.code == 1 && late.stderr.contains("expired"), "{}", late.stderr);
    assert_eq!(keys("add other --role lock --prefix b/ --expires 1h").code, 0);
    for name in ["ci", "other"] {
        let mut rotate = server.tenure(["keys", "rotate", name, "--expires", "90d"]);
        let done = run(rotate.env("TENURE_API_KEY", team.trim()));
        assert!(done.code == 77 && done.stderr.contains("expired"), "{}", done.stderr);
    }
}

#[test]
fn empty_prefix_gets_a_warning_and_is_shown_as_all_names() {
    let server = Server::start();
    let add = ["-q", "keys", "add", "e", "--role", "lock", "--prefix", "a/", "--prefix", ""];
    let added = run(&mut server.tenure(add));
    assert!(added.code == 0 && added.stderr.contains("covers all names"), "{}", added.stderr);
    eventually("the server warns", || server.log().contains("the key e has an empty prefix"));
    let listed = server.stdout_of(&["keys", "ls"]);
    assert!(listed.contains("all") && !listed.contains("a/"), "{listed}");
    let status = run(server.tenure(["status"]).env("TENURE_API_KEY", added.stdout.trim()));
    assert!(status.stdout.contains("e (lock)\n"), "{}", status.stdout);
}

#[test]
fn keys_hash_prints_the_hash_for_the_configuration() {
    let server = Server::start();
    let done = run_with_input(&mut server.tenure(["keys", "hash"]), "a-key-of-sixteen\n");
    let sha256 = "9334280a032a1029ecb9756fec6a57db7ed8aac9449a826f1ed5fa3ba03aebb5";
    assert_eq!((done.code, done.stdout.trim()), (0, sha256));
    for weak in ["short\n", "fifteen-letters\n", "a key with several blanks\n"] {
        let done = run_with_input(&mut server.tenure(["keys", "hash"]), weak);
        assert_eq!((done.code, done.stdout.as_str()), (64, ""), "{weak}: {}", done.stderr);
    }
}

#[test]
fn why_shows_holders_queue_and_history() {
    let server = Server::start();
    server.stdout_of(&["lock", "deploy", "--note", "past run", "--", "true"]);
    let mut holder = server.tenure([
        "lock",
        "deploy",
        "--note",
        "ann@ci-3",
        "--",
        "sh",
        "-c",
        "echo held; read x",
    ]);
    let mut holder = Process::start(&mut holder);
    assert_eq!(holder.line(), "held");
    let waiter =
        Process::start(&mut server.tenure(["lock", "deploy", "--note", "bob", "--", "true"]));
    server.await_waiters("deploy", 1);
    let why = server.stdout_of(&["why", "deploy"]);
    for part in [
        "deploy (plain lock, latest token",
        "held by ann@ci-3 for",
        "1.  bob",
        "past run",
        "released",
    ] {
        assert!(why.contains(part), "{part}: {why}");
    }
    let list = server.stdout_of(&["ls", "--sort", "waiters"]);
    assert!(list.lines().nth(1).unwrap().starts_with("deploy  ann@ci-3"), "{list}");
    let status = server.stdout_of(&["status"]);
    assert!(status.contains("1 held, 1 waited for"), "{status}");
    assert!(status.contains("deploy (1)"), "{status}");
    holder.write("\n");
    assert_eq!(holder.end().code, 0);
    assert_eq!(waiter.end().code, 0);
}

#[test]
fn default_note_omits_the_arguments() {
    let server = Server::start();
    let mut holder = server.tenure(["lock", "x", "--", "sh", "-c", "echo held; read secret"]);
    let mut holder = Process::start(&mut holder);
    assert_eq!(holder.line(), "held");
    let note = server.json(&["who", "x"])[0]["note"].as_str().unwrap().to_owned();
    assert!(note.starts_with("ann@") && note.ends_with(" sh"), "{note}");
    assert!(!note.contains("secret"), "{note}");
}

#[test]
fn drained_server_exits() {
    let server = Server::start();
    server.stdout_of(&["drain", "--within", "1s"]);
    eventually("it is gone", || run(&mut server.tenure(["health"])).code == 1);
}

#[test]
fn serve_check_prints_settings_without_keys() {
    let server = Server::start();
    let secret = "a-very-secret-key-0123456789abcdef";
    let checked = run(server
        .tenure(["serve", "--check"])
        .env("TENURE_API_KEY", secret)
        .env_remove("TENURE_API_KEY_FILE"));
    assert_eq!(checked.code, 0, "{}", checked.stderr);
    assert!(checked.stdout.contains("7420"), "{}", checked.stdout);
    assert!(!checked.stdout.contains(secret));
    let wrong = run(server
        .tenure(["serve", "--check", "--listen", "0.0.0.0:1"])
        .env_remove("TENURE_API_KEY_FILE"));
    assert_eq!(wrong.code, 64, "{}", wrong.stderr);
}

#[test]
fn ls_hides_free_locks_on_a_terminal_only() {
    let server = Server::start();
    let note = "a holder with a very long story ".repeat(3);
    server.stdout_of(&["acquire", "deploy", "--note", &note]);
    server.stdout_of(&["lock", "past", "--", "true"]);
    server.stdout_of(&["once", "nightly", "--every", "1d", "--", "true"]);
    let list = shown(&server, "tenure ls");
    let lines: Vec<_> = list.lines().map(str::trim_end).collect();
    assert!(lines[0].starts_with("LOCK     STATE"), "{list}");
    assert!(lines[1].starts_with("deploy   held for ") && lines[1].ends_with('…'), "{list}");
    assert!(lines[2].starts_with("nightly  finished, due in 21h"), "{list}");
    assert_eq!(lines[3..], ["free locks are not shown (--all)"], "{list}");
    assert!(lines.iter().all(|line| line.chars().count() <= 80), "{list}");
    assert!(shown(&server, "tenure ls --all").contains("past     free"));
    let piped = server.stdout_of(&["ls"]);
    let names: Vec<_> = piped.lines().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(names, ["LOCK", "deploy", "nightly", "past"]);
    assert!(piped.contains(note.trim_end()), "{piped}");
}

#[test]
fn empty_list_prints_a_message_on_a_terminal_only() {
    let server = Server::start();
    for (line, message) in [
        ("ls", "no lock is held, waited for or unavailable"),
        ("ls --all", "there are no locks"),
        ("ls --waited", "no client is waiting"),
        ("sessions ls", "no session is open"),
        ("table ls", "there are no tables"),
        ("table rows t", "t: no such rows"),
    ] {
        assert_eq!(shown(&server, &format!("tenure {line}")).trim_end(), message);
        assert_eq!(server.stdout_of(&line.split(' ').collect::<Vec<_>>()), "", "{line}");
    }
}

#[test]
fn break_without_a_holder_needs_no_confirmation() {
    let server = Server::start();
    server.stdout_of(&["once", "nightly", "--every", "1d", "--", "true"]);
    let message = shown(&server, "tenure break nightly --any --reason 'run it again'");
    assert!(!message.contains("[y/N]"), "{message}");
    assert_eq!(
        server.stdout_of(&["once", "nightly", "--every", "1d", "--", "echo", "again"]),
        "again\n"
    );
}

#[test]
fn new_key_is_printed_with_an_export_line() {
    let server = Server::start();
    let message = shown(&server, "tenure keys add ci --role lock");
    let uses = message.lines().find_map(|line| line.trim_end().strip_prefix("to use it: "));
    let line = format!("{}; unset TENURE_API_KEY_FILE; tenure lock a -- echo in", uses.unwrap());
    assert_eq!(run(server.program("sh").args(["-c", &line])).stdout, "in\n");
    let list = shown(&server, "tenure keys ls");
    assert!(list.contains("api-key ") && list.contains("ci "), "{list}");
    assert!(!server.stdout_of(&["keys", "ls"]).contains("configuration"));
}

#[test]
fn keys_ls_shows_where_each_key_comes_from() {
    let server = Server::start();
    server.stdout_of(&["keys", "add", "ci", "--role", "lock"]);
    let hash = "9334280a032a1029ecb9756fec6a57db7ed8aac9449a826f1ed5fa3ba03aebb5";
    let keys = format!("[[keys]]\nname = \"ops\"\nsha256 = \"{hash}\"\nroles = [\"operator\"]\n");
    std::fs::write(server.file("tenure.toml"), keys).unwrap();
    let list = shown(&server, "TENURE_CONFIG=tenure.toml tenure keys ls");
    let source = |key: &str| {
        let line = list.lines().find(|line| line.starts_with(key)).unwrap_or_default();
        line.split("never").nth(1).unwrap_or_default().trim().to_owned()
    };
    assert!(source("api-key").starts_with("configuration "), "{list}");
    assert!(source("ops").starts_with("tenure.toml "), "{list}");
    assert!(source("ci").starts_with("created by api-key "), "{list}");
    assert!(list.lines().all(|line| line.trim_end().chars().count() <= 80), "{list}");
}

#[test]
fn watch_starts_with_current_holders_and_shows_the_time() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy", "--note", "ann@ci-3"]);
    let mut watch = on_terminal(&server, "tenure watch");
    let mut watch = Process::start(watch.env("NO_COLOR", "1"));
    let line = watch.line();
    assert!(line[8..].starts_with(" now           deploy held by ann@ci-3 for "), "{line}");
    server.stdout_of(&["acquire", "other"]);
    let line = watch.line();
    assert!(line[8..].starts_with(" granted       other token"), "{line}");
}

#[test]
fn recall_explains_the_next_steps() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy"]);
    let recall = "recall deploy --within 1m --reason test";
    let message = shown(&server, &format!("tenure {recall}"));
    assert!(
        message.contains("1 holder asked") && message.contains("tenure break deploy"),
        "{message}"
    );
    assert_eq!(
        server.stdout_of(&recall.split(' ').collect::<Vec<_>>()),
        "deploy: 1 holder asked\n"
    );
}

#[test]
fn unused_lock_cannot_be_resized() {
    let server = Server::start();
    let done = run(&mut server.tenure(["resize", "free", "3"]));
    assert_eq!(done.code, 64, "{}", done.stderr);
    assert!(done.stderr.starts_with("tenure: free is not in use: "), "{}", done.stderr);
}

#[test]
fn usage_errors_have_the_common_prefix() {
    let server = Server::start();
    let done = run(&mut server.tenure(["who", "a", "b"]));
    assert_eq!(done.code, 64);
    assert!(done.stderr.starts_with("tenure: unexpected argument 'b' found\n"), "{}", done.stderr);
}

#[test]
fn key_gets_no_secret_that_outlives_it() {
    let server = Server::start();
    server.stdout_of(&["keys", "add", "lasting", "--role", "lock"]);
    let guest =
        server.stdout_of(&["keys", "add", "guest", "--role", "operator", "--expires", "1h"]);
    let keys = |arguments: &str| {
        run(server.tenure(["keys"]).args(arguments.split(' ')).env("TENURE_API_KEY", guest.trim()))
    };
    for arguments in [
        "add a --role lock",
        "add a --role lock --expires 2h",
        "rotate lasting",
        "rotate guest --expires 2h",
    ] {
        let done = keys(arguments);
        assert!(
            done.code == 64 && done.stderr.contains("own key expires"),
            "{arguments}: {}",
            done.stderr
        );
    }
    for arguments in ["add a --role lock --expires 30m", "rotate a", "rotate guest"] {
        assert_eq!(keys(arguments).code, 0, "{arguments}");
    }
}

#[test]
fn key_and_old_secret_expire_across_an_outage_and_a_restore() {
    let mut server = Server::start_with_shared_key();
    let keys = |arguments: &str| {
        run(server.tenure(["keys"]).args(arguments.split(' '))).stdout.trim().to_owned()
    };
    let secrets = [
        keys("add short --role read --expires 1h"),
        keys("add long --role read --expires 3h"),
        keys("rotate long --overlap 1h"),
    ];
    server.stdout_of(&["cluster", "backup", "backup"]);
    server.stdout_of(&["cluster", "restore", "backup", "--data", "restored"]);
    server.set_date(SystemTime::now() + Duration::from_secs(2 * 3600));
    for data in ["data", "restored"] {
        server.process.set_flag("--data", data);
        server.kill_and_start_again();
        let status = |key| run(server.tenure(["ls"]).env("TENURE_API_KEY", key)).code;
        assert_eq!(secrets.each_ref().map(status), [77, 77, 0], "{data}");
    }
}
