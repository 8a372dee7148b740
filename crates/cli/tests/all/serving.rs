//! Starting, configuring and stopping a server.

use std::net::TcpListener;
use std::process::Command;

use rustix::process::Signal;

use crate::server::{Process, Server, TENURE, clean, run};

/// Starts a server on a terminal, in a directory of its own.
fn on_terminal(home: &std::path::Path, line: &str) -> Process {
    let mut command = clean("script", home);
    command.args(["--quiet", "--return", "--command", line, "/dev/null"]);
    command.env("SHELL", "/bin/sh").env("TERM", "xterm").env("TENURE_CONFIG", "/dev/null");
    Process::start(&mut command)
}

/// The lines that a server prints at its start, up to the last one.
fn greeting(server: &mut Process) -> Vec<String> {
    let mut lines = Vec::new();
    while !lines.last().is_some_and(|line: &String| line.contains("tenure lock demo")) {
        lines.push(server.line());
    }
    lines
}

/// Runs the last two of these lines in another directory, as they are printed.
fn try_it(lines: &[String]) -> crate::server::Done {
    let elsewhere = tempfile::tempdir().unwrap();
    let bin = std::path::Path::new(TENURE).parent().unwrap().display().to_string();
    let path = format!("{bin}:{}", std::env::var("PATH").unwrap());
    let script = lines[lines.len() - 2..].join("\n");
    run(clean("sh", elsewhere.path()).env("PATH", path).args(["-c", &script]))
}

/// Ends a server with Ctrl-C. It does not end when its terminal closes, because SIGHUP reloads its files.
fn stop(mut server: Process) {
    server.write("\u{3}");
    assert_eq!(server.end().code, 0);
}

#[test]
fn suggested_command_works_in_any_directory() {
    let home = tempfile::tempdir().unwrap();
    let line = format!("exec {TENURE} serve --listen 127.0.0.1:0 --data 'my data'");
    let mut server = on_terminal(home.path(), &line);
    let lines = greeting(&mut server);
    assert!(lines[0].contains(" serving at http://"), "no log lines come first: {lines:?}");
    let tried = try_it(&lines);
    assert_eq!(tried.code, 0, "{lines:?}: {}", tried.stderr);
    assert!(tried.stdout.contains("only one of us at a time"), "{}", tried.stdout);
    stop(server);
}

#[test]
fn first_key_is_printed_only_on_a_terminal() {
    let home = tempfile::tempdir().unwrap();
    for (data, pipe, is_printed) in [("shown", "", true), ("hidden", "| cat", false)] {
        let line = format!("exec {TENURE} serve --listen 127.0.0.1:0 --data {data} {pipe}");
        let mut server = on_terminal(home.path(), &line);
        let lines = greeting(&mut server).concat();
        let key = std::fs::read_to_string(home.path().join(data).join("api-key")).unwrap();
        assert_eq!(lines.contains(key.trim()), is_printed, "{lines}");
        assert!(lines.contains(&format!("{data}/api-key")), "{lines}");
        server.write("\u{3}");
        server.end();
    }
}

#[test]
fn suggested_command_works_with_tls() {
    let home = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(home.path().join("server.crt"), made.cert.pem()).unwrap();
    std::fs::write(home.path().join("server.key"), made.signing_key.serialize_pem()).unwrap();
    std::fs::write(home.path().join("key"), "a-key-of-this-test-and-no-other\n").unwrap();
    let files = "--tls-cert server.crt --tls-key server.key --api-key-file key";
    let line = format!("exec {TENURE} serve --listen 127.0.0.1:0 {files}");
    let mut server = on_terminal(home.path(), &line);
    let lines = greeting(&mut server);
    let tried = try_it(&lines);
    assert_eq!(tried.code, 0, "{lines:?}: {}", tried.stderr);
    stop(server);
}

#[test]
fn second_ctrl_c_ends_a_draining_server() {
    let home = tempfile::tempdir().unwrap();
    let line = format!("exec {TENURE} serve --listen 127.0.0.1:0 --drain 5m");
    let mut server = on_terminal(home.path(), &line);
    let lines = greeting(&mut server);
    let script = format!("{}\ntenure acquire deploy --ttl 10m", lines[lines.len() - 2]);
    let tried = try_it(&[String::new(), script]);
    assert_eq!(tried.code, 0, "{}", tried.stderr);
    server.write("\u{3}");
    while !server.line().contains("1 holder may renew for 300s more; Ctrl-C again ends now") {}
    server.write("\u{3}");
    assert_eq!(server.end().code, 0);
}

#[test]
fn only_a_new_data_directory_is_ignored_by_git() {
    let home = tempfile::tempdir().unwrap();
    for (flags, directory, expected) in [
        ("", ".local/state/tenure", Some("*\n")),
        ("--durability memory --data a/b", "a/b", Some("*\n")),
        ("--data .", ".", None),
    ] {
        let line = format!("exec {TENURE} serve --listen 127.0.0.1:0 {flags}");
        let mut server = on_terminal(home.path(), &line);
        greeting(&mut server);
        stop(server);
        let file = home.path().join(directory).join(".gitignore");
        assert_eq!(std::fs::read_to_string(file).ok().as_deref(), expected, "{flags}");
    }
}

#[test]
fn restart_of_a_single_server_keeps_locks() {
    let mut server = Server::start();
    let held = server.json(&["acquire", "deploy", "--ttl", "10m"]);
    server.signal(Signal::TERM);
    assert_eq!(server.wait(), Some(0));
    server.start_again();
    assert_eq!(server.json(&["who", "deploy"])[0]["token"], held["token"]);
}

#[test]
fn address_in_use_suggests_a_free_one() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let home = tempfile::tempdir().unwrap();
    let serve = |listen: &str| {
        let mut command = clean(TENURE, home.path());
        command.args(["serve", "--listen", listen]).env("TENURE_CONFIG", "/dev/null");
        command
    };
    let refused = run(&mut serve(&address));
    assert_eq!(refused.code, 71, "{}", refused.stderr);
    let (before, free) = refused.stderr.split_once("--listen ").expect("it names another one");
    assert!(before.contains(&format!("cannot listen on {address}: another program")), "{before}");
    let free = free.split(' ').next().unwrap();
    assert!(free.starts_with("127.0.0.1:") && free != address, "{free}");
}

#[test]
fn address_that_is_given_twice_is_not_blamed_on_another_program() {
    let home = tempfile::tempdir().unwrap();
    let address = tenure_test_databases::free_address().to_string();
    let mut serve = clean(TENURE, home.path());
    serve.args(["serve", "--listen", &address, "--admin-listen", &address]);
    let refused = run(serve.env("TENURE_CONFIG", "/dev/null"));
    assert!(
        refused.code == 71 && refused.stderr.contains("this server listens"),
        "{}",
        refused.stderr
    );
}

#[test]
fn serve_check_prints_a_valid_configuration() {
    let home = tempfile::tempdir().unwrap();
    let check = |more: &[&str]| {
        let mut command: Command = clean(TENURE, home.path());
        command.args(["serve", "--check"]).args(more);
        let done = run(&mut command);
        assert_eq!(done.code, 0, "{}", done.stderr);
        done.stdout
    };
    let settings = "[server]\nhold = \"90s\"\ndrain = 0.5\n[log]\nslow = \"2m\"\n[limits]\nwaiters = 7\n\
        [zmq]\nbind = \"tcp://localhost:8866\"\ntables = [\"lport\"]\n";
    std::fs::write(home.path().join("first.toml"), settings).unwrap();
    let first = check(&["--config", "first.toml"]);
    assert!(first.contains("= \"90s\"") && first.contains("= \"500ms\""), "{first}");
    assert!(first.contains("= \"tcp://127.0.0.1:8866\""), "{first}");
    std::fs::write(home.path().join("again.toml"), &first).unwrap();
    let again = check(&["--config", "again.toml"]);
    assert_eq!(again, first.replace("first.toml", "again.toml"));
}

#[test]
fn one_ready_server_is_enough_if_another_is_down() {
    let server = Server::start();
    // This address leads to this machine, but is checked like that of another one.
    let url = format!("{},http://0.0.0.0:1", server.url);
    for command in ["health", "status"] {
        assert!(server.stdout_of(&[command, "--url", &url]).contains("ready"));
    }
}

#[test]
fn draining_server_is_alive_but_not_ready() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy", "--ttl", "10m"]);
    assert!(server.stdout_of(&["health", "--ready"]).contains("is ready"));
    server.stdout_of(&["drain", "--within", "60s"]);
    let ready = run(&mut server.tenure(["health"]));
    assert_eq!(ready.code, 1, "{}", ready.stderr);
    assert!(server.stdout_of(&["health", "--alive"]).contains("is alive"));
    let nobody = ["health", "--alive", "--url", "http://127.0.0.1:1"];
    assert_eq!(run(&mut server.tenure(nobody)).code, 1);
    // The container image has the program under this name, too.
    let curl = server.file("curl");
    std::os::unix::fs::symlink(TENURE, &curl).unwrap();
    let url = format!("{}/status", server.url);
    let asked = run(server.program(curl.to_str().unwrap()).args(["-k", &url]));
    assert_eq!(asked.code, 0, "{}", asked.stderr);
    let url = "http://127.0.0.1:1/status";
    assert_eq!(run(server.program(curl.to_str().unwrap()).arg(url)).code, 1);
}

/// A value of ASN.1 with its length before it.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![short],
        [0, long] => vec![0x81, long],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag][..], &length, &content].concat()
}

/// A certificate of version 1, which has no extensions. Its signature is not checked.
fn of_version_1(key: &rcgen::KeyPair) -> Vec<u8> {
    use rcgen::PublicKeyData;
    let ecdsa_with_sha256 = [0x06, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let algorithm = der(0x30, &[&ecdsa_with_sha256]);
    let common_name = der(0x30, &[&[0x06, 3, 0x55, 4, 3], &der(0x0c, &[b"localhost"])]);
    let name = der(0x30, &[&der(0x31, &[&common_name])]);
    let validity = der(0x30, &[&der(0x17, &[b"250101000000Z"]), &der(0x17, &[b"490101000000Z"])]);
    let public_key = key.subject_public_key_info();
    let parts = [&der(0x02, &[&[1]]), &algorithm, &name, &validity, &name, &public_key];
    let signed = der(0x30, &parts.map(Vec::as_slice));
    der(0x30, &[&signed, &algorithm, &der(0x03, &[&[0; 65]])])
}

#[test]
fn version_1_certificate_is_served_with_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(home.path().join("server.key"), key.serialize_pem()).unwrap();
    std::fs::write(home.path().join("certificate"), of_version_1(&key)).unwrap();
    let encoded = run(clean("base64", home.path()).arg("certificate")).stdout;
    let pem = format!("-----BEGIN CERTIFICATE-----\n{encoded}-----END CERTIFICATE-----\n");
    std::fs::write(home.path().join("server.crt"), pem).unwrap();
    let files = "--tls-cert server.crt --tls-key server.key";
    let line = format!("exec {TENURE} serve --listen 127.0.0.1:0 {files}");
    let mut server = on_terminal(home.path(), &line);
    let lines = greeting(&mut server);
    assert!(
        lines.iter().any(|line| line.starts_with("warning: the certificate in /")
            && line.contains("/server.crt is of version 1")),
        "{lines:?}"
    );
    let url = lines[0].split_once(" serving at ").unwrap().1;
    let health = run(clean(TENURE, home.path()).args(["health", "--url", url]));
    assert_eq!(health.code, 0, "{}", health.stderr);
    stop(server);
}
