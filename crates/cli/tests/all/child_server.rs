//! A server that another program starts for itself, on a Unix socket, and that ends with that program.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::server::{Process, TENURE, clean, eventually, is_running, kill, run};

const KEY: &str = "a-key-for-one-program-only";
/// Far longer than any test, so that nothing ends by its TTL.
const TTL: &str = "1h";
/// Starts a server that ends when file descriptor 3 is closed everywhere, and prints its process ID.
const START: &str = "exec 3> >(exec \"$0\" \"$@\" >/dev/null); echo $!; ";
/// Waits without starting another program.
const WAIT: &str = "read -r";

/// A program with a server of its own.
struct Parent {
    process: Process,
    server: u32,
    home: TempDir,
}

/// The arguments for a server without output and without files in the working directory.
fn quiet_server(store: &str) -> Vec<&str> {
    let quiet = ["--config", "/dev/null", "--log-level", "warn", "--listen", "unix:locks.sock"];
    [&["serve", "--exit-with-stdin"], &quiet[..], &["--store", store]].concat()
}

impl Parent {
    fn start(script: &str, store: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut command = clean("bash", home.path());
        command.args(["-c", &format!("{START}{script}"), TENURE]).args(quiet_server(store));
        let mut process = Process::start(command.env("TENURE_API_KEY", KEY));
        let server = process.line().parse().unwrap();
        Parent { process, server, home }
    }

    fn socket(&self) -> PathBuf {
        self.home.path().join("locks.sock")
    }

    /// Opens a session and acquires a lock with it.
    fn hold(&self, name: &str) {
        let session = post(&self.socket(), "/v1/sessions", &json!({"ttl": TTL}));
        let acquire = json!({"session": session["session"]});
        let grant = post(&self.socket(), &format!("/v1/locks/{name}/acquire"), &acquire);
        assert_eq!(grant["acquired"], true, "{grant}");
    }
}

/// The JSON of a response. Retries until the server listens.
fn post(socket: &Path, path: &str, body: &Value) -> Value {
    let mut connected = None;
    eventually("the server listens", || {
        connected = UnixStream::connect(socket).ok();
        connected.is_some()
    });
    let (mut stream, body) = (connected.unwrap(), body.to_string());
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: Bearer {KEY}\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (_, json) = response.split_once("\r\n\r\n").unwrap();
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {response}"))
}

fn tenure(home: &Path, url: &str, arguments: &[&str]) -> Command {
    let mut command = clean(TENURE, home);
    command.env("TENURE_URL", url).args(arguments);
    command
}

#[test]
fn locks_of_a_killed_program_are_free_at_once() {
    let database = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", database.path().join("locks.db").display());
    let parent = Parent::start(WAIT, &url);
    parent.hold("deploy");
    // These clients use the database without this server.
    let hold = ["lock", "other", "--ttl", TTL, "--", "sh", "-c", "echo held; cat >/dev/null"];
    let mut other = Process::start(&mut tenure(database.path(), &url, &hold));
    assert_eq!(other.line(), "held");
    let waiter =
        Process::start(&mut tenure(database.path(), &url, &["lock", "deploy", "--", "true"]));
    let why = |name| run(&mut tenure(database.path(), &url, &["--json", "why", name])).stdout;
    eventually("it waits", || {
        serde_json::from_str::<Value>(&why("deploy")).unwrap()["queue_length"] == 1
    });
    parent.process.signal(Signal::KILL);
    let done = waiter.end();
    assert_eq!(done.code, 0, "{}", done.stderr);
    eventually("the server ends", || !is_running(parent.server));
    assert_eq!(std::fs::read_dir(parent.home.path()).unwrap().count(), 0, "no file is left");
    assert!(why("other").contains("\"holders\":[{"), "sessions of other clients go on");
    other.close_input();
    assert_eq!(other.end().code, 0);
}

#[test]
fn server_lives_as_long_as_a_fork_of_its_program() {
    let mut parent = Parent::start(&format!("sleep 600 & echo $!; {WAIT}"), "memory:");
    let fork = parent.process.line().parse().unwrap();
    parent.hold("first");
    parent.process.signal(Signal::KILL);
    eventually("the program ends", || parent.process.has_ended());
    parent.hold("second");
    assert!(is_running(parent.server));
    kill(fork, Signal::KILL);
    eventually("the server ends", || !is_running(parent.server));
    assert_eq!(std::fs::read_dir(parent.home.path()).unwrap().count(), 0, "no file is left");
}

#[test]
fn end_of_standard_input_stops_a_server_without_a_message() {
    let home = tempfile::tempdir().unwrap();
    let mut command = clean(TENURE, home.path());
    // A drain would outlast the time limit of the test.
    command.args(quiet_server("memory:")).args(["--drain", "1h"]);
    let mut server = Process::start(command.env("TENURE_API_KEY", KEY));
    assert!(server.line().ends_with(" serving at unix:locks.sock"));
    server.write("discarded\n");
    let held = post(&home.path().join("locks.sock"), "/v1/locks/a/acquire", &json!({"ttl": TTL}));
    assert_eq!(held["acquired"], true, "{held}");
    server.close_input();
    let done = server.end();
    assert_eq!((done.code, done.stderr.as_str()), (0, ""));
}

#[test]
fn failed_start_leaves_no_socket() {
    let home = tempfile::tempdir().unwrap();
    let mut command = clean(TENURE, home.path());
    let store = "sqlite:/no/such/directory/locks.db";
    // Its input stays open: the end would stop it before it fails.
    let server = Process::start(command.args(quiet_server(store)).env("TENURE_API_KEY", KEY));
    let done = server.end();
    assert_eq!(done.code, 69, "{}", done.stderr);
    assert!(!home.path().join("locks.sock").exists());
}
