//! The program `tenure`.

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
mod help;
mod lease;
mod lock_completion;
mod man_page;
mod messages;
mod multicall;
mod output;
mod output_reader;
mod parent_process;
mod sentinel;
mod service_key;
mod status_line;
mod supervised_command;
mod terminal;

// The allocator of glibc took a sixth of the server's CPU time, and that of musl is slower still. The feature `no_thp`
// turns off huge pages, which waste an eighth of the memory with 100,000 locks.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    multicall::run().unwrap_or_else(commands::run)
}
