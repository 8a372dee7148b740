//! Several programs compete for a lock.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::server::{Process, Server, eventually, run, run_with_input};

#[test]
fn second_lock_waits_for_the_first() {
    let server = Server::start();
    let first = "echo $TENURE_TOKEN; read line";
    let mut first = Process::start(&mut server.tenure(["lock", "deploy", "--", "sh", "-c", first]));
    let first_token: u64 = first.line().parse().unwrap();

    let second = ["lock", "deploy", "--", "sh", "-c", "echo $TENURE_TOKEN"];
    let mut second = Process::start(&mut server.tenure(second));
    server.await_waiters("deploy", 1);
    assert!(!second.has_ended());

    first.write("done\n");
    assert_eq!(first.end().code, 0);
    let second_token: u64 = second.line().parse().unwrap();
    assert!(second_token > first_token, "{second_token} > {first_token}");
    assert_eq!(second.end().code, 0);
}

#[test]
fn nonblocking_lock_names_the_holder() {
    let server = Server::start();
    let _holder = hold(&server, &["--note", "ann at work"]);
    let done = run(&mut server.tenure(["lock", "-n", "deploy", "--", "true"]));
    assert_eq!(done.code, 1);
    assert!(
        done.stderr.starts_with("tenure: deploy not acquired: held by ann at work for "),
        "{}",
        done.stderr
    );
    assert!(done.stderr.ends_with("(see: tenure why deploy)\n"), "{}", done.stderr);
    assert_eq!(done.stderr.lines().count(), 1);
    let done = run(&mut server.tenure(["lock", "-w", "0", "-E", "42", "deploy", "--", "true"]));
    assert_eq!(done.code, 42);
}

#[test]
fn timed_out_wait_exits_with_the_conflict_code() {
    let server = Server::start();
    let _holder = hold(&server, &[]);
    let begun = Instant::now();
    let done = run(&mut server.tenure(["lock", "-w", "0.3", "-E", "9", "deploy", "--", "true"]));
    assert_eq!(done.code, 9, "{}", done.stderr);
    assert!(begun.elapsed() >= Duration::from_millis(300));
    assert!(done.stderr.contains("deploy not acquired"), "{}", done.stderr);
    server.await_waiters("deploy", 0);
}

#[test]
pub(crate) fn interrupted_waiter_leaves_the_queue() {
    let server = Server::start();
    let _holder = hold(&server, &[]);
    let waiter = Process::start(&mut server.tenure(["lock", "deploy", "--", "true"]));
    server.await_waiters("deploy", 1);
    waiter.signal(Signal::INT);
    assert_eq!(waiter.end().code, 130);
    assert_eq!(server.json(&["why", "deploy"])["queue_length"], 0);
}

#[test]
fn killed_waiter_does_not_block_the_queue() {
    let server = Server::start();
    let first = "echo held; read line";
    let mut first = Process::start(&mut server.tenure(["lock", "deploy", "--", "sh", "-c", first]));
    assert_eq!(first.line(), "held");
    let killed = ["lock", "--ttl", "1h", "deploy", "--", "true"];
    let killed = Process::start(&mut server.tenure(killed));
    server.await_waiters("deploy", 1);
    let last = Process::start(&mut server.tenure(["lock", "-w", "60", "deploy", "--", "true"]));
    server.await_waiters("deploy", 2);
    killed.signal(Signal::KILL);
    killed.end();
    first.write("done\n");
    assert_eq!(last.end().code, 0);
}

#[test]
fn nested_lock_of_the_same_name_is_a_deadlock() {
    let server = Server::start();
    let nested =
        ["lock", "--note", "ann", "a", "--", "tenure", "lock", "-E", "9", "a", "--", "true"];
    let done = run(&mut server.tenure(nested));
    assert_eq!(done.code, 9, "{}", done.stderr);
    assert!(done.stderr.contains("deadlock"), "{}", done.stderr);
    assert!(done.stderr.contains("has a and waits for a"), "{}", done.stderr);
    let other = ["lock", "a", "--", "tenure", "lock", "b", "--", "true"];
    assert_eq!(run(&mut server.tenure(other)).code, 0, "another lock may be taken");
}

#[test]
fn opposite_lock_order_is_a_deadlock() {
    let server = Server::start();
    let script = |then: &str| format!("echo held; read line; tenure lock {then} -- true");
    let (ab, ba) = (script("b"), script("a"));
    let mut first = Process::start(&mut server.tenure(["lock", "a", "--", "sh", "-c", &ab]));
    let mut second = Process::start(&mut server.tenure(["lock", "b", "--", "sh", "-c", &ba]));
    assert_eq!((first.line(), second.line()), ("held".into(), "held".into()));
    first.write("go\n");
    server.await_waiters("b", 1);
    second.write("go\n");
    let refused = second.end();
    assert_eq!(refused.code, 1);
    assert!(refused.stderr.contains("deadlock"), "{}", refused.stderr);
    assert_eq!(first.end().code, 0);
}

#[test]
fn verbose_waiter_prints_its_position() {
    let server = Server::start();
    let _holder = hold(&server, &["--note", "ann"]);
    let mut waiter = Process::start(&mut server.tenure(["-v", "lock", "deploy", "--", "true"]));
    let output = waiter.wait_for_error("waiting for deploy");
    assert!(output.starts_with("tenure: waiting for deploy: held by ann for "), "{output}");
    assert!(output.ends_with(", you are 1st in the queue"), "{output}");
}

#[test]
fn new_position_is_printed_on_a_new_line() {
    let server = Server::start();
    let mut holder = hold(&server, &[]);
    let first = Process::start(&mut server.tenure(["lock", "deploy", "--", "true"]));
    server.await_waiters("deploy", 1);
    let mut second = Process::start(&mut server.tenure(["-v", "lock", "deploy", "--", "true"]));
    second.wait_for_error("you are 2nd in the queue");
    first.signal(Signal::INT);
    second.wait_for_error("you are 1st in the queue");
    holder.write("\n");
    let done = second.end();
    assert_eq!((done.code, done.stderr.matches("waiting for").count()), (0, 0), "{}", done.stderr);
}

#[test]
fn shared_locks_exclude_exclusive_ones_only() {
    let server = Server::start();
    let _one = hold(&server, &["-s"]);
    assert_eq!(run(&mut server.tenure(["lock", "-ns", "deploy", "--", "true"])).code, 0);
    assert_eq!(run(&mut server.tenure(["lock", "-nx", "deploy", "--", "true"])).code, 1);
}

#[test]
fn semaphore_grants_up_to_its_permits() {
    let server = Server::start();
    let _two = hold(&server, &["--permits", "3", "--weight", "2"]);
    let one = ["lock", "-n", "--permits", "3", "deploy", "--", "true"];
    assert_eq!(run(&mut server.tenure(one)).code, 0);
    let two = ["lock", "-n", "--permits", "3", "--weight", "2", "deploy", "--", "true"];
    assert_eq!(run(&mut server.tenure(two)).code, 1);
    let other = run(&mut server.tenure(["lock", "-n", "--permits", "4", "deploy", "--", "true"]));
    assert_eq!(other.code, 64, "{}", other.stderr);
}

#[test]
fn several_locks_are_acquired_all_or_none() {
    let server = Server::start();
    let _holder = hold(&server, &[]);
    let both = ["lock", "-n", "a", "deploy", "--", "true"];
    let refused = run(&mut server.tenure(both));
    assert_eq!(refused.code, 1);
    assert_eq!(run(&mut server.tenure(["-q", "who", "a"])).code, 1, "a is free");
    let script = "echo \"$TENURE_LOCK\"; echo \"$TENURE_TOKENS\"; echo \"$TENURE_TOKEN\"";
    let done = run(&mut server.tenure(["lock", "-n", "b", "c", "--", "sh", "-c", script]));
    assert_eq!(done.code, 0, "{}", done.stderr);
    let lines: Vec<_> = done.stdout.lines().collect();
    let tokens: serde_json::Value = serde_json::from_str(lines[1]).unwrap();
    assert_eq!(lines[0], "b");
    assert_eq!(tokens["b"].to_string(), lines[2]);
    assert!(tokens["c"].is_u64());
}

#[test]
fn once_runs_once_in_its_period() {
    let server = Server::start();
    let task = ["once", "nightly", "--every", "1h", "--", "echo", "ran"];
    let first = run(&mut server.tenure(task));
    assert_eq!((first.code, first.stdout.as_str()), (0, "ran\n"), "{}", first.stderr);
    let second = run(&mut server.tenure(task));
    assert_eq!((second.code, second.stdout.as_str(), second.stderr.as_str()), (0, "", ""));
    let third = ["once", "nightly", "--every", "1h", "-E", "3", "--", "echo", "ran"];
    assert_eq!(run(&mut server.tenure(third)).code, 3);
}

#[test]
fn ttl_of_once_and_elect_comes_from_flag_variable_or_default() {
    let server = Server::start();
    let cases = [
        ("once --every 1d", "", 600),
        ("once --every 100s", "", 90),
        ("once --every 1s", "", 15),
        ("once --every 1d", "1h", 3600),
        ("once --every 1d --ttl 2m", "1h", 120),
        ("elect --value a", "", 15),
        ("elect --value a", "1h", 3600),
        ("elect --value a --ttl 2m", "1h", 120),
        ("elect --value a --ttl 20s --grace 30s", "", 60),
    ];
    for (number, (line, variable, ttl)) in cases.into_iter().enumerate() {
        let name = format!("job-{number}");
        let mut command = server.tenure(line.split(' '));
        command.args([&name, "--", "sh", "-c", "echo on; read line"]).env("TENURE_TTL", variable);
        let mut holder = Process::start(&mut command);
        assert_eq!(holder.line(), "on", "{line}");
        let holders = server.json(&["who", &name]);
        let session = server.json(&["sessions", "show", holders[0]["session"].as_str().unwrap()]);
        assert_eq!(session["ttl"].as_f64(), Some(f64::from(ttl)), "{line}, `{variable}`");
    }
}

#[test]
fn default_ttl_of_once_is_within_the_limit_of_its_key() {
    let server = Server::start();
    let key = server.stdout_of(&["-q", "keys", "add", "job", "--role", "lock", "--max-ttl", "55s"]);
    let mut once = server.tenure(["once", "t", "--every", "1m", "--", "echo", "ran"]);
    let done = run(once.env("TENURE_API_KEY", key.trim()));
    assert_eq!((done.code, done.stdout.as_str()), (0, "ran\n"), "{}", done.stderr);
}

#[test]
fn failed_once_is_not_repeated_until_an_operator_breaks_it() {
    let server = Server::start();
    let task = |status: &str| {
        let script = format!("echo ran; exit {status}");
        let line = ["once", "nightly", "--every", "1h", "--", "sh", "-c", &script];
        run(&mut server.tenure(line))
    };
    let failed = task("7");
    assert_eq!((failed.code, failed.stdout.as_str()), (7, "ran\n"), "{}", failed.stderr);
    let skipped = task("0");
    assert_eq!((skipped.code, skipped.stdout.as_str()), (1, ""), "{}", skipped.stderr);
    let message = server.stdout_of(&["break", "nightly", "--any", "--reason", "run it again"]);
    assert!(message.starts_with("nightly: it was not held; its delay has ended"), "{message}");
    assert_eq!(task("0").stdout, "ran\n");
}

#[test]
fn once_is_skipped_while_running_and_due_after_the_period() {
    let server = Server::start();
    let mut running =
        server.tenure(["once", "t", "--every", "0.5", "--", "sh", "-c", "echo on; read line"]);
    let mut running = Process::start(&mut running);
    assert_eq!(running.line(), "on");
    let task = ["once", "t", "--every", "0.5", "-E", "3", "--", "true"];
    assert_eq!(run(&mut server.tenure(task)).code, 3);
    running.write("off\n");
    assert_eq!(running.end().code, 0);
    eventually("it is due again", || run(&mut server.tenure(task)).code == 0);
}

#[test]
pub(crate) fn once_stops_the_command_after_at_most() {
    let server = Server::start();
    let task = ["once", "t", "--every", "1h", "--at-most", "0.3", "--", "sleep", "60"];
    let done = run(&mut server.tenure(task));
    assert_eq!(done.code, 128 + 15, "{}", done.stderr);
    assert!(done.stderr.contains("--at-most"), "{}", done.stderr);
}

#[test]
pub(crate) fn one_candidate_leads_and_followers_see_its_value() {
    let server = Server::start();
    let mut follower = Process::start(&mut server.tenure(["elect", "-l", "boss"]));
    let campaign = |value: &str| {
        server.tenure(["elect", "boss", "--value", value, "--", "sh", "-c", "echo led; read x"])
    };
    let mut first = Process::start(&mut campaign("http://one"));
    assert_eq!(first.line(), "led");
    assert_eq!(follower.line(), "http://one");
    let mut second = Process::start(&mut campaign("http://two"));
    server.await_waiters("boss", 1);
    first.close_input();
    assert_eq!(first.end().code, 1, "read without input says 1");
    assert_eq!(second.line(), "led");
    assert_eq!(follower.line(), "http://two");
    second.write("\n");
    assert_eq!(second.end().code, 0);
}

#[test]
pub(crate) fn recall_sends_the_configured_signal() {
    let server = Server::start();
    let script = "trap 'echo asked; exit 5' USR1; echo ready; while :; do sleep 0.02; done";
    let holder = ["lock", "deploy", "--on-recall", "USR1", "--", "sh", "-c", script];
    let mut holder = Process::start(&mut server.tenure(holder));
    assert_eq!(holder.line(), "ready");
    server.stdout_of(&["recall", "deploy", "--within", "30s", "--reason", "host goes down"]);
    assert_eq!(holder.line(), "asked");
    let done = holder.end();
    assert_eq!(done.code, 5);
    assert!(done.stderr.contains("deploy: release requested within"), "{}", done.stderr);
    assert!(done.stderr.contains("host goes down"), "{}", done.stderr);
}

#[test]
fn more_urgent_recall_is_printed() {
    let server = Server::start();
    let mut holder = hold(&server, &[]);
    for (within, reason) in [("1h", "tomorrow"), ("1m", "now")] {
        server.stdout_of(&["recall", "deploy", "--within", within, "--reason", reason]);
        holder.wait_for_error(reason);
    }
}

#[test]
pub(crate) fn standard_input_reaches_the_command_unchanged() {
    let server = Server::start();
    let text = "one\ntwo words\n\u{1F512} three".repeat(2_000);
    let done = run_with_input(&mut server.tenure(["lock", "x", "--", "cat"]), &text);
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert!(done.stdout == text, "{} of {} bytes", done.stdout.len(), text.len());
}

/// Holds `deploy` until it is dropped.
fn hold(server: &Server, flags: &[&str]) -> Process {
    let mut command = server.tenure(["lock", "deploy"]);
    command.args(flags).args(["--", "sh", "-c", "echo held; read line"]);
    let mut holder = Process::start(&mut command);
    assert_eq!(holder.line(), "held");
    holder
}
