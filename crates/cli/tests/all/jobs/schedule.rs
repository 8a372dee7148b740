//! `tenure schedule`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use nix::libc::{PR_SET_CHILD_SUBREAPER, SYS_prctl};
use rustix::process::Signal;
use tenure_api::Timestamp;

use super::nights::Site;
use super::{RARELY, job, runs};
use crate::server::{Process, Server, TENURE, clean, eventually, run};

const EACH_SECOND: &str = "* * * * * *";
const NIGHTLY: [&str; 7] =
    ["15 2 * * *", "--time-zone", "Europe/Berlin", "--retries", "2", "--ttl", "8s"];
/// Prints its time, and exits with the status that the test writes.
const CONTROLLED: &str = "echo $TENURE_SCHEDULED_AT; read status; exit $status";

fn schedule(server: &Server, words: &[&str], script: &str) -> Command {
    let mut command =
        server.tenure([&["schedule", "report"], words, &["--", "sh", "-c", script]].concat());
    command.env("TZ", "UTC");
    command
}

/// Returns when the server knows the job.
fn start(server: &Server, words: &[&str], script: &str) -> Process {
    let mut scheduler = Process::start(&mut schedule(server, words, script));
    scheduler.wait_for_error("report: next");
    scheduler
}

/// The machine whose command prints next, and its line.
fn next_run(machines: &mut [Process]) -> (usize, String) {
    let mut found = None;
    eventually("a run begins", || {
        found = machines.iter_mut().enumerate().find_map(|(at, it)| Some((at, it.try_line()?)));
        found.is_some()
    });
    found.unwrap()
}

fn start_two(site: &Site, words: &[&str], script: &str) -> Vec<Process> {
    site.servers.iter().cycle().take(2).map(|server| start(server, words, script)).collect()
}

#[test]
fn two_schedulers_give_one_run_for_each_time() {
    for site in [Site::new(vec![Server::start()]), Site::over_postgres()] {
        let mut machines = start_two(&site, &[EACH_SECOND], "echo $TENURE_SCHEDULED_AT; exit 3");
        let times = BTreeSet::from_iter((0..6).map(|_| next_run(&mut machines).1));
        assert_eq!(times.len(), 6, "{times:?}");
    }
}

#[test]
fn night_is_made_up_retried_and_rerun_on_the_built_in_storage() {
    pass_a_bad_night(Site::new(vec![Server::start()]));
}

#[test]
fn night_is_made_up_retried_and_rerun_over_postgres() {
    pass_a_bad_night(Site::over_postgres());
}

fn pass_a_bad_night(mut site: Site) {
    let expect_run = |machines: &mut [Process], kind: &str| {
        let (at, time) = next_run(machines);
        assert_eq!(time, "2030-03-28T02:15:00+01:00");
        machines[at].wait_for_error(&format!("report: {kind} for Thu 2030-03-28 02:15 begins"));
        at
    };
    // The time of this night has passed, so the new job waits for the next one.
    site.set_date("03-27T01:20");
    let mut machines = start_two(&site, &NIGHTLY, CONTROLLED);
    site.with_outage(|site| {
        machines.iter_mut().for_each(|it| drop(it.wait_for_error("waiting for")));
        site.set_date("03-28T07:00");
    });
    machines.iter_mut().for_each(|it| drop(it.wait_for_error("the server responds again")));
    let failing = expect_run(&mut machines, "run");
    machines[failing].write("3\n");
    machines[failing].wait_for_error("failed (exit status 3)");
    let crashing = expect_run(&mut machines, "retry");
    machines.remove(crashing).signal(Signal::KILL);
    expect_run(&mut machines, "retry");
    machines[0].write("0\n");
    machines[0].wait_for_error("finished after");
    site.servers[0].stdout_of(&["jobs", "rerun", "report", "--reason", "wrong data"]);
    expect_run(&mut machines, "rerun");
    machines[0].signal(Signal::TERM);
    assert_eq!(machines.remove(0).end().code, 143);
    assert_eq!(
        runs(&site.servers[0]),
        ["scheduled failed", "retry lost", "retry finished", "rerun stopped"]
    );
}

#[test]
fn job_that_is_changed_to_an_interval_runs_at_once() {
    for server in [Server::start(), Server::start_over("memory:")] {
        server.stdout_of(&["once", "report", "--schedule", "@yearly", "--", "true"]);
        let mut machine = start(&server, &["--every", "1s"], "echo ran");
        assert_eq!([(); 4].map(|()| machine.line()), ["ran"; 4]);
        assert_eq!(job(&server)["conflict"], serde_json::Value::Null);
    }
}

#[test]
fn interval_runs_at_once_is_retried_and_rerun_and_then_waits_for_all_of_it() {
    let mut site = Site::new(vec![Server::start()]);
    let server = &site.servers[0];
    site.set_date("03-27T01:00");
    let first = start(server, &["90m", "--retries", "1"], CONTROLLED);
    let mut machines = vec![first];
    next_run(&mut machines);
    machines.push(start(server, &["--every", "90m", "--retries", "1"], CONTROLLED));
    machines[1].wait_for_error("skipped here");
    machines[0].write("3\n");
    let finish = |machines: &mut [Process]| {
        let (at, _) = next_run(machines);
        machines[at].write("0\n");
        machines[at].wait_for_error("finished after");
    };
    finish(&mut machines);
    server.stdout_of(&["jobs", "rerun", "report", "--reason", "wrong data"]);
    finish(&mut machines);
    assert_eq!(runs(server), ["scheduled failed", "retry finished", "rerun finished"]);

    // A few seconds before the end of the interval, when the rules of `once` already allow a run.
    let started_at = |server: &Server, run: usize| -> SystemTime {
        job(server)["runs"][run]["started_at"]
            .as_str()
            .unwrap()
            .parse::<Timestamp>()
            .unwrap()
            .into()
    };
    let due_at = started_at(server, 2) + Duration::from_secs(90 * 60);
    site.with_outage(|site| site.servers[0].set_date(due_at - Duration::from_secs(4)));
    finish(&mut machines);
    assert!(started_at(&site.servers[0], 0) >= due_at, "{}", job(&site.servers[0]));
}

#[test]
fn first_sigterm_lets_a_run_finish_and_the_second_stops_it() {
    for (input, code, outcome) in
        [("0\n", 0, "finished"), ("3\n", 3, "failed"), ("", 143, "stopped")]
    {
        let server = Server::start();
        let mut scheduler = start(&server, &[EACH_SECOND, "--finish-run"], CONTROLLED);
        scheduler.line();
        scheduler.signal(Signal::TERM);
        scheduler.wait_for_error("ending after this run");
        if input.is_empty() {
            scheduler.signal(Signal::TERM)
        } else {
            scheduler.write(input)
        }
        eventually("it ends", || scheduler.has_ended());
        assert_eq!(
            (scheduler.end().code, runs(&server)),
            (code, vec![format!("scheduled {outcome}")])
        );
    }
}

#[test]
fn wrong_answer_before_the_first_contact_ends_a_scheduler() {
    let (plain, encrypted) = (Server::start(), Server::start_with_certificate("127.0.0.1"));
    for (url, words) in [
        (encrypted.url.clone(), "certificate"),
        (encrypted.url.replace("https:", "http:"), "https://"),
        (plain.url.replace("http:", "https:"), "TLS"),
    ] {
        let done = run(&mut schedule(
            &plain,
            &["@daily", "--connect-timeout", "500ms", "--url", &url],
            "true",
        ));
        assert!(done.code == 69 && done.stderr.contains(words), "{url}: {}", done.stderr);
    }
}

#[test]
fn wrong_path_in_the_url_ends_a_scheduler() {
    let server = Server::start();
    for path in ["/v1", "/v1/", "/tenure", "/ui", "/v1/locks", "/v1/jobs"] {
        let url = format!("{}{path}", server.url);
        let flags = ["@daily", "--connect-timeout", "500ms", "--url", &url];
        let done = run(&mut schedule(&server, &flags, "true"));
        assert!(
            [65, 69].contains(&done.code) && done.stderr.contains("URL"),
            "{url}: {}",
            done.stderr
        );
    }
}

#[test]
fn zone_file_with_the_name_of_another_zone_is_refused() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("Etc")).unwrap();
    // The counts of a file with one type, that type with eight hours, and its abbreviation.
    let numbers = [0, 0, 0, 0, 1, 4, 8 * 3600_u32].map(u32::to_be_bytes);
    let zone = [&b"TZif"[..], &[0; 16], numbers.as_flattened(), b"\0\0CST\0"].concat();
    for (name, code) in [("Etc/GMT-8", 0), ("Etc/UTC", 64)] {
        std::fs::write(home.path().join(name), &zone).unwrap();
        let mut command = clean(TENURE, home.path());
        command.env("TZDIR", home.path()).env("TZ", name);
        assert_eq!(run(command.args(["schedule", "--dry-run", "@daily"])).code, code, "{name}");
    }
}

#[test]
fn time_without_any_scheduler_is_made_up() {
    let site = Site::new(vec![Server::start()]);
    drop(start(&site.servers[0], &NIGHTLY, CONTROLLED));
    site.set_date("03-29T07:00");
    assert_eq!(start(&site.servers[0], &NIGHTLY, CONTROLLED).line(), "2030-03-29T02:15:00+01:00");
}

#[test]
fn idle_scheduler_has_no_session_and_takes_the_zone_of_the_first() {
    let server = Server::start();
    for (zone, signal) in [("Asia/Tokyo", Signal::TERM), ("America/New_York", Signal::INT)] {
        let mut idle = Process::start(schedule(&server, &RARELY[1..], "echo ran").env("TZ", zone));
        idle.wait_for_error("in time zone Asia/Tokyo");
        assert_eq!(server.stdout_of(&["sessions", "ls"]), "");
        idle.signal(signal);
        let done = idle.end();
        assert_eq!((done.code, done.stdout.as_str()), (0, ""));
    }
    assert!(job(&server)["state"] == "ok" && runs(&server).is_empty());
}

#[test]
fn scheduler_outlasts_an_outage_at_its_start() {
    let mut server = Server::start();
    server.kill();
    let words = [EACH_SECOND, "--connect-timeout", "500ms"];
    let mut scheduler = Process::start(&mut schedule(&server, &words, "echo ran"));
    scheduler.wait_for_error("waiting for");
    server.start_again();
    scheduler.wait_for_error("the server responds again");
    assert_eq!(scheduler.line(), "ran");
}

#[test]
fn scheduler_reaps_orphans_as_the_first_process_of_a_container() {
    let server = Server::start();
    let adopt = format!("syscall({SYS_prctl}, {PR_SET_CHILD_SUBREAPER}, 1, 0, 0, 0); exec @ARGV");
    let mut command = server.program("perl");
    command.args(["-e", &adopt, TENURE, "schedule", "report", EACH_SECOND, "--time-zone", "UTC"]);
    let mut scheduler = Process::start(command.args(["--", "sh", "-c", "sleep 0.3 & echo $!"]));
    let orphan = scheduler.line();
    eventually("nothing is left of the orphan", || !Path::new("/proc").join(&orphan).exists());
    assert!(!scheduler.has_ended());
}

#[test]
fn mistakes_end_a_scheduler_at_its_start() {
    let server = Server::start();
    let expect = |command: &mut Command, code, words: &str| {
        let done = run(command);
        assert!(
            done.code == code && done.stderr.contains(words),
            "{words}: {} {}",
            done.code,
            done.stderr
        );
    };
    for (words, advice) in [
        (&["61 2 * * *"][..], "the schedule '61 2 * * *'"),
        (&["0 0 30 2 *"], "never comes"),
        (&["15", "2", "a.txt", "a.txt", "a.txt"], "in quotes"),
        (&["@daily", "./report"], "after --"),
        (&["90m", "./report"], "after --"),
        (&["0 12 * * *", "30 17 * * *"], "a job has one"),
        (&["@daily", "--every", "1h"], "a job has one"),
        (&["90m", "--time-zone", "UTC"], "no time zone"),
        (&["0s"], "from 1s"),
        (&["@daily", "--time-zone", "Europe/Berln"], "--time-zone 'Europe/Berln'"),
        (&["@daily", "--ttl", "1ms"], "--ttl"),
        (&["@daily", "--hung-after", "0"], "--hung-after"),
        (&["@daily", "--overdue-after", "0"], "--overdue-after"),
    ] {
        expect(&mut schedule(&server, words, "true"), 64, advice);
    }
    let daily = |server| schedule(server, &["@daily"], "true");
    expect(daily(&server).env("TZ", "CET-1"), 64, "--time-zone");
    expect(daily(&server).env("TZ", "Europe/Berln"), 64, "--time-zone");
    expect(
        daily(&server).env_remove("TENURE_API_KEY_FILE").env("TENURE_API_KEY", "wrong"),
        77,
        "key",
    );
    expect(
        server.tenure(["schedule", "report", "@daily", "--", "./none"]).env("TZ", "UTC"),
        127,
        "./none",
    );
    assert_eq!(server.stdout_of(&["jobs"]), "");
}

#[test]
fn dry_run_prints_five_times_without_a_server() {
    let home = tempfile::tempdir().unwrap();
    for words in [&["15 2 * * MON"][..], &["report", "15 2 * * MON", "--", "echo", "ran"]] {
        let mut command = clean(TENURE, home.path());
        command.env("TENURE_URL", "memory:").env("TZ", "Asia/Tokyo");
        let done = run(command.args(["schedule", "--dry-run"]).args(words));
        let lines = Vec::from_iter(done.stdout.lines());
        assert_eq!((done.code, lines.len(), lines[0]), (0, 6, "time zone Asia/Tokyo"));
        assert!(
            lines[1..]
                .iter()
                .all(|line| line.starts_with("Mon ") && line.ends_with(" 02:15:00 +09:00"))
        );
    }
}
