//! Servers that are unavailable for a while or do not exist.

use std::net::TcpListener;

use rustix::process::Signal;

use crate::server::{Process, Server, TENURE, children, eventually, is_running, run};

#[test]
fn waiter_survives_a_server_restart() {
    let mut server = Server::start();
    let script = "echo in; read line";
    let mut holder = Process::start(&mut server.tenure(["lock", "x", "--", "sh", "-c", script]));
    assert_eq!(holder.line(), "in");
    let flags = ["-v", "--connect-timeout", "0.3", "lock", "x", "--", "echo", "mine"];
    let mut waiter = Process::start(&mut server.tenure(flags));
    server.await_waiters("x", 1);
    server.signal(Signal::TERM);
    server.wait();
    waiter.wait_for_error("waiting for");
    // Real time: the outage must outlast --connect-timeout, which applies only to a server that was never reached.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(!waiter.has_ended());
    server.start_again();
    holder.write("\n");
    assert_eq!(holder.end().code, 0);
    let done = waiter.end();
    assert_eq!((done.code, done.stdout.as_str()), (0, "mine\n"), "{}", done.stderr);
}

#[test]
fn once_outlasts_a_reboot_of_a_single_node() {
    let mut server = Server::start();
    let line = ["once", "backup", "--every", "1d", "--", "sh", "-c", "echo on; read line"];
    let mut job = Process::start(&mut server.tenure(line));
    assert_eq!(job.line(), "on");
    // With the default TTL of `lock`, which the outage outlasts.
    let line = ["lock", "other", "--", "sh", "-c", "echo on; read line"];
    let mut other = Process::start(&mut server.tenure(line));
    assert_eq!(other.line(), "on");
    server.kill();
    assert_eq!(other.end().code, 75);
    server.start_again();
    job.write("\n");
    let done = job.end();
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert_eq!(server.json(&["why", "backup"])["history"][0]["ended"], "released");
}

#[test]
fn history_shows_that_a_command_was_stopped() {
    let mut server = Server::start();
    let script = "trap 'echo stopped; exit' TERM; echo on; while :; do sleep 0.02; done";
    let flags = ["--ttl", "20s", "--grace", "10s", "--note", "ann"];
    let mut job = server.tenure(["lock", "backup"]);
    let mut job = Process::start(job.args(flags).args(["--", "sh", "-c", script]));
    assert_eq!(job.line(), "on");
    server.kill();
    assert_eq!(job.line(), "stopped");
    // The server returns within the grace period, so it still has the grant.
    server.start_again();
    assert_eq!(job.end().code, 75);
    let past = &server.json(&["why", "backup"])["history"][0];
    assert_eq!(past["note"], "stopped, lock lost: ann", "{past}");
}

#[test]
fn signal_ends_the_wait_for_a_release() {
    let mut server = Server::start();
    let line = ["once", "backup", "--every", "1d", "--", "sh", "-c", "echo on; read line"];
    let mut job = Process::start(&mut server.tenure(line));
    assert_eq!(job.line(), "on");
    server.kill();
    job.write("\n");
    eventually("the command and its watchdog are gone", || {
        children(job.id()).into_iter().all(|child| !is_running(child))
    });
    eventually("it ends long before its TTL", || {
        job.signal(Signal::INT);
        job.has_ended()
    });
    let done = job.end();
    assert_eq!(done.code, 0);
    assert!(done.stderr.contains("did not confirm its outcome"), "{}", done.stderr);
}

#[test]
fn waiter_queues_again_after_data_loss() {
    let mut server = Server::start();
    server.stdout_of(&["acquire", "x", "--ttl", "1h"]);
    let line = ["-v", "lock", "x", "--", "echo", "mine"];
    let mut waiter = Process::start(&mut server.tenure(line));
    waiter.wait_for_error("you are 1st");
    server.kill();
    waiter.wait_for_error("waiting for");
    let key = std::fs::read(server.file("data/api-key")).unwrap();
    std::fs::remove_dir_all(server.file("data")).unwrap();
    std::fs::create_dir(server.file("data")).unwrap();
    std::fs::write(server.file("data/api-key"), key).unwrap();
    server.start_again();
    let done = waiter.end();
    assert_eq!((done.code, done.stdout.as_str()), (0, "mine\n"), "{}", done.stderr);
}

#[test]
fn lock_lost_after_key_removal_names_the_key_file() {
    let server = Server::start();
    let key = server.stdout_of(&["-q", "keys", "add", "job", "--role", "lock"]);
    std::fs::write(server.file("job-key"), key).unwrap();
    let line = ["lock", "--ttl", "6s", "x", "--", "sh", "-c", "echo in; sleep 60"];
    let mut command = server.tenure(line);
    let mut holder = Process::start(command.env("TENURE_API_KEY_FILE", server.file("job-key")));
    assert_eq!(holder.line(), "in");
    server.stdout_of(&["keys", "rm", "job"]);
    let done = holder.end();
    assert_eq!(done.code, 75, "{}", done.stderr);
    let last = done.stderr.lines().last().unwrap();
    assert!(last.contains("lost") && last.contains("job-key"), "{}", done.stderr);
}

#[test]
fn unreachable_server_is_reported_with_a_hint() {
    let mut server = Server::start();
    server.kill();
    let mut watched =
        Process::start(&mut server.tenure(["-v", "--connect-timeout", "1h", "status"]));
    watched.wait_for_error("waiting for");
    drop(watched);
    let done = run(&mut server.tenure(["--connect-timeout", "0.3", "status"]));
    assert_eq!(done.code, 69, "{}", done.stderr);
    assert!(done.stderr.contains("tenure serve"), "{}", done.stderr);
    assert_eq!(done.stderr.lines().count(), 1, "{}", done.stderr);
}

#[test]
fn silent_server_is_not_reported_as_responding() {
    let mut server = Server::start();
    server.stdout_of(&["acquire", "x", "--ttl", "1h"]);
    let line = "-v acquire x --ttl=5s --wait=6s --connect-timeout=1s";
    let mut waiter = Process::start(&mut server.tenure(line.split(' ')));
    server.await_waiters("x", 1);
    server.kill();
    waiter.wait_for_error("waiting for the server");
    let _silent = TcpListener::bind(server.url.trim_start_matches("http://")).unwrap();
    let done = waiter.end();
    assert!(done.code == 69 && !done.stderr.contains("responds again"), "{}", done.stderr);
}

#[test]
fn once_without_a_wait_has_the_time_limit_of_the_command() {
    let server = Server::start();
    // A missing program delays the start, so the server can stop after its first response.
    let line = "once x --every=1h --connect-timeout=1s -- ./missing";
    let mut job = Process::start(&mut server.tenure(line.split(' ')));
    job.wait_for_error("is missing");
    server.signal(Signal::STOP);
    let done = job.end();
    server.signal(Signal::CONT);
    assert!(done.code == 69 && done.stderr.contains("is unavailable after"), "{}", done.stderr);
}

#[test]
fn url_with_a_wrong_path_exits_with_65() {
    let server = Server::start();
    let url = format!("{}/v1", server.url);
    for line in [&["lock", "-n", "x", "--", "true"][..], &["check", "x", "1"], &["who", "x"]] {
        let done = run(&mut server.tenure([&["--url", &url], line].concat()));
        assert_eq!(done.code, 65, "{line:?}: {}", done.stderr);
        assert!(done.stderr.contains(&url), "{line:?}: {}", done.stderr);
    }
}

#[test]
fn conflict_with_exit_code_0_prints_nothing() {
    let server = Server::start();
    server.stdout_of(&["acquire", "x"]);
    for quiet in [
        &["lock", "-n", "-E", "0"][..],
        &["lock", "-w", "0.1", "-E", "0"],
        &["-q", "lock", "-n"],
        &["-q", "acquire", "-n"],
    ] {
        let command: &[&str] = if quiet.contains(&"lock") { &["x", "--", "true"] } else { &["x"] };
        let done = run(&mut server.tenure([quiet, command].concat()));
        assert_eq!(done.stderr, "", "{quiet:?}");
    }
    let told = run(&mut server.tenure(["lock", "-n", "x", "--", "true"]));
    assert!(told.code == 1 && told.stderr.contains("not acquired"), "{}", told.stderr);
    let verbose = run(&mut server.tenure(["-v", "lock", "-n", "-E", "0", "x", "--", "true"]));
    assert!(verbose.stderr.contains("not acquired"), "{}", verbose.stderr);
}

#[test]
fn unreadable_home_of_another_user_is_ignored() {
    if !rustix::process::getuid().is_root() {
        // Only root can become another user.
        return;
    }
    let server = Server::start();
    let closed = server.file("closed");
    std::fs::create_dir(&closed).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    std::fs::set_permissions(&closed, mode).unwrap();
    let key = std::fs::read_to_string(server.file("data/api-key")).unwrap();
    let mut command = server.program("setpriv");
    command.args(["--reuid", "65534", "--clear-groups", TENURE, "ls"]).current_dir("/");
    command.env_remove("TENURE_API_KEY_FILE").env("TENURE_API_KEY", key.trim());
    let done = run(command.env("XDG_CONFIG_HOME", &closed));
    assert_eq!(done.code, 0, "{}", done.stderr);
}
