//! The program `tenure`: a client for the shell that is built on the library, and the server (`commands::serve`).
//!
//! [`multicall`] first checks whether the executable was started as another program, such as the watchdog. Otherwise
//! [`commands`] parses the command line, with the variables of [`flag_variables`], and calls one file of `commands/`. A
//! client command gets its settings and its `Tenure` from a [`connection`], and prints through [`output`]. It never
//! exits by itself: it returns a [`failure`], which is a message and an exit status.
//!
//! `lock`, `schedule`, `once` and `elect` take the same steps:
//!
//! 1. [`acquire`] waits for the grant, and reports the position in the queue.
//! 2. [`supervised_command`] starts the [`watchdog`], a second process, which starts the user's command.
//! 3. The library renews the grant. After each renewal, the watchdog gets a later deadline on the clock of [`boottime`].
//! 4. If a deadline passes, the watchdog stops the command, even if this process is frozen or dead.
//! 5. When the command has ended, the grant is released and the session is closed.

mod acquire;
mod arguments;
mod boottime;
mod build_info;
mod commands;
mod connect_errors;
mod connection;
mod failure;
mod flag_variables;
mod grant_variables;
mod invitation;
mod job_options;
mod lease;
mod local_time;
mod lock_completion;
mod multicall;
mod output;
mod parent_process;
mod pending_file;
mod server_health;
mod service_key;
mod shared_id;
mod supervised_command;
mod text_input;
mod watchdog;

// The allocator of glibc took a sixth of the server's CPU time, and that of musl is slower still. The feature `no_thp`
// turns off huge pages, which waste an eighth of the memory with 100,000 locks.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tenure_server::set_commit(build_info::COMMIT);
    multicall::run().unwrap_or_else(commands::run)
}
