//! `tenure once`, `tenure schedule` and `tenure jobs`.

mod nights;
mod restarts;
mod schedule;

use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::server::{Process, Server, eventually, run};

/// Its periods end only every four years.
const RARELY: [&str; 2] = ["--schedule", "0 0 29 2 *"];

fn once(server: &Server, flags: &[&str], script: &str) -> Command {
    server.tenure([&["once", "report"], flags, &["--", "sh", "-c", script]].concat())
}

/// The exit status of `show` depends on the state.
fn job(server: &Server) -> Value {
    let done = run(&mut server.tenure(["--json", "jobs", "show", "report"]));
    serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{}", done.stderr))
}

/// Kind and outcome of each run, oldest first.
fn runs(server: &Server) -> Vec<String> {
    let describe = |run: &Value| {
        format!("{} {}", run["kind"].as_str().unwrap(), run["outcome"].as_str().unwrap())
    };
    job(server)["runs"].as_array().unwrap().iter().rev().map(describe).collect()
}

#[test]
fn wrong_schedule_is_rejected_by_the_name_of_its_flag() {
    let server = Server::start();
    for (flags, words) in [
        (&["--schedule", "61 2 * * *"][..], ["--schedule", "61 2 * * *"]),
        (
            &["--schedule", "0 2 * * *", "--time-zone", "Europe/Berln"],
            ["--time-zone", "Europe/Berln"],
        ),
        (&["--schedule", "0 2 * * *", "--every", "1d"], ["--schedule", "--every"]),
        (&["--schedule", "CRON_TZ=Asia/Tokyo 0 2 * * *"], ["--schedule", "--time-zone"]),
        (&["--every", "1d", "--ttl", "1ms"], ["--ttl", "TENURE_TTL"]),
    ] {
        let done = run(&mut once(&server, flags, "echo ran"));
        assert_eq!((done.code, done.stdout.as_str()), (64, ""), "{}", done.stderr);
        assert!(words.iter().all(|word| done.stderr.contains(word)), "{}", done.stderr);
    }
    assert_eq!(server.stdout_of(&["jobs"]), "");
}

#[test]
fn cron_is_warned_of_a_day_with_a_weekday_only_at_the_first_run() {
    let server = Server::start();
    let flags = ["--schedule", "0 0 1 * 1", "--time-zone", "UTC"];
    assert_eq!(
        [(); 2].map(|()| run(&mut once(&server, &flags, "true")).stderr.is_empty()),
        [false, true]
    );
}

#[test]
fn job_stays_listed_while_its_lock_is_used_between_runs() {
    for server in [Server::start(), Server::start_over("sqlite:locks.db")] {
        run(&mut once(&server, &RARELY, "true"));
        let who = server.stdout_of(&["who", "report"]);
        assert!(who.starts_with("report: not held; its job is due in"), "{who}");
        let held = server.stdout_of(&["lock", "-n", "report", "--", "tenure", "ls", "--jobs"]);
        assert!(held.contains("report"), "{held}");
        assert!(server.stdout_of(&["ls", "--jobs"]).contains("report"));
    }
}

#[test]
fn run_whose_command_releases_the_lock_has_finished() {
    let server = Server::start();
    run(&mut once(&server, &RARELY, "tenure release report"));
    assert_eq!(runs(&server), ["scheduled finished"]);
}

#[test]
fn another_schedule_is_reported_without_a_terminal() {
    let server = Server::start();
    run(&mut once(&server, &RARELY, "true"));
    let other = run(&mut once(&server, &["-q", "--schedule", "1 0 29 2 *"], "true"));
    assert!(other.stderr.contains("'1 0 29 2 *' (UTC) here, but '0 0 29 2 *'"), "{}", other.stderr);
}

#[test]
fn monitor_sees_a_failed_job_until_it_is_removed() {
    let server = Server::start();
    assert_eq!(run(&mut once(&server, &RARELY, "exit 3")).code, 3);
    let listed = run(&mut server.tenure(["jobs"]));
    let fields = Vec::from_iter(listed.stdout.trim_end().split('\t'));
    assert_eq!((listed.code, &fields[..3]), (1, &["report", "failed", "-"][..]));
    assert_eq!((fields[7], fields[9]), ("failed", "0 0 29 2 * (UTC)"));
    assert_eq!(server.stdout_of(&["jobs", "report", "--state", "HUNG,overdue"]), "");
    assert_eq!(run(&mut server.tenure(["jobs", "raport", "--state", "failed"])).code, 1);
    server.stdout_of(&["jobs", "remove", "report"]);
    assert_eq!(server.stdout_of(&["jobs"]), "");
}

#[test]
fn many_jobs_are_removed_by_name_or_prefix() {
    let server = Server::start();
    for name in ["a", "b", "mail/1", "mail/2", "report"] {
        server.stdout_of(&["once", name, "--every", "1d", "--", "true"]);
    }
    let remove =
        |words: &[&str]| run(&mut server.tenure([&["jobs", "remove"], words].concat())).code;
    for unclear in [&["--prefix", ""][..], &["--state", "ok"], &["report", "--state", "failed"]] {
        assert!(remove(unclear) > 1, "{unclear:?}");
    }
    assert_eq!(remove(&["a", "missing", "b"]), 1);
    assert_eq!(remove(&["--prefix", "mail/", "--state", "overdue"]), 1);
    assert_eq!(remove(&["--prefix", "mail/"]), 0);
    assert!(server.stdout_of(&["jobs"]).starts_with("report\t"));
}

#[test]
fn repeated_request_gives_one_rerun() {
    let server = Server::start();
    run(&mut once(&server, &RARELY, "exit 3"));
    let token = job(&server)["runs"][0]["token"].to_string();
    let request = ["jobs", "rerun", "report", "--reason", "fixed", "--token", &token];
    server.stdout_of(&request);
    server.stdout_of(&request);
    run(&mut once(&server, &RARELY, "true"));
    assert_eq!(run(&mut server.tenure(request)).code, 1);
    run(&mut once(&server, &RARELY, "true"));
    assert_eq!(runs(&server), ["scheduled failed", "rerun finished"]);
}

#[test]
fn retries_are_bounded() {
    let server = Server::start();
    let start = |()| run(&mut once(&server, &["--every", "1d", "--retries", "1"], "exit 3")).code;
    assert_eq!([(); 3].map(start), [3, 3, 1]);
    assert_eq!(runs(&server), ["scheduled failed", "retry failed"]);
}

#[test]
fn hung_run_is_reported_and_a_killed_one_is_not_finished() {
    let server = Server::start();
    let flags = ["--every", "1d", "--hung-after", "1ms", "--ttl", "8s"];
    let mut running = Process::start(&mut once(&server, &flags, "echo on; read line"));
    assert_eq!(running.line(), "on");
    eventually("it is hung", || job(&server)["state"] == "hung");
    running.signal(Signal::KILL);
    eventually("it is lost", || runs(&server) == ["scheduled lost"]);
}

#[test]
fn interrupted_run_is_not_finished_although_it_exits_with_0() {
    let server = Server::start();
    let script = "trap 'exit 0' TERM HUP; echo on; while :; do sleep 0.02; done";
    for signal in [Signal::TERM, Signal::HUP] {
        let mut running =
            Process::start(&mut once(&server, &["--every", "1d", "--retries", "1"], script));
        assert_eq!(running.line(), "on");
        running.signal(signal);
        assert_eq!(running.end().code, 0);
    }
    assert_eq!(runs(&server), ["scheduled stopped", "retry finished"]);
}

#[test]
fn machine_without_the_program_starts_later_and_fails_if_no_other_has_run() {
    let server = Server::start();
    let began = Instant::now();
    let done = run(&mut server.tenure(["once", "report", "--every", "1d", "--", "./missing"]));
    assert!(began.elapsed() >= Duration::from_secs(5));
    assert!(done.code == 127 && done.stderr.contains("another machine"), "{}", done.stderr);
    assert_eq!(runs(&server), ["scheduled failed"]);
}

#[test]
fn due_start_waits_for_the_lock_across_a_restart() {
    let mut server = Server::start();
    let lease = server.json(&["acquire", "report", "--ttl", "1h"])["lease"].take();
    let mut waiting =
        Process::start(&mut once(&server, &[&RARELY[..], &["-v"]].concat(), "echo ran"));
    waiting.wait_for_error("waiting for the lock");
    server.kill_and_start_again();
    let released =
        run(server.tenure(["release", "report"]).env("TENURE_LEASE", lease.as_str().unwrap()));
    assert_eq!(released.code, 0, "{}", released.stderr);
    assert_eq!(waiting.end().stdout, "ran\n");
}

#[test]
fn due_start_gets_a_busy_lock_in_the_order_of_the_queue() {
    for servers in [vec![Server::start()], nights::Site::over_postgres().servers] {
        let (server, other) = (&servers[0], servers.last().unwrap());
        let lock =
            || Process::start(&mut server.tenure(["lock", "report", "-c", "echo on; read line"]));
        let mut holder = lock();
        assert_eq!(holder.line(), "on");
        let before = lock();
        server.await_waiters("report", 1);
        let start = Process::start(&mut once(other, &RARELY, "echo on; read line"));
        server.await_waiters("report", 2);
        let after = lock();
        server.await_waiters("report", 3);
        holder.write("\n");
        for mut next in [before, start, after] {
            assert_eq!(next.line(), "on");
            next.write("\n");
            assert_eq!(next.end().code, 0);
        }
    }
}

#[test]
fn start_is_skipped_with_a_warning_at_the_end_of_its_wait() {
    let server = Server::start_over("memory:");
    server.json(&["acquire", "report", "--ttl", "1h"]);
    for wait in ["0", "300ms"] {
        let flags = [&RARELY[..], &["-q", "-E", "7", "--wait", wait]].concat();
        let done = run(&mut once(&server, &flags, "true"));
        assert!(done.code == 7 && done.stderr.contains("--wait"), "{}", done.stderr);
    }
}

#[test]
fn skip_after_a_failure_says_so_and_fails() {
    let server = Server::start();
    let start =
        |flags: &[&str], script| run(&mut once(&server, &[&RARELY, flags].concat(), script));
    start(&[], "exit 3");
    let skipped = start(&["-q"], "true");
    assert!(skipped.code == 1 && skipped.stderr.contains("--rerun"), "{}", skipped.stderr);
    assert_eq!(start(&["-E", "7"], "true").code, 1);
    assert_eq!(start(&["--failed-exit-code", "0"], "true").code, 0);
    assert_eq!(start(&["-E", "7", "--failed-exit-code", "9"], "true").code, 9);
    start(&["--rerun"], "true");
    assert_eq!(start(&["-E", "7", "--failed-exit-code", "9"], "true").code, 7);
}

#[test]
fn quiet_hides_the_warning_about_the_expression_but_not_that_about_the_zone() {
    let server = Server::start();
    let warnings = |zone, flags: &[&str]| {
        let flags = [&["--schedule", "0 0 9 ? * 2-6"], flags].concat();
        run(once(&server, &flags, "true").env("TZ", zone)).stderr
    };
    assert!(warnings("UTC", &[]).contains("Quartz"));
    assert_eq!(warnings("UTC", &["-q"]), "");
    assert!(warnings("Europe/London", &["-q"]).contains("--time-zone"));
    assert_eq!(warnings("Europe/London", &["-q", "--time-zone", "UTC"]), "");
}

#[test]
fn command_is_told_its_time_in_the_zone_of_the_job() {
    let server = Server::start();
    let told = |flags: &[&str]| {
        let mut command = once(&server, flags, "echo ${TENURE_SCHEDULED_AT-unset}");
        run(command.env("TENURE_SCHEDULED_AT", "inherited")).stdout
    };
    let time = told(&[&RARELY[..], &["--time-zone", "Asia/Tokyo"]].concat());
    assert_eq!(&time[4..], "-02-29T00:00:00+09:00\n");
    assert_eq!(told(&["--every", "1d", "--rerun"]), "unset\n");
}

#[test]
fn new_job_takes_the_zone_of_its_machine_and_keeps_it() {
    let site = nights::Site::new(vec![Server::start()]);
    let server = &site.servers[0];
    let start = |zone, date| {
        site.set_date(date);
        let flags = ["--schedule", "0 9,17 * * *"];
        run(once(server, &flags, "echo $TENURE_SCHEDULED_AT").env("TZ", zone))
    };
    let nameless = start("CET-1", "03-28T13:00");
    assert!(nameless.code == 64 && nameless.stderr.contains("--time-zone"), "{}", nameless.stderr);
    assert_eq!(start("America/New_York", "03-28T13:00").stdout, "2030-03-28T09:00:00-04:00\n");
    let in_utc = start("UTC", "03-28T17:00");
    assert!(in_utc.stdout.is_empty() && in_utc.stderr.contains("New_York"), "{}", in_utc.stderr);
    assert_eq!(start("CET-1", "03-28T21:00").stdout, "2030-03-28T17:00:00-04:00\n");
    assert_eq!(job(server)["time_zone"], "America/New_York");
}

#[test]
fn beginning_of_a_shell_line_is_refused_on_each_machine() {
    let server = Server::start();
    run(&mut once(&server, &RARELY, "true"));
    for word in ["cd", "export", ".", "source", "KEY=secret"] {
        for subcommand in ["once", "schedule"] {
            let done =
                run(&mut server.tenure([subcommand, "report", "--every=1d", "--", word, "/"]));
            assert!(done.code == 64 && done.stderr.contains("sh -c"), "{word}: {}", done.stderr);
            assert!(!done.stderr.contains("secret"), "{}", done.stderr);
        }
    }
    assert_eq!(job(&server)["skipped"], 0);
}

#[test]
fn missed_runs_leave_one_incident() {
    for server in [Server::start(), Server::start_over("sqlite:locks.db")] {
        let site = nights::Site::new(vec![server]);
        let server = &site.servers[0];
        for date in ["03-27T03:00", "03-28T23:00", "03-31T03:00", "03-31T03:01"] {
            site.set_date(date);
            run(&mut once(server, &["--schedule", "0 3 * * *", "--time-zone", "UTC"], "true"));
        }
        eventually("it is stored", || !server.stdout_of(&["incidents"]).is_empty());
        let listed = server.stdout_of(&["incidents", "--kind", "job_missed"]);
        assert!(
            listed.starts_with("2030-03-31T03:00") && listed.ends_with("\tmissed 2 runs\n"),
            "{listed}"
        );
        assert_eq!(listed.lines().count(), 1, "{listed}");
    }
}

#[test]
fn grace_is_read_from_its_variable_and_never_fails_the_job() {
    let server = Server::start();
    let flags = ["--every", "1d", "--rerun"];
    for grace in ["1w", "nonsense"] {
        let done = run(once(&server, &flags, "true").env("TENURE_GRACE", grace));
        assert_eq!((done.code, done.stderr.as_str()), (0, ""));
    }
    // It needs longer than the default to stop.
    let mut slow = once(
        &server,
        &[&flags[..], &["--at-most", "2s"]].concat(),
        "trap '' TERM; sleep 8; echo done",
    );
    assert_eq!(run(slow.env("TENURE_GRACE", "1m")).stdout, "done\n");
}
