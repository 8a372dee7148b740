//! A server in a process of its own: exit statuses, signals, few descriptors.
//!
//! The process is this test program, which runs only [`a_child_serves`]. An environment variable contains the path of
//! its configuration.

use std::process::Stdio;

use reqwest::{Client, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_server::{Config, Overrides, serve};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{STEP_TIMEOUT, eventually};
use crate::fixture::KEY;

const CONFIG: &str = "TENURE_TEST_CHILD";

/// Not a test, but the server in the child process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_child_serves() {
    let Some(config) = std::env::var_os(CONFIG) else { return };
    let overrides = Overrides {
        config: Some(config.into()),
        api_key: Some(tenure_server::ApiKey::Given(KEY.to_owned())),
        ..Overrides::default()
    };
    let exit = match Config::load(&overrides) {
        Ok(config) => serve(config).await.code(),
        Err(_) => 64,
    };
    std::process::exit(i32::from(exit));
}

/// A server in a child process.
pub(super) struct ServerProcess {
    pub(super) process: Child,
    pub(super) url: String,
    pub(super) dir: TempDir,
    stderr: JoinHandle<String>,
    _stdout: BufReader<ChildStdout>,
}

fn command(config: &std::path::Path, descriptors: Option<u32>) -> Command {
    let program = std::env::current_exe().unwrap();
    let limit = descriptors.map_or(String::new(), |max| format!("ulimit -n {max}; "));
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(format!("{limit}exec \"$0\" \"$@\"")).arg(program);
    command.args(["service::child::a_child_serves", "--exact", "--nocapture"]);
    command.env(CONFIG, config).stdin(Stdio::null()).kill_on_drop(true);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn file(dir: &TempDir, more: &str) -> std::path::PathBuf {
    let path = dir.path().join("tenure.toml");
    let text = format!("[backend]\ndata = {:?}\n{more}", dir.path().join("data"));
    std::fs::write(&path, text).unwrap();
    path
}

/// Starts a server on a free port; `more` is added to its configuration after `[backend] data`.
pub(super) async fn spawn(more: &str, descriptors: Option<u32>) -> ServerProcess {
    spawn_with(
        &format!("{more}\n[server]\ndrain = \"600s\"\nheader_timeout = \"600s\"\n"),
        descriptors,
    )
    .await
}

/// Like [`spawn`], but `more` ends with the section `[server]`.
async fn spawn_with(more: &str, descriptors: Option<u32>) -> ServerProcess {
    let dir = tempfile::tempdir().unwrap();
    let config = file(&dir, &format!("{more}listen = [\"127.0.0.1:0\"]\n"));
    let mut process = command(&config, descriptors).spawn().unwrap();
    let mut stdout = BufReader::new(process.stdout.take().unwrap());
    let mut pipe = process.stderr.take().unwrap();
    let stderr = tokio::spawn(async move {
        let mut text = String::new();
        pipe.read_to_string(&mut text).await.unwrap();
        text
    });
    let url = loop {
        let mut line = String::new();
        let read =
            timeout(STEP_TIMEOUT, stdout.read_line(&mut line)).await.expect("it starts").unwrap();
        assert!(read > 0, "the child ended before it served");
        if let Some((_, url)) = line.trim_end().split_once("serving at ") {
            break url.to_owned();
        }
    };
    ServerProcess { process, url, dir, stderr, _stdout: stdout }
}

impl ServerProcess {
    pub(super) async fn post(&self, path: &str, body: Value) -> (StatusCode, Value) {
        let client = Client::builder().no_proxy().build().unwrap();
        let request = client.post(format!("{}{path}", self.url)).bearer_auth(KEY).json(&body);
        let response = request.send().await.unwrap();
        (response.status(), response.json().await.unwrap())
    }

    /// Sends a signal by name.
    pub(super) async fn signal(&self, name: &str) {
        let id = self.process.id().expect("it runs").to_string();
        // The shell's own, because not every Linux has the program `kill`.
        let kill = ["-c", r#"kill -s "$0" "$1""#, name, &id];
        let sent = Command::new("sh").args(kill).status().await.unwrap();
        assert!(sent.success());
    }

    /// Ends the server without waiting for holders. The second signal is sent when the first has had its effect, because
    /// two pending signals of one kind are delivered as one.
    pub(super) async fn end_at_once(&self) {
        self.signal("TERM").await;
        let ready = format!("{}/readyz", self.url);
        eventually("it drains", || async {
            let answer = reqwest::get(&ready).await;
            !answer.is_ok_and(|answer| answer.status() == StatusCode::OK)
        })
        .await;
        self.signal("TERM").await;
    }

    /// Its exit status and what it wrote to standard error.
    pub(super) async fn ended(mut self) -> (Option<i32>, String) {
        let status = timeout(STEP_TIMEOUT, self.process.wait()).await.expect("it ends").unwrap();
        (status.code(), self.stderr.await.unwrap())
    }
}

async fn exit_of(config: &std::path::Path) -> Option<i32> {
    let output =
        timeout(STEP_TIMEOUT, command(config, None).output()).await.expect("it ends").unwrap();
    output.status.code()
}

#[tokio::test]
async fn sigterm_drains_and_a_second_one_ends_at_once() {
    let server = spawn("", None).await;
    server.post("/v1/locks/a/acquire", json!({"ttl": 600})).await;
    // Without a connection the drain would end by itself.
    let _idle = TcpStream::connect(server.url.trim_start_matches("http://")).await.unwrap();
    server.end_at_once().await;
    let (code, stderr) = server.ended().await;
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stderr.contains("draining") && stderr.contains("stopped"), "{stderr}");
}

#[tokio::test]
async fn a_single_server_stops_at_once_and_its_waiters_can_retry() {
    let server = spawn_with("[server]\n", None).await;
    server.post("/v1/locks/a/acquire", json!({"ttl": 600})).await;
    let idle = TcpStream::connect(server.url.trim_start_matches("http://")).await.unwrap();
    let ask = json!({"ttl": 600, "wait": 600, "request_id": "the-same-each-time"});
    let waiting = server.post("/v1/locks/a/acquire", ask);
    let stopping = async {
        eventually("it waits", || async {
            let client = Client::builder().no_proxy().build().unwrap();
            let lock = client.get(format!("{}/v1/locks/a", server.url)).bearer_auth(KEY);
            let lock: Value = lock.send().await.unwrap().json().await.unwrap();
            lock["queue_length"] == 1
        })
        .await;
        server.signal("TERM").await;
    };
    let ((status, problem), ()) = tokio::join!(waiting, stopping);
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{problem}");
    assert_eq!((&problem["reason"], &problem["retry_after"]), (&json!("draining"), &json!(1)));
    assert_eq!(problem["request_id"], "the-same-each-time");
    let (code, stderr) = server.ended().await;
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stderr.contains(r#""within":0"#), "it does not wait for the holder: {stderr}");
    drop(idle);
}

#[tokio::test]
async fn an_idle_server_ends_on_sigint_at_once() {
    let server = spawn("", None).await;
    server.signal("INT").await;
    assert_eq!(server.ended().await.0, Some(0));
}

#[tokio::test]
async fn sighup_reloads_the_keys_and_rejects_an_invalid_file() {
    let server = spawn("", None).await;
    let config = server.dir.path().join("tenure.toml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("{text}\nnonsense = 1\n")).unwrap();
    server.signal("HUP").await;
    std::fs::write(&config, format!("{text}\n[log]\nlevel = \"debug\"\n")).unwrap();
    server.signal("HUP").await;
    assert_eq!(server.post("/v1/locks/a/acquire", json!({})).await.0, StatusCode::OK);
    server.signal("HUP").await;
    server.end_at_once().await;
    let (code, stderr) = server.ended().await;
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stderr.contains("reloaded"), "{stderr}");
}

#[tokio::test]
async fn sighup_names_the_settings_that_need_a_restart() {
    let sha256 = "9334280a032a1029ecb9756fec6a57db7ed8aac9449a826f1ed5fa3ba03aebb5";
    let server = spawn("", None).await;
    let config = server.dir.path().join("tenure.toml");
    let text = std::fs::read_to_string(&config).unwrap();
    let key = format!("[[keys]]\nname = \"new\"\nsha256 = \"{sha256}\"\nroles = \"read\"");
    let log = "[log]\nlevel = \"info\"\nslow = 7\naccess = true";
    std::fs::write(&config, format!("{text}\n{key}\n{log}\n")).unwrap();
    server.signal("HUP").await;
    eventually("the new key is accepted", || async {
        let client = Client::builder().no_proxy().build().unwrap();
        let info = client.get(format!("{}/v1", server.url)).bearer_auth("a-key-of-sixteen");
        info.send().await.unwrap().status() == StatusCode::OK
    })
    .await;
    server.end_at_once().await;
    let (_, stderr) = server.ended().await;
    assert!(stderr.contains(r#""settings":"log.slow, log.access""#), "{stderr}");
}

#[tokio::test]
async fn empty_prefix_gets_a_warning_at_the_start_and_at_a_reload() {
    let key = |name: &str, sha256: &str| {
        format!(
            "[[keys]]\nname = \"{name}\"\nsha256 = \"{}\"\nroles = \"lock\"\nprefixes = \"\"\n",
            sha256
        )
    };
    let first = key("a", "9334280a032a1029ecb9756fec6a57db7ed8aac9449a826f1ed5fa3ba03aebb5");
    let server = spawn(&first, None).await;
    let config = server.dir.path().join("tenure.toml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text.replace(&first, &key("b", &"b".repeat(64)))).unwrap();
    server.signal("HUP").await;
    eventually("the first key is refused", || async {
        let client = Client::builder().no_proxy().build().unwrap();
        let info = client.get(format!("{}/v1", server.url)).bearer_auth("a-key-of-sixteen");
        info.send().await.unwrap().status() == StatusCode::UNAUTHORIZED
    })
    .await;
    server.end_at_once().await;
    let (_, stderr) = server.ended().await;
    for name in ["a", "b"] {
        assert!(stderr.contains(&format!("the key {name} has an empty prefix")), "{stderr}");
    }
}

#[tokio::test]
async fn exit_statuses_distinguish_failed_starts() {
    let server = spawn("", None).await;
    let address = server.url.trim_start_matches("http://");

    let wrong = tempfile::tempdir().unwrap();
    assert_eq!(exit_of(&file(&wrong, "[server]\nlissen = []\n")).await, Some(64));

    let port = tempfile::tempdir().unwrap();
    let taken = format!("[server]\nlisten = [\"{address}\"]\n");
    assert_eq!(exit_of(&file(&port, &taken)).await, Some(71));

    let same = server.dir.path().join("second.toml");
    let data = server.dir.path().join("data");
    std::fs::write(
        &same,
        format!("[backend]\ndata = {data:?}\n[server]\nlisten = [\"127.0.0.1:0\"]\n"),
    )
    .unwrap();
    assert_eq!(exit_of(&same).await, Some(66));
}

#[tokio::test]
async fn with_sixty_four_descriptors_a_holder_still_renews_and_releases() {
    let server = spawn("", Some(64)).await;
    let (status, grant) = server.post("/v1/locks/a/acquire", json!({"ttl": 600})).await;
    assert_eq!(status, StatusCode::OK);
    let address = server.url.trim_start_matches("http://").to_owned();
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(TcpStream::connect(&address).await.unwrap());
    }
    let lease = &grant["lease"];
    assert_eq!(server.post("/v1/locks/a/renew", json!({"lease": lease})).await.0, StatusCode::OK);
    assert_eq!(server.post("/v1/locks/a/release", json!({"lease": lease})).await.0, StatusCode::OK);
}

#[tokio::test]
async fn ten_thousand_idle_connections_do_not_block_a_holder() {
    const IDLE: usize = 10_000;
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, maximum: limit.maximum };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised).unwrap();
    assert!(
        limit.maximum.is_none_or(|max| max > IDLE as u64 + 200),
        "this test needs more file descriptors"
    );
    let server =
        spawn("[limits]\nconnections = 12000\nconnections_per_address = 12000\n", None).await;
    let (_, grant) = server.post("/v1/locks/a/acquire", json!({"ttl": 600})).await;
    let address = server.url.trim_start_matches("http://").to_owned();
    let mut idle = Vec::new();
    for _ in 0..IDLE {
        idle.push(TcpStream::connect(&address).await.unwrap());
    }
    let lease = &grant["lease"];
    assert_eq!(server.post("/v1/locks/a/renew", json!({"lease": lease})).await.0, StatusCode::OK);
    assert_eq!(server.post("/v1/locks/a/release", json!({"lease": lease})).await.0, StatusCode::OK);
    let client = Client::builder().no_proxy().build().unwrap();
    let metrics =
        client.get(format!("{}/metrics", server.url)).bearer_auth(KEY).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    let open = metrics.lines().find_map(|line| line.strip_prefix("tenure_http_connections "));
    let open: usize = open.unwrap().parse().unwrap();
    assert!(open > IDLE / 2, "{open} are open");
}
