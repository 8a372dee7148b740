//! `tenure vet`: its verdicts, and that it leaves no rows behind.

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tenure_store::{Page, Prefix};
use tenure_test_databases::free_port;
use tenure_test_databases::redis::{Cluster, Redis};

use crate::server::{Done, Process, TENURE, with_default_signals};

/// Time limit for a run, which takes half a minute on an idle machine.
const RUN_MAX: Duration = Duration::from_secs(300);

/// The program without the settings of the user.
fn tenure(arguments: &[&str]) -> Command {
    let mut command = with_default_signals(TENURE);
    command.arg("vet").args(arguments).env_remove("TENURE_STORE").env_remove("TENURE_JSON");
    command
}

fn vet(arguments: &[&str]) -> Done {
    whole(&mut tenure(arguments))
}

/// Runs it to its end.
fn whole(command: &mut Command) -> Done {
    Process::start(command).end_within(RUN_MAX)
}

fn report(done: &Done) -> Value {
    serde_json::from_str(&done.stdout).unwrap_or_else(|error| panic!("{error}: {}", done.stdout))
}

/// All rows of the database.
fn rows(url: &str) -> Vec<String> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let store = tenure_store::open(&url.parse().unwrap()).await.unwrap();
        let page = Page { after: None, limit: 1_000 };
        let listed = store.list(&Prefix::new("").unwrap(), page).await.unwrap();
        listed.rows.into_iter().map(|(key, _)| key.to_string()).collect()
    })
}

fn verdicts<'a>(report: &'a Value, kind: &str) -> Vec<(&'a str, &'a str)> {
    let findings = report[kind].as_array().unwrap().iter();
    findings
        .map(|finding| (finding["name"].as_str().unwrap(), finding["verdict"].as_str().unwrap()))
        .collect()
}

#[test]
fn database_is_not_called_unfit_for_lack_of_time() {
    let home = TempDir::new().unwrap();
    let done = vet(&[&format!("sqlite:{}/locks.db", home.path().display()), "--for", "1ms"]);
    assert_eq!(done.code, 1, "{}", done.stderr);
    assert!(done.stdout.contains("not everything was tested"), "{}", done.stdout);
}

#[test]
fn sqlite_file_passes_and_is_left_clean() {
    let home = TempDir::new().unwrap();
    let url = format!("sqlite:{}/locks.db", home.path().display());
    let done = vet(&[&url, "--json"]);
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
    let json = report(&done);
    assert_eq!(json["holds"], true);
    assert_eq!(json["efficiency_only"], false);
    assert_eq!(json["capabilities"]["survives"], "restart");
    assert!(verdicts(&json, "promises").iter().all(|(_, verdict)| *verdict == "holds"));
    assert_eq!(json["latencies"].as_array().unwrap().len(), 5);
    assert!(json["latencies"][1]["p99"].as_f64().unwrap() > 0.0);
    assert_eq!(rows(&url), [""; 0]);
}

#[test]
fn memory_store_is_efficiency_only() {
    let done = vet(&["memory:", "--faults", "none"]);
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
    assert!(done.stdout.starts_with("memory:"), "{}", done.stdout);
    assert!(done.stdout.contains("efficiency only"), "{}", done.stdout);
    assert!(done.stderr.contains("at most"), "{}", done.stderr);
    let headline = done.stdout.lines().next().unwrap();
    assert!(headline.ends_with(": efficiency only: a restart loses all locks"), "{headline}");
    assert!(done.stderr.contains("usually one minute, at most 7\n"), "{}", done.stderr);
}

#[test]
fn data_loss_on_restart_is_the_headline() {
    let redis = Redis::start(&[("appendonly", "no")]).unwrap();
    let url = format!("redis://127.0.0.1:{}?lost_writes=accept", redis.port);
    let done = vet(&[&url, "--faults", "none"]);
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
    let headline = done.stdout.lines().next().unwrap();
    assert!(headline.contains(": efficiency only: a restart loses all locks"), "{headline}");
    assert_eq!(done.stdout.matches("appendonly").count(), 1, "{}", done.stdout);
}

#[test]
fn progress_is_one_line_on_a_terminal() {
    let line = format!("{TENURE} vet memory: --faults none");
    let mut command = Command::new("script");
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    command.env("SHELL", "/bin/sh").env("TERM", "xterm").env_remove("TENURE_JSON");
    let done = whole(&mut command);
    assert_eq!(done.code, 0, "{}", done.stdout);
    let shown = done.stdout.lines().find(|line| line.contains("a stale writer changes nothing"));
    let shown = shown.expect("progress is shown");
    assert!(shown.contains("2/38 ✓ a stale writer changes nothing"), "{shown}");
    assert!(shown.contains("3/38 ✓ "), "the next one stands on the same line: {shown}");
}

#[test]
fn redis_passes_fault_injection_and_is_left_clean() {
    let redis = Redis::start(&[("requirepass", "very-secret")]).unwrap();
    let url = format!("redis://:very-secret@127.0.0.1:{}", redis.port);
    let done = whole(tenure(&["--json"]).env("TENURE_STORE", &url));
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
    assert!(!format!("{}{}", done.stdout, done.stderr).contains("very-secret"));
    let json = report(&done);
    assert_eq!(json["driver"], "redis");
    let faults = verdicts(&json, "faults");
    assert_eq!(faults.len(), 10);
    assert!(faults.iter().all(|(_, verdict)| *verdict == "holds"), "{faults:?}");
    assert_eq!(json["left_behind"], Value::Null);
    assert_eq!(rows(&url), [""; 0]);
}

#[test]
fn redis_cluster_without_the_pause_is_efficiency_only_and_skipped_faults_are_explained() {
    let cluster = Cluster::start().unwrap();
    let url = format!("redis://127.0.0.1:{}/?cluster=1&lost_writes=accept", cluster.nodes[0].port);
    let done = vet(&[&url, "--json", "--faults", "late"]);
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
    let json = report(&done);
    assert_eq!(json["efficiency_only"], true);
    assert!(json["capabilities"]["warnings"][0].as_str().unwrap().contains("failover"));
    assert_eq!(json["faults"][0]["verdict"], "does_not_apply");
    assert!(json["faults"][0]["why"].as_str().unwrap().contains("addresses"), "{json}");
}

#[test]
fn evicting_redis_and_wrong_password_are_rejected() {
    let redis = Redis::start(&[("maxmemory-policy", "allkeys-lru"), ("requirepass", "x")]).unwrap();
    let done = vet(&[&format!("redis://:x@127.0.0.1:{}", redis.port)]);
    assert_eq!(done.code, 1, "{}", done.stderr);
    assert!(done.stderr.contains("noeviction"), "{}", done.stderr);
    let done = vet(&[&format!("redis://:very-secret@127.0.0.1:{}", redis.port)]);
    assert_eq!(done.code, 77, "{}", done.stderr);
    assert!(!done.stderr.contains("very-secret"), "{}", done.stderr);
}

#[test]
fn interrupt_before_the_start_exits_at_once() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}/?timeout=600", listener.local_addr().unwrap());
    let process = Process::start(&mut tenure(&[&url]));
    // The request was sent, and no response comes.
    let _connection = listener.accept().unwrap();
    process.signal(Signal::INT);
    assert_eq!(process.end().code, 130);
}

#[test]
fn interrupted_run_is_cleaned_up() {
    let home = TempDir::new().unwrap();
    let url = format!("sqlite:{}/locks.db", home.path().display());
    let mut process = Process::start(&mut tenure(&[&url, "-v"]));
    process.wait_for_error("holds");
    process.signal(Signal::INT);
    let done = process.end();
    assert_eq!(done.code, 130, "{}", done.stderr);
    assert!(done.stdout.contains("stopped before the end"), "{}", done.stdout);
    assert_eq!(rows(&url), [""; 0]);
}

#[test]
fn missing_restart_is_reported_as_not_tried() {
    let redis = Redis::start(&[]).unwrap();
    let url = format!("redis://127.0.0.1:{}", redis.port);
    let done = vet(&[&url, "--json", "--faults", "none", "--watch-restart", "100ms"]);
    assert_eq!(done.code, 1, "{}", done.stdout);
    let json = report(&done);
    let name = "acknowledged_writes_survive_a_restart";
    assert_eq!(verdicts(&json, "faults"), [(name, "not_tried")]);
}

/// Runs the checks with these flags, and restarts the database when the program asks for it.
fn vet_with_restart(flags: &[&str]) -> Done {
    let redis = Redis::start(&[]).unwrap();
    let url = format!("redis://127.0.0.1:{}", redis.port);
    let arguments = [&url, "--faults", "none", "--watch-restart", "20s"];
    let mut process = Process::start(tenure(&arguments).args(flags));
    process.wait_for_error_within("restart the database now", RUN_MAX);
    redis.server.kill().unwrap();
    redis.start_again().unwrap();
    let done = process.end_within(RUN_MAX);
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
    done
}

#[test]
fn restart_result_is_reported() {
    let done = vet_with_restart(&["--json"]);
    let name = "acknowledged_writes_survive_a_restart";
    assert_eq!(verdicts(&report(&done), "faults"), [(name, "holds")]);
}

#[test]
fn text_report_lists_a_restart_that_passed() {
    let done = vet_with_restart(&[]);
    let line = "holds     acknowledged writes survive a restart";
    assert!(done.stdout.contains(line), "{}", done.stdout);
}

#[test]
fn wrong_url_exits_with_64_and_absent_database_with_69() {
    for url in ["", "redis", "mongo://host", "redis://host?tenancy=1", "redis://user:pa/ss@host"] {
        let done = vet(&[url]);
        assert_eq!(done.code, 64, "{url}: {}", done.stderr);
        assert!(!done.stderr.contains("ss@") && !done.stderr.contains("`pa`"), "{}", done.stderr);
    }
    assert_eq!(vet(&["memory:", "--faults", "fire"]).code, 64);
    let nobody = format!("redis://:very-secret@127.0.0.1:{}/?timeout=1", free_port());
    let done = vet(&[&nobody]);
    assert_eq!(done.code, 69, "{}", done.stderr);
    assert!(!done.stderr.contains("very-secret"), "{}", done.stderr);
}
