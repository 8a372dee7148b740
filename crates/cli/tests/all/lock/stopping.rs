//! A command is stopped before another client can get its lock, whatever fails.

use std::fs;

use rustix::process::Signal;

use crate::server::{Process, Server, TENURE, children, eventually, is_running, kill, run};

/// For a lock that is to expire. Until then, its holder outlasts a stall of two seconds.
const SHORT_TTL: [&str; 2] = ["--ttl", "5s"];
/// For a lock that must not expire, and whose command is killed soon after SIGTERM.
const SHORT_GRACE: [&str; 4] = ["--ttl", "1h", "--grace", "250ms"];

/// Writes its token into a file as fast as it can, and ignores SIGTERM.
const STUBBORN: &str =
    "trap '' TERM; echo $$; while :; do echo $TENURE_TOKEN >> fenced; sleep 0.005; done";
/// Writes like `STUBBORN`, in a process group of its own, as a job of a shell with job control.
const JOB: &str = "set -m; (trap '' TERM; echo $BASHPID; while :; do echo $TENURE_TOKEN >> fenced; \
    [ $said ] || echo; said=1; sleep 0.005; done) & wait";
/// Writes like `STUBBORN`, as a daemon: in a session of its own, without its parent. Bash would ignore a SIGINT that
/// arrives before the subshell has ended, so the signal has a trap.
const DAEMON: &str = "trap 'exit 130' INT; (setsid bash -c 'trap \"\" TERM; echo $$; while :; do \
    echo $TENURE_TOKEN >> fenced; [ $said ] || echo; said=1; sleep 0.005; done' &); sleep 1000 & wait";
/// Prints its process id once another process of its group runs, and waits.
const PATIENT: &str = "sleep 1000 & echo $$; wait";

fn holder(server: &Server, flags: &[&str], script: &str) -> (Process, u32) {
    let mut command = server.tenure(["lock", "deploy"]);
    command.args(flags).args(["--", "sh", "-c", script]);
    let mut process = Process::start(&mut command);
    let id = process.line().parse().unwrap();
    (process, id)
}

/// A command of bash that prints the process id of its writer, and an empty line once the writer writes.
fn bash(server: &Server, flags: &[&str], script: &str) -> (Process, u32) {
    let mut command = server.tenure(["lock", "deploy"]);
    command.args(flags).args(["--", "bash", "-c", script]);
    let mut process = Process::start(&mut command);
    let id = process.line().parse().unwrap();
    (process, id)
}

/// Asserts that no older token was written after a newer one.
fn assert_fenced(server: &Server) {
    let text = fs::read_to_string(server.file("fenced")).unwrap();
    let tokens: Vec<u64> = text.lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted(), "two holders wrote at once: {tokens:?}");
    assert!(tokens.first() < tokens.last(), "only one holder wrote");
}

#[test]
pub(crate) fn command_ends_when_its_wrapper_is_killed() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &SHORT_GRACE, PATIENT);
    let group = command;
    wrapper.signal(Signal::KILL);
    eventually("the command is gone", || !is_running(command));
    eventually("its group is gone", || members(group).is_empty());
}

#[test]
pub(crate) fn stopped_command_gets_sigterm_when_its_wrapper_is_killed() {
    let server = Server::start();
    let script =
        "trap 'echo yes > told; exit' TERM; echo $$; kill -STOP $$; while :; do sleep 0.01; done";
    let (wrapper, command) = holder(&server, &["--ttl", "10m"], script);
    eventually("it is stopped", || {
        fs::read_to_string(format!("/proc/{command}/stat")).unwrap().contains(") T ")
    });
    wrapper.signal(Signal::KILL);
    eventually("the command is gone, long before its time", || !is_running(command));
    assert_eq!(fs::read_to_string(server.file("told")).unwrap(), "yes\n");
}

#[test]
pub(crate) fn no_kill_keeps_the_command_when_its_wrapper_is_killed() {
    let server = Server::start();
    let (wrapper, command) =
        holder(&server, &[&SHORT_TTL[..], &["--no-kill"]].concat(), "echo $$; exec sleep 1000");
    wrapper.signal(Signal::KILL);
    let next = run(&mut server.tenure(["lock", "deploy", "--", "true"]));
    assert_eq!(next.code, 0, "{}", next.stderr);
    assert!(is_running(command));
    kill(command, Signal::KILL);
    eventually("the command is gone", || !is_running(command));
}

#[test]
pub(crate) fn command_of_a_killed_wrapper_ends_before_the_next_grant() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &SHORT_TTL, STUBBORN);
    wrapper.signal(Signal::KILL);
    next_holder_writes(&server);
    assert!(!is_running(command));
    assert_fenced(&server);
}

#[test]
pub(crate) fn command_of_a_frozen_wrapper_ends_before_the_next_grant() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &SHORT_TTL, STUBBORN);
    wrapper.signal(Signal::STOP);
    next_holder_writes(&server);
    assert!(!is_running(command));
    assert_fenced(&server);
    wrapper.signal(Signal::CONT);
    let done = wrapper.end();
    assert_eq!(done.code, 75, "{}", done.stderr);
}

#[test]
fn background_jobs_end_when_the_wrapper_is_killed() {
    let server = Server::start();
    for script in [JOB, DAEMON] {
        fs::write(server.file("fenced"), "").unwrap();
        let (mut wrapper, writer) = bash(&server, &SHORT_TTL, script);
        assert!(wrapper.line().is_empty(), "the writer writes");
        wrapper.signal(Signal::KILL);
        next_holder_writes(&server);
        assert!(!is_running(writer), "{script}");
        assert_fenced(&server);
    }
}

#[test]
fn failed_command_leaves_only_detached_processes() {
    let server = Server::start();
    let script = "started() { \"$@\" sh -c 'echo $$; exec sleep 60 >/dev/null' 2>/dev/null & }
        attached=$(started env) scrubbed=$(started env -i) stubborn=$(trap '' TERM; started setsid)
        echo $attached $scrubbed $stubborn $(started env -u TENURE_LEASE); exit 3";
    let done =
        run(&mut server.tenure(["lock", "deploy", "--grace", "100ms", "--", "sh", "-c", script]));
    let ids = Vec::from_iter(done.stdout.split_whitespace().map(|id| id.parse().unwrap()));
    let running = Vec::from_iter(ids.iter().copied().map(is_running));
    ids.into_iter().filter(|id| is_running(*id)).for_each(|id| kill(id, Signal::KILL));
    assert_eq!((done.code, running), (3, vec![false, false, false, true]), "{}", done.stderr);
    assert!(done.stderr.contains("stopping its remaining processes"), "{}", done.stderr);
}

#[test]
fn failed_command_can_finish_its_log() {
    let server = Server::start();
    let script = "exec > >(sleep 0.5; cat); echo FATAL; exit 3";
    let done = run(&mut server.tenure(["lock", "deploy", "--", "bash", "-c", script]));
    assert_eq!((done.code, &*done.stdout, &*done.stderr), (3, "FATAL\n", ""));
}

/// The test is the service manager, and signals all processes of a unit.
#[test]
fn stop_of_a_unit_gives_each_process_one_sigterm() {
    let server = Server::start();
    // The outer shell dies of the signal. The inner one ends when its grace is over.
    let script = "sh -c 'trap \"echo SIGTERM\" TERM; echo $$; while :; do read line; done'; true";
    let mut command = server.tenure(["lock", "deploy", "--grace", "1s", "--", "sh", "-c", script]);
    command.env("INVOCATION_ID", "1").env("MANAGERPID", std::process::id().to_string());
    let mut wrapper = Process::start(&mut command);
    let inner = wrapper.line().parse().unwrap();
    let watchdog = children(wrapper.id())[0];
    let outer = children(watchdog)[0];
    kill(inner, Signal::TERM);
    assert_eq!(wrapper.line(), "SIGTERM");
    [watchdog, outer].into_iter().for_each(|id| kill(id, Signal::TERM));
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.end().stdout, "");
}

#[test]
fn command_gets_the_name_with_and_without_the_prefix() {
    let mut server = Server::start();
    server.url += "?prefix=team/";
    let names =
        server.stdout_of(&["lock", "a", "--", "printenv", "TENURE_LOCK", "TENURE_FULL_NAME"]);
    assert_eq!(names, "a\nteam/a\n");
    assert!(server.stdout_of(&["acquire", "b", "--export"]).contains("TENURE_FULL_NAME=team/b"));
}

#[test]
fn background_jobs_end_when_the_watchdog_is_frozen() {
    let server = Server::start();
    let (wrapper, writer) = bash(&server, &SHORT_TTL, JOB);
    kill(children(wrapper.id())[0], Signal::STOP);
    server.signal(Signal::KILL);
    assert_eq!(wrapper.end().code, 75);
    eventually("the job is gone", || !is_running(writer));
}

#[test]
pub(crate) fn command_ends_when_its_watchdog_is_killed() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &[], PATIENT);
    let watchdog = children(wrapper.id())[0];
    assert_ne!(watchdog, command);
    kill(watchdog, Signal::KILL);
    let done = wrapper.end();
    assert_eq!(done.code, 137, "{}", done.stderr);
    assert!(done.stderr.contains("watchdog"), "{}", done.stderr);
    assert!(!is_running(command));
    eventually("its group is gone", || members(command).is_empty());
    assert_eq!(run(&mut server.tenure(["-q", "who", "deploy"])).code, 1, "deploy is free");
}

#[test]
fn command_ends_when_its_watchdog_is_killed_and_the_wrapper_frozen() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &["--ttl", "1h"], PATIENT);
    let watchdog = children(wrapper.id())[0];
    wrapper.signal(Signal::STOP);
    kill(watchdog, Signal::KILL);
    eventually("the command is gone", || !is_running(command));
    // The wrapper would have ended the rest of the group.
    members(command).into_iter().for_each(|left| kill(left, Signal::KILL));
}

#[test]
pub(crate) fn command_of_a_lost_lock_ends_when_the_watchdog_is_frozen() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &SHORT_TTL, PATIENT);
    kill(children(wrapper.id())[0], Signal::STOP);
    server.signal(Signal::KILL);
    let done = wrapper.end();
    assert_eq!(done.code, 75, "{}", done.stderr);
    eventually("the command is gone", || !is_running(command));
}

#[test]
pub(crate) fn command_is_stopped_in_time_when_the_server_dies() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &SHORT_TTL, PATIENT);
    server.signal(Signal::KILL);
    let done = wrapper.end();
    assert_eq!(done.code, 75, "{}", done.stderr);
    assert!(
        done.stderr.contains("deploy") && done.stderr.contains("command stopped"),
        "{}",
        done.stderr
    );
    assert!(!is_running(command));
}

#[test]
fn lock_survives_a_crash_and_restart_of_the_server() {
    let mut server = Server::start();
    let script = "echo $$; read line; echo \"went on with $TENURE_TOKEN\"";
    let (mut wrapper, _) = holder(&server, &[], script);
    let waiter = Process::start(&mut server.tenure(["lock", "deploy", "--", "echo", "next"]));
    server.await_waiters("deploy", 1);
    let token = server.json(&["who", "deploy"])[0]["token"].to_string();
    server.kill_and_start_again();
    server.await_waiters("deploy", 1);
    wrapper.write("\n");
    assert_eq!(wrapper.line(), format!("went on with {token}"));
    let done = wrapper.end();
    assert_eq!((done.code, done.stderr.as_str()), (0, ""));
    let next = waiter.end();
    assert_eq!((next.code, next.stdout.as_str()), (0, "next\n"), "{}", next.stderr);
}

#[test]
fn command_may_run_longer_than_the_ttl() {
    let server = Server::start();
    let done = run(server.tenure(["lock", "deploy"]).args(SHORT_TTL).args(["--", "sleep", "8"]));
    assert_eq!(done.code, 0, "{}", done.stderr);
}

#[test]
pub(crate) fn command_gets_the_grace_period_before_sigkill() {
    let server = Server::start();
    let script = "trap 'echo tidied; exit 0' TERM; echo $$; while :; do sleep 0.02; done";
    let (mut wrapper, _) = holder(&server, &["--ttl", "8s", "--grace", "3s"], script);
    server.signal(Signal::KILL);
    assert_eq!(wrapper.line(), "tidied");
    assert_eq!(wrapper.end().code, 75);
}

#[test]
pub(crate) fn broken_lock_stops_the_command_and_names_the_operator() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &[], PATIENT);
    let token = server.json(&["who", "deploy"])[0]["token"].to_string();
    server.stdout_of(&["break", "deploy", "--token", &token, "--reason", "host died"]);
    let done = wrapper.end();
    assert_eq!(done.code, 75, "{}", done.stderr);
    let message = "tenure: deploy lost (broken by api-key: \"host died\"); command stopped\n";
    assert_eq!(done.stderr, message);
    assert!(!is_running(command));
}

#[test]
pub(crate) fn broken_lock_ends_the_command_soon_despite_a_long_grace_period() {
    let server = Server::start();
    let (wrapper, command) = holder(&server, &["--ttl", "1h", "--grace", "30m"], STUBBORN);
    let token = server.json(&["who", "deploy"])[0]["token"].to_string();
    server.stdout_of(&["break", "deploy", "--token", &token, "--reason", "test"]);
    assert_eq!(wrapper.end().code, 75);
    assert!(!is_running(command));
}

#[test]
pub(crate) fn no_kill_reports_the_loss_and_keeps_the_command() {
    let server = Server::start();
    let script = "echo $$; read line; echo went on";
    let (mut wrapper, command) = holder(&server, &["--no-kill"], script);
    let token = server.json(&["who", "deploy"])[0]["token"].to_string();
    server.stdout_of(&["break", "deploy", "--token", &token, "--reason", "test"]);
    assert_eq!(run(&mut server.tenure(["lock", "deploy", "--", "true"])).code, 0);
    assert!(is_running(command));
    wrapper.write("\n");
    assert_eq!(wrapper.line(), "went on");
    let done = wrapper.end();
    assert_eq!(done.code, 75);
    assert!(done.stderr.contains("--no-kill"), "{}", done.stderr);
}

#[test]
pub(crate) fn signals_to_the_watchdog_reach_the_command() {
    let server = Server::start();
    let script = "trap 'echo heard; exit 0' USR1; echo $$; while :; do sleep 0.01; done";
    let (mut wrapper, command) = holder(&server, &[], script);
    let watchdog = children(wrapper.id())[0];
    assert_ne!(watchdog, command);
    kill(watchdog, Signal::USR1);
    assert_eq!(wrapper.line(), "heard");
    assert_eq!(wrapper.end().code, 0);
}

#[test]
fn watchdog_reaps_orphans() {
    let server = Server::start();
    // Each of them loses its parent while it runs.
    let script = "for i in 1 2 3 4 5; do (sleep 0.1 &); done; echo $$; read line";
    let (mut wrapper, command) = holder(&server, &[], script);
    let watchdog = children(wrapper.id())[0];
    eventually("only the command is left", || children(watchdog) == [command]);
    wrapper.write("\n");
    assert_eq!(wrapper.end().code, 0);
}

#[test]
pub(crate) fn background_process_survives_a_normal_exit() {
    let server = Server::start();
    let script = "sleep 1000 >/dev/null 2>&1 </dev/null & echo $!";
    let done = run(&mut server.tenure(["lock", "x", "--", "sh", "-c", script]));
    assert_eq!(done.code, 0);
    let left: u32 = done.stdout.trim().parse().unwrap();
    assert!(is_running(left));
    kill(left, Signal::KILL);
}

#[test]
fn leftovers_of_a_signalled_command_end_before_the_next_grant() {
    let server = Server::start();
    for (signal, script) in [(Signal::TERM, JOB), (Signal::INT, DAEMON), (Signal::HUP, JOB)] {
        fs::write(server.file("fenced"), "").unwrap();
        let (mut wrapper, writer) = bash(&server, &SHORT_GRACE, script);
        assert!(wrapper.line().is_empty(), "the writer writes");
        wrapper.signal(signal);
        next_holder_writes(&server);
        assert!(!is_running(writer), "{signal:?}: {script}");
        assert_fenced(&server);
        let done = wrapper.end();
        assert_eq!((done.code, done.stderr.as_str()), (128 + signal.as_raw(), ""));
    }
}

#[test]
fn leftovers_end_when_the_command_handles_the_signal() {
    let server = Server::start();
    let script = format!("trap 'exit 3' TERM; {JOB}");
    let (mut wrapper, writer) = bash(&server, &SHORT_GRACE, &script);
    assert!(wrapper.line().is_empty(), "the writer writes");
    wrapper.signal(Signal::TERM);
    next_holder_writes(&server);
    assert!(!is_running(writer));
    assert_fenced(&server);
    let done = wrapper.end();
    assert_eq!((done.code, done.stderr.as_str()), (3, ""));
}

#[test]
fn leftovers_of_a_killed_command_end_before_the_next_grant() {
    let server = Server::start();
    let (mut wrapper, writer) = bash(&server, &SHORT_GRACE, JOB);
    assert!(wrapper.line().is_empty(), "the writer writes");
    let watchdog = children(wrapper.id())[0];
    kill(children(watchdog)[0], Signal::KILL);
    next_holder_writes(&server);
    assert!(!is_running(writer));
    assert_fenced(&server);
    assert_eq!(wrapper.end().code, 137);
}

#[test]
pub(crate) fn group_of_a_signalled_command_ends_before_the_next_grant() {
    let server = Server::start();
    let script = JOB.strip_prefix("set -m; ").unwrap();
    let (mut wrapper, writer) = bash(&server, &SHORT_GRACE, script);
    assert!(wrapper.line().is_empty(), "the writer writes");
    wrapper.signal(Signal::TERM);
    next_holder_writes(&server);
    assert!(!is_running(writer));
    assert_fenced(&server);
    let done = wrapper.end();
    assert_eq!((done.code, done.stderr.as_str()), (143, ""));
}

#[test]
pub(crate) fn ignored_signal_stays_ignored() {
    let server = Server::start();
    let mut nohup = server.program("nohup");
    let script = "kill -HUP $$; echo ready; read line";
    let mut wrapper = Process::start(nohup.args([TENURE, "lock", "x", "--", "sh", "-c", script]));
    assert_eq!(wrapper.line(), "ready");
    wrapper.signal(Signal::HUP);
    wrapper.write("\n");
    assert_eq!(wrapper.end().code, 0);
}

/// Waits for the lock, then writes once.
fn next_holder_writes(server: &Server) {
    let script = "echo $TENURE_TOKEN >> fenced";
    let done = run(&mut server.tenure(["lock", "deploy", "--", "sh", "-c", script]));
    assert_eq!(done.code, 0, "{}", done.stderr);
}

/// The processes of a group that still run.
fn members(group: u32) -> Vec<u32> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    ids.filter(|id| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        let rest = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
        let of_group = rest.split(' ').nth(2) == Some(group.to_string().as_str());
        of_group && is_running(*id)
    })
    .collect()
}
