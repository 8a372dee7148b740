//! How an operator learns that a job has failed.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::server::{Process, Server, eventually, run};
use crate::terminal::on_terminal;

fn shown(server: &Server, line: &str) -> String {
    run(on_terminal(server, line).env("NO_COLOR", "1")).stdout
}

fn start(server: &Server, job: &str, script: &str) -> Process {
    Process::start(&mut server.tenure([
        "once",
        job,
        "--every=1d",
        "--ttl=8s",
        "--rerun",
        "--",
        "sh",
        "-c",
        script,
    ]))
}

fn running(server: &Server, job: &str) -> Process {
    let mut process = start(server, job, "echo on; read line");
    assert_eq!(process.line(), "on");
    process
}

fn await_incidents(server: &Server, count: usize) -> Vec<Value> {
    let read = || server.json(&["incidents"]).as_array().unwrap().clone();
    eventually("they are stored", || read().len() >= count);
    read()
}

#[test]
fn each_run_without_success_is_one_incident() {
    for server in [Server::start(), Server::start_over("memory:")] {
        start(&server, "finished", "true").end();
        start(&server, "failed", "exit 3").end();
        let runs = ["stopped", "killed", "broken"].map(|job| running(&server, job));
        runs[0].signal(Signal::TERM);
        runs[1].signal(Signal::KILL);
        server.stdout_of(&["break", "broken", "--any", "--reason", "hangs"]);
        let mut found = await_incidents(&server, 4);
        found.sort_by_key(|it| it["name"].to_string());
        assert!(found.iter().all(|it| it["run"]["host"].is_string()), "{found:?}");
        let outcomes = Value::from_iter(found.iter().map(|it| it["run"]["outcome"].clone()));
        assert_eq!(outcomes, json!(["stopped", "failed", "lost", "stopped"]));
        assert_eq!(json!([found[0]["kind"], found[1]["kind"]]), json!(["broken", "job_failed"]));
        assert!(found[3]["run"]["detail"].is_string(), "{found:?}");
    }
}

#[test]
fn failure_is_found_after_the_job_has_forgotten_its_run() {
    let server = Server::start();
    start(&server, "report", "exit 3").end();
    await_incidents(&server, 1);
    for _ in 0..tenure_core::limits::JOB_RUNS_MAX {
        start(&server, "report", "true").end();
    }
    for line in ["tenure incidents", "tenure why report", "tenure jobs show report"] {
        let text = shown(&server, line);
        assert!(text.contains("report run failed (3) after") && text.contains("  host "), "{text}");
    }
    assert!(server.stdout_of(&["incidents", "--kind", "job_failed"]).contains("\tfailed (3) on "));
    assert!(!server.stdout_of(&["jobs", "show", "report"]).contains("failed"));
    assert_eq!(
        server.json(&["jobs", "show", "report"])["earlier_incidents"][0]["run"]["exit_status"],
        3
    );
}

#[test]
fn failed_job_that_runs_again_shows_both() {
    let server = Server::start();
    start(&server, "report", "exit 3").end();
    let _again = running(&server, "report");
    for line in ["tenure jobs", "tenure jobs show report", "tenure why report"] {
        let text = shown(&server, line);
        assert!(text.contains("failed, running"), "{text}");
    }
    let listed = run(&mut server.tenure(["jobs"]));
    assert!(listed.code == 1 && listed.stdout.starts_with("report\tfailed\t"), "{}", listed.stdout);
    for words in [&["rerun", "report", "--reason=fixed"][..], &["remove", "report"]] {
        let done = run(server.tenure(["jobs"]).args(words));
        assert!(done.code == 1 && done.stderr.contains("is running"), "{}", done.stderr);
    }
}

#[test]
fn status_shows_the_jobs_of_the_key_and_succeeds() {
    let server = Server::start();
    for (job, script) in [("ci/a", "true"), ("ci/b", "false"), ("db/c", "false")] {
        start(&server, job, script).end();
    }
    let all = server.stdout_of(&["status"]);
    assert!(all.ends_with("jobs         1 ok, 2 failed\nfailed       ci/b, db/c\n"), "{all}");
    let status = server.json(&["status"]);
    assert_eq!(json!([status["healthy"], status["jobs"]["failed"]["count"]]), json!([true, 2]));
    let key = server.stdout_of(&["keys", "add", "ci", "--role=read", "--prefix=ci/"]);
    let own = run(server.tenure(["status"]).env("TENURE_API_KEY", key.trim())).stdout;
    assert!(own.ends_with("1 ok, 1 failed\nfailed       ci/b\n"), "{own}");
}
