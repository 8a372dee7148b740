//! Starts that follow a run of the same period, as when systemd or Kubernetes starts `tenure once` again.

use rustix::process::Signal;

use super::{RARELY, job, once, runs};
use crate::server::{Process, Server, eventually, run};

/// The note of a run on another machine.
const ELSEWHERE: &str = "--note=ann@elsewhere:1 sh";

fn running(server: &Server, flags: &[&str]) -> Process {
    let mut process =
        Process::start(&mut once(server, &[&RARELY, flags].concat(), "echo on; read line"));
    assert_eq!(process.line(), "on");
    process
}

fn kill(mut process: Process) {
    process.signal(Signal::KILL);
    eventually("it has ended", || process.has_ended());
}

#[test]
fn start_fails_after_a_run_that_was_killed_within_its_ttl() {
    let server = Server::start();
    let first = running(&server, &["--ttl=8s"]);
    let start = |flags: &[&str]| run(&mut once(&server, &[&RARELY, flags].concat(), "echo ran"));
    let beside = start(&[]);
    assert_eq!((beside.code, beside.stderr.as_str()), (0, ""));
    kill(first);
    // The first one finds the run in progress, and the second one finds it lost.
    for done in [start(&[]), start(&[])] {
        assert_eq!((done.code, done.stdout.as_str()), (1, ""), "{}", done.stderr);
        assert!(done.stderr.contains("ended without a report"), "{}", done.stderr);
    }
}

#[test]
fn start_waits_for_a_sign_of_life_from_another_machine() {
    for server in [Server::start(), Server::start_over("sqlite:locks.db")] {
        let first = running(&server, &["--ttl=8s", ELSEWHERE]);
        let held_for = || server.json(&["who", "report"])[0]["held_for"].as_f64();
        eventually("it is not simultaneous", || held_for() > Some(5.0));
        let beside = run(&mut once(&server, &RARELY, "echo ran"));
        assert_eq!((beside.code, beside.stdout + &beside.stderr), (0, String::new()));
        kill(first);
        let done = run(&mut once(&server, &RARELY, "echo ran"));
        assert!(done.code == 1 && done.stderr.contains("without a report"), "{}", done.stderr);
    }
}

#[test]
fn wait_limits_the_wait_for_a_killed_run() {
    let server = Server::start();
    kill(running(&server, &[]));
    for wait in ["--wait=0", "--wait=1s"] {
        let flags = [&RARELY[..], &[wait, "-E", "7"]].concat();
        assert_eq!(run(&mut once(&server, &flags, "true")).code, 7);
    }
}

/// The words after `tenure` in the container of the backup's CronJob, with a relative path for the backup.
fn backup_words() -> Vec<String> {
    let manifest = include_str!("../../../../../packaging/kubernetes/backup.yaml");
    let list = |key: &str| manifest.split_once(key).unwrap().1.split_once(']').unwrap().0;
    let words = [list("command: [tenure, "), list("args: [")].join(", ").replace("/backup/", "");
    let words = words.replace("*schedule", RARELY[1]).replace("*zone", "UTC");
    words.replace("tenure-backup", "report").split(", ").map(str::to_owned).collect()
}

#[test]
fn each_start_of_the_cron_job_writes_a_backup_or_fails() {
    let server = Server::start();
    let (file, start) = (server.file("tenure.backup"), || run(&mut server.tenure(backup_words())));
    std::fs::create_dir(&file).unwrap();
    assert!(start().code != 0 && start().code != 0);
    assert_eq!(job(&server)["state"], "failed");
    std::fs::remove_dir(&file).unwrap();
    for is_after_crash in [false, true] {
        if is_after_crash {
            kill(running(&server, &["--rerun", "--ttl=8s", "--time-zone=UTC"]));
        }
        let done = start();
        assert_eq!(done.code, 0, "{}", done.stderr);
        std::fs::remove_file(&file).unwrap();
        assert_eq!(job(&server)["state"], "ok");
    }
    assert_eq!(runs(&server).len(), 5);
}
