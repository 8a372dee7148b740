//! The supervisor of macOS, on Linux: it passes all tests of `lock`, `once` and `elect` that need only a process group.

use rustix::process::Signal;

use crate::lock::{contention, stopping};
use crate::server::{Process, SUPERVISOR, Server, eventually, is_running, kill};
use crate::{exits, terminal};

/// Runs a test of another module with the portable supervisor.
macro_rules! repeat {
    ($($module:ident::$test:ident,)*) => {$(
        #[test]
        fn $test() {
            with_portable_supervisor($module::$test);
        }
    )*};
}

repeat! {
    stopping::command_ends_when_its_wrapper_is_killed,
    stopping::stopped_command_gets_sigterm_when_its_wrapper_is_killed,
    stopping::no_kill_keeps_the_command_when_its_wrapper_is_killed,
    stopping::command_of_a_killed_wrapper_ends_before_the_next_grant,
    stopping::command_of_a_frozen_wrapper_ends_before_the_next_grant,
    stopping::command_ends_when_its_watchdog_is_killed,
    stopping::command_of_a_lost_lock_ends_when_the_watchdog_is_frozen,
    stopping::command_is_stopped_in_time_when_the_server_dies,
    stopping::command_gets_the_grace_period_before_sigkill,
    stopping::broken_lock_stops_the_command_and_names_the_operator,
    stopping::broken_lock_ends_the_command_soon_despite_a_long_grace_period,
    stopping::no_kill_reports_the_loss_and_keeps_the_command,
    stopping::signals_to_the_watchdog_reach_the_command,
    stopping::background_process_survives_a_normal_exit,
    stopping::ignored_signal_stays_ignored,
    stopping::group_of_a_signalled_command_ends_before_the_next_grant,
    terminal::command_gets_the_terminal_and_returns_it,
    terminal::terminal_stays_with_the_reader_of_a_pipe,
    terminal::command_in_a_pipe_gets_the_terminal_when_it_reads_from_it,
    terminal::ctrl_c_interrupts_the_command,
    terminal::ctrl_c_interrupts_all_processes_of_a_command_in_a_pipe,
    terminal::ctrl_z_stops_the_job_and_fg_continues_it,
    terminal::ctrl_z_stops_nested_locks_and_fg_continues_them,
    exits::exit_status_is_that_of_the_command,
    exits::command_that_cannot_be_executed_exits_with_126_or_127,
    exits::signals_are_forwarded_to_the_command,
    exits::signals_are_not_sent_to_child_processes,
    exits::terminated_command_exits_with_143_and_releases_the_lock,
    contention::interrupted_waiter_leaves_the_queue,
    contention::once_stops_the_command_after_at_most,
    contention::one_candidate_leads_and_followers_see_its_value,
    contention::recall_sends_the_configured_signal,
    contention::standard_input_reaches_the_command_unchanged,
}

/// A documented limit, which also shows that these tests do not use the supervisor of Linux.
#[test]
fn process_that_leaves_the_group_is_not_stopped() {
    with_portable_supervisor(|| {
        let server = Server::start();
        let script = "setsid sh -c 'echo $$; exec sleep 1000 >/dev/null 2>&1' & wait";
        let mut wrapper =
            Process::start(&mut server.tenure(["lock", "x", "--", "sh", "-c", script]));
        let daemon = wrapper.line().parse().unwrap();
        wrapper.signal(Signal::TERM);
        assert_eq!(wrapper.end().code, 143);
        assert!(is_running(daemon));
        kill(daemon, Signal::KILL);
        eventually("the daemon is gone", || !is_running(daemon));
    });
}

/// In a thread of its own, so that no other test inherits the choice.
fn with_portable_supervisor(test: fn()) {
    let thread = std::thread::spawn(move || {
        SUPERVISOR.set(Some("portable"));
        test();
    });
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}
