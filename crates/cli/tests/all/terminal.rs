//! Behaviour on a terminal, which `script` provides.

use std::process::Command;

use rustix::process::Signal;

use crate::server::{Process, Server, eventually, run};

/// Runs a shell line on a terminal of its own.
pub(crate) fn on_terminal(server: &Server, line: &str) -> Command {
    let mut command = server.program("script");
    command.args(["--quiet", "--return", "--command", line, "/dev/null"]).env("SHELL", "/bin/sh");
    command.env("TERM", "xterm").env_remove("NO_COLOR");
    command
}

#[test]
pub(crate) fn command_gets_the_terminal_and_returns_it() {
    let server = Server::start();
    let inner = "tenure lock x -- sh -c 'ps -o tpgid=,pgid= -p $$'; ps -o tpgid=,pgid= -p $$";
    let done = run(&mut on_terminal(&server, inner));
    let pairs: Vec<Vec<&str>> =
        done.stdout.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(pairs.len(), 2, "{}", done.stdout);
    assert_eq!(pairs[0][0], pairs[0][1], "the command's group is in the foreground");
    assert_eq!(pairs[1][0], pairs[1][1], "and the shell's is again");
    assert_ne!(pairs[0][1], pairs[1][1]);
}

#[test]
pub(crate) fn terminal_stays_with_the_reader_of_a_pipe() {
    let server = Server::start();
    let inner = "tenure lock x -- sh -c 'ps -o tpgid=,pgid= -p $$' | cat";
    let done = run(&mut on_terminal(&server, inner));
    let ids: Vec<&str> = done.stdout.split_whitespace().collect();
    assert_ne!(ids[0], ids[1], "{}", done.stdout);
}

#[test]
pub(crate) fn command_in_a_pipe_gets_the_terminal_when_it_reads_from_it() {
    let server = Server::start();
    let inner = "tenure lock x -- sh -c 'echo ready; read line; echo \"read $line\"' | cat";
    let mut process = Process::start(&mut on_terminal(&server, inner));
    assert_eq!(process.line(), "ready");
    process.write("a key\n");
    let done = process.end();
    assert!(done.stdout.contains("read a key"), "{}", done.stdout);
    assert_eq!(done.code, 0);
}

#[test]
pub(crate) fn ctrl_c_interrupts_the_command() {
    let server = Server::start();
    let inner = "tenure lock x -- sh -c 'trap \"echo interrupted; exit 4\" INT; echo ready; while :; do sleep 0.02; done'";
    let mut process = Process::start(&mut on_terminal(&server, inner));
    assert_eq!(process.line(), "ready");
    process.write("\u{3}");
    let done = process.end();
    assert!(done.stdout.contains("interrupted"), "{}", done.stdout);
    assert_eq!(done.code, 4);
}

#[test]
pub(crate) fn ctrl_c_interrupts_all_processes_of_a_command_in_a_pipe() {
    let server = Server::start();
    let child =
        "trap \"echo child interrupted; exit\" INT; echo ready; while :; do sleep 0.02; done";
    let inner =
        "tenure lock x -- sh -c 'trap \"echo parent\" INT; sh -c \"$CHILD\"' | (trap '' INT; cat)";
    let mut command = on_terminal(&server, inner);
    let mut process = Process::start(command.env("CHILD", child));
    assert_eq!(process.line(), "ready");
    process.write("\u{3}");
    let done = process.end();
    assert!(done.stdout.contains("child interrupted"), "{}", done.stdout);
}

#[test]
fn break_shows_the_holder_and_asks_for_confirmation() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy", "--note", "ann@ci-3"]);
    let line = "tenure break deploy --reason test";
    let mut refused = Process::start(&mut on_terminal(&server, line));
    refused.write("n\n");
    let refused = refused.end();
    assert!(refused.stdout.contains("deploy is held by ann@ci-3 for"), "{}", refused.stdout);
    assert_eq!(refused.code, 1);
    assert_eq!(run(&mut server.tenure(["-q", "who", "deploy"])).code, 0);
    let mut agreed = Process::start(&mut on_terminal(&server, line));
    agreed.write("y\n");
    assert_eq!(agreed.end().code, 0);
    assert_eq!(run(&mut server.tenure(["-q", "who", "deploy"])).code, 1);
}

#[test]
fn skipped_once_shows_the_next_run_on_a_terminal() {
    let server = Server::start();
    let line = "tenure once t --every 1h -- true; tenure once t --every 1h -- true";
    let message = run(&mut on_terminal(&server, line)).stdout;
    assert!(
        message.starts_with("tenure: t ran ") && message.contains(" ago, due again in 53m"),
        "{message}"
    );
}

#[test]
fn queue_position_is_updated_in_place() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy", "--ttl", "10m"]);
    let first = Process::start(&mut server.tenure(["lock", "deploy", "--", "true"]));
    server.await_waiters("deploy", 1);
    let screen = server.file("screen");
    let mut second = server.program("script");
    second.args(["--quiet", "--return", "--flush", "--command", "tenure lock deploy -- true"]);
    let second = Process::start(second.arg(&screen).env("SHELL", "/bin/sh").env("TERM", "xterm"));
    let shown = || std::fs::read_to_string(&screen).unwrap_or_default();
    eventually("it is 2nd", || shown().contains("you are 2nd in the queue"));
    first.signal(Signal::TERM);
    first.end();
    eventually("it is 1st", || shown().contains("you are 1st in the queue"));
    let shown = shown();
    let between = shown.split("you are ").skip(1).take_while(|text| text.starts_with("2nd"));
    assert!(between.into_iter().all(|text| !text.contains('\n')), "{shown}");
    server.stdout_of(&["break", "deploy", "--any", "--reason", "test"]);
    assert_eq!(second.end().code, 0);
}

#[test]
fn no_color_turns_colours_off() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy"]);
    let coloured = run(&mut on_terminal(&server, "tenure why deploy"));
    assert!(coloured.stdout.contains("\u{1b}[1mdeploy"), "{}", coloured.stdout);
    let plain = run(on_terminal(&server, "tenure why deploy").env("NO_COLOR", "1"));
    assert!(!plain.stdout.contains('\u{1b}'), "{}", plain.stdout);
}

#[test]
pub(crate) fn ctrl_z_stops_the_job_and_fg_continues_it() {
    stop_and_continue("tenure lock x --ttl 1m -- sh ask");
}

#[test]
pub(crate) fn ctrl_z_stops_nested_locks_and_fg_continues_them() {
    stop_and_continue("tenure lock x --ttl 1m -- tenure lock y --ttl 1m -- sh ask");
    stop_and_continue("tenure lock x --ttl 1m -- sh -c 'tenure lock y --ttl 1m -- sh ask; exit'");
}

/// Presses Ctrl-Z while the job reads from the terminal, uses the shell, and continues the job.
fn stop_and_continue(job: &str) {
    let server = Server::start();
    // An interactive shell has job control. ^Z stops only the process group of the command.
    let mut shell = on_terminal(&server, "bash --norc --noprofile -i");
    shell.env("PS1", "").env("TERM", "dumb");
    let ask = "echo ready\nread line\necho \"went on: $line\"\n";
    std::fs::write(server.file("ask"), ask).unwrap();
    let mut shell = Process::start(&mut shell);
    shell.write(&format!("{job}\n"));
    await_line(&mut shell, "ready");
    shell.write("\u{1a}");
    await_line(&mut shell, "[1]+  Stopped");
    shell.write("echo still $((1+1)) here\n");
    await_line(&mut shell, "still 2 here");
    shell.write("fg\n");
    await_line(&mut shell, job);
    shell.write("again\n");
    await_line(&mut shell, "went on: again");
    shell.write("exit\n");
    assert_eq!(shell.end().code, 0);
    eventually("x is free", || run(&mut server.tenure(["-q", "who", "x"])).code == 1);
}

/// Reads until a line begins with this text.
fn await_line(process: &mut Process, beginning: &str) {
    while !process.line().starts_with(beginning) {}
}
