//! `tenure login` and `tenure self-sign`. The test of the tutorial uses them together.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use tempfile::{TempDir, tempdir};
use tenure_test_databases::free_port;

use crate::server::{Server, TENURE, clean, eventually, run, run_with_input};

fn tenure(home: &TempDir, arguments: &str) -> Command {
    let mut command = clean(TENURE, home.path());
    command.env("XDG_CONFIG_HOME", home.path()).args(arguments.split(' '));
    command
}

fn invite(server: &Server) -> String {
    server.stdout_of(&["keys", "add", "web", "--role", "lock", "--invite"])
}

fn mode(home: &TempDir, file: &str) -> u32 {
    fs::metadata(home.path().join(file)).unwrap().permissions().mode() & 0o777
}

#[test]
fn invitation_works_as_an_editor_has_saved_it() {
    let (server, home) = (Server::start(), tempdir().unwrap());
    let invitation = invite(&server);
    let saved = format!("\u{feff}\r\n{}\r\n{}", &invitation[..20], &invitation[20..]);
    let done = run_with_input(&mut tenure(&home, "login -"), &saved);
    assert!(done.stdout.contains("accepts the key web"), "{}", done.stderr);
    assert_eq!(mode(&home, "tenure/login.key"), 0o600);
    run(&mut tenure(&home, "acquire deploy"));
    assert_eq!(server.json(&["who", "deploy"])[0]["key"], "web");
}

#[test]
fn variables_of_env_replace_the_settings_of_a_login() {
    let (server, home) = (Server::start(), TempDir::with_prefix("ann's home").unwrap());
    assert_eq!(run_with_input(&mut tenure(&home, "login -"), &invite(&server)).code, 0);
    let exports = run(&mut tenure(&home, "env")).stdout;
    assert!(!exports.contains("TENURE_API_KEY="), "the secret is printed");
    fs::remove_file(home.path().join("tenure/client.toml")).unwrap();
    let script = format!("{exports}\n\"$0\" acquire deploy");
    assert_eq!(run(clean("sh", home.path()).args(["-c", &script, TENURE])).code, 0);
    assert_eq!(server.json(&["who", "deploy"])[0]["key"], "web");
}

#[test]
fn invitation_works_as_a_mail_or_a_chat_has_wrapped_it() {
    let server = Server::start_with_certificate("127.0.0.1");
    let script = "cat server.crt server.crt server.crt > three.crt; tenure keys add web --role lock --invite --ca three.crt > invitation";
    assert_eq!(run(server.program("sh").args(["-c", script])).code, 0);
    let log_in = |filter: &str| {
        let script = format!("cat invitation | {filter} | XDG_CONFIG_HOME=$PWD tenure login -");
        run(server.program("sh").args(["-c", &script]))
    };
    for filter in [
        "fold -w 76 | sed 's/^/  /'",
        "fold -w 7 | tr '\\n' ' '",
        "fmt -w 76",
        "(echo \"$(cat)\")",
        "cut -c -998",
        "(echo 'For the back-end {web}: ```'; cat; echo '``` Bye') | sed 's/^/> /'",
        "iconv -t UTF-16",
    ] {
        let done = log_in(filter);
        assert!(done.stdout.contains("accepts the key web"), "{filter}: {}", done.stderr);
    }
    let done = log_in("sed 's/invitation-./invitation-/'");
    assert!(done.code == 64 && done.stderr.contains("invitation is damaged"), "{}", done.stderr);
}

#[test]
fn replaced_key_asks_for_a_new_invitation() {
    let (server, home) = (Server::start(), tempdir().unwrap());
    let invitation = invite(&server);
    assert_eq!(run_with_input(&mut tenure(&home, "login -"), &invitation).code, 0);
    server.stdout_of(&["keys", "rotate", "web", "--overlap", "0"]);
    eventually("the key is refused", || run(&mut tenure(&home, "ls")).code == 77);
    for arguments in ["ls", "login", "login -"] {
        let done = run_with_input(&mut tenure(&home, arguments), &invitation);
        assert_eq!(done.code, 77, "{arguments}: {}", done.stderr);
        assert!(done.stderr.contains("keys rotate NAME --invite"), "{arguments}: {}", done.stderr);
        assert!(!done.stderr.contains(".tenure-"), "a temporary file: {}", done.stderr);
    }
}

#[test]
fn dead_server_does_not_hide_that_another_rejects_the_key() {
    let (server, home) = (Server::start(), tempdir().unwrap());
    let (live, dead) = (&server.url, format!("http://127.0.0.1:{}", free_port()));
    for url in [format!("{dead},{live}"), format!("{live},{dead}")] {
        let mut ls = tenure(&home, &format!("ls --connect-timeout 3s --url {url}"));
        let done = run(ls.env("TENURE_API_KEY", "a-key-that-nobody-knows"));
        assert!(done.code == 69 && done.stderr.contains("rejects the API key"), "{}", done.stderr);
    }
}

#[test]
fn unreachable_address_of_an_invitation_asks_for_another() {
    let (mut server, home) = (Server::start(), tempdir().unwrap());
    let invitation = invite(&server);
    server.kill();
    let done = run_with_input(&mut tenure(&home, "login - --connect-timeout 100ms"), &invitation);
    assert!(done.code == 69 && done.stderr.contains("tenure login - --url"), "{}", done.stderr);
}

#[test]
fn settings_change_only_with_the_flag_and_a_valid_key() {
    let (server, home) = (Server::start(), tempdir().unwrap());
    let (invitation, directory) = (
        server.stdout_of(&["keys", "add", "web", "--role", "lock", "--invite", "--json"]),
        home.path().join("tenure"),
    );
    let (file, before) = (directory.join("client.toml"), "api_key = 'old'\nconnect_timeout = 77\n");
    fs::create_dir(&directory).unwrap();
    fs::write(&file, before).unwrap();
    for (arguments, input, code) in [
        ("login -", invitation.as_str(), 64),
        ("login - --overwrite", &invitation[..30], 64),
        ("login - --overwrite", &invitation.replace("tenure-", "wrong-"), 77),
    ] {
        assert_eq!(run_with_input(&mut tenure(&home, arguments), input).code, code, "{input}");
        assert_eq!(fs::read_to_string(&file).unwrap(), before);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
    assert_eq!(run_with_input(&mut tenure(&home, "login - --overwrite"), &invitation).code, 0);
    fs::remove_file(directory.join("login.key")).unwrap();
    assert_eq!(run_with_input(&mut tenure(&home, "login -"), &invitation).code, 0);
    assert!(fs::read_to_string(&file).unwrap().contains("connect_timeout = 77"));
    assert_eq!(run(&mut tenure(&home, "acquire deploy")).code, 0);
}

#[test]
fn private_key_is_in_no_invitation() {
    let server = Server::start();
    let script = "tenure self-sign a && cat server.crt server.key > both && tenure keys add web --role lock --invite --ca both";
    let done = run(server.program("sh").args(["-c", script]));
    assert!(done.code == 64 && done.stderr.contains("private key"), "{}", done.stderr);
    assert_eq!(server.stdout_of(&["keys", "ls"]), "");
}

#[test]
fn certificate_needs_a_host_and_replaces_no_file() {
    let home = tempdir().unwrap();
    let sign = |hosts| run(&mut tenure(&home, &format!("self-sign {hosts}"))).code;
    assert_eq!(["https://a", "a:7420", "0.0.0.0", "a..b"].map(sign), [64; 4]);
    assert_eq!(["A.example.org.,[fd00::1]", "b", "b --overwrite"].map(sign), [0, 64, 0]);
    assert_eq!([mode(&home, "server.key"), mode(&home, "server.crt")], [0o600, 0o644]);
}

#[test]
fn secrets_of_a_login_do_not_go_to_another_server() {
    let (own, other, home) = (Server::start(), Server::start(), tempdir().unwrap());
    assert_eq!(run_with_input(&mut tenure(&home, "login -"), &invite(&own)).code, 0);
    let file = home.path().join("tenure/client.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "headers.X-Token = 'hush'\n").unwrap();
    let done = run(&mut tenure(&home, &format!("ls --url {}", other.url)));
    assert!(done.code == 77 && done.stderr.contains("no API key"), "{}", done.stderr);
    for (server, has_headers) in [(&own, true), (&other, false)] {
        let invitation = server.stdout_of(&["keys", "add", "db", "--role", "lock", "--invite"]);
        assert_eq!(run_with_input(&mut tenure(&home, "login - --overwrite"), &invitation).code, 0);
        assert_eq!(fs::read_to_string(&file).unwrap().contains("hush"), has_headers);
    }
}

#[test]
fn variables_of_one_login_do_not_get_the_key_of_the_next() {
    let (servers, home) = ([Server::start(), Server::start()], tempdir().unwrap());
    let exports = servers.each_ref().map(|server| {
        let invitation = invite(server);
        for arguments in ["login - --overwrite", "login -"] {
            assert_eq!(run_with_input(&mut tenure(&home, arguments), &invitation).code, 0);
        }
        run(&mut tenure(&home, "env")).stdout
    });
    for exports in exports {
        let done =
            run(clean("sh", home.path()).args(["-c", &format!("{exports}\"$0\" ls"), TENURE]));
        assert_eq!(done.code, 0, "{exports}{}", done.stderr);
    }
}

#[test]
fn plain_http_to_another_machine_is_refused_with_an_authority() {
    let home = tempdir().unwrap();
    // It sends no request.
    let done = run(tenure(&home, "env --url http://locks.invalid").env("TENURE_CA", "ca.crt"));
    assert!(done.code == 64 && done.stderr.contains("use https://"), "{}", done.stderr);
}
