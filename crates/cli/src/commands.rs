//! The commands, one file each.

mod acquire;
mod bench;
mod break_grant;
mod changes;
mod check;
mod cluster;
mod completions;
pub(crate) mod doubledutch;
mod drain;
mod elect;
mod env;
mod guard;
mod hand_over;
pub(crate) mod health;
mod incidents;
mod jobs;
mod keys;
mod lock;
mod login;
mod ls;
mod man_pages;
mod once;
mod publish;
mod recall;
mod release;
mod renew;
mod resize;
mod resource;
#[cfg(feature = "sql")]
mod rowlock;
mod schedule;
mod self_sign;
mod serve;
mod sessions;
mod status;
mod subscribe;
mod table;
mod version;
mod vet;
mod watch;
mod who;
mod why;

use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{Parser, Subcommand};

use crate::arguments::Global;
use crate::build_info;
use crate::failure::Failure;
use crate::flag_variables;
use crate::output::{self, help};

/// Locks and scheduled jobs for programs on several machines.
#[derive(Parser, Debug)]
#[command(name = "tenure", version = build_info::VERSION, propagate_version = false, max_term_width = 100)]
#[command(help_template = help::TEMPLATE, after_help = help::overview::<Command>())]
#[command(mut_subcommands = help::arrange)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Lock(lock::LockArgs),
    Schedule(schedule::ScheduleArgs),
    Once(once::OnceArgs),
    Elect(elect::ElectArgs),
    Acquire(acquire::AcquireArgs),
    Renew(renew::RenewArgs),
    Release(release::ReleaseArgs),
    HandOver(hand_over::HandOverArgs),
    Check(check::CheckArgs),
    Who(who::WhoArgs),
    Why(why::WhyArgs),
    Incidents(incidents::IncidentsArgs),
    Jobs(jobs::JobsArgs),
    Ls(ls::LsArgs),
    Watch(watch::WatchArgs),
    Changes(changes::ChangesArgs),
    Recall(recall::RecallArgs),
    Break(break_grant::BreakArgs),
    Resize(resize::ResizeArgs),
    #[command(subcommand)]
    Sessions(sessions::SessionsCommand),
    #[command(subcommand)]
    Table(table::TableCommand),
    Publish(publish::PublishArgs),
    Subscribe(subscribe::SubscribeArgs),
    #[command(subcommand)]
    Resource(resource::ResourceCommand),
    #[cfg(feature = "sql")]
    #[command(subcommand)]
    Rowlock(rowlock::RowlockCommand),
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    Login(login::LoginArgs),
    Env(env::EnvArgs),
    SelfSign(self_sign::SelfSignArgs),
    Serve(Box<serve::ServeArgs>),
    Doubledutch(doubledutch::DoubledutchArgs),
    Drain(drain::DrainArgs),
    Status(status::StatusArgs),
    Health(health::HealthArgs),
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    #[command(subcommand)]
    Guard(guard::GuardCommand),
    Vet(vet::VetArgs),
    Bench(bench::BenchArgs),
    Completions(completions::CompletionsArgs),
    ManPages(man_pages::ManPagesArgs),
    Version(version::VersionArgs),
}

/// Runs the command line of this process.
pub(crate) fn run() -> ExitCode {
    let line = match flag_variables::parse::<CommandLine>() {
        Ok(line) => line,
        Err(error) => return report_parse_error(&error),
    };
    match run_command(line.command, &line.global) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn report_parse_error(error: &clap::Error) -> ExitCode {
    let is_requested = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if is_requested || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        // Printing fails only if the output is closed.
        let _ = error.print();
    } else {
        output::print_message(&help::format_error(error));
    }
    if error.kind() == ErrorKind::InvalidSubcommand && !build_info::HAS_ALL_DATABASES {
        output::print_message(build_info::MISSING_COMMANDS_HINT);
    }
    if error.kind() == ErrorKind::MissingRequiredArgument
        && error
            .get(ContextKind::InvalidArg)
            .is_some_and(|flags| flags.to_string().contains("--url"))
        && std::env::args_os().any(|word| word == "sql")
    {
        output::print_message("to use PGHOST and the other variables of psql: --url postgres://");
    }
    // Arguments of a container replace its default command, which is `serve`.
    let first = std::env::args_os().nth(1).unwrap_or_default();
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(flag) = serve::flag_in(&first.to_string_lossy())
    {
        output::print_message(&format!("to run a server, put the command first: serve {flag}"));
    }
    if is_requested { ExitCode::SUCCESS } else { ExitCode::from(64) }
}

fn run_command(command: Command, global: &Global) -> Result<(), Failure> {
    match command {
        Command::Lock(arguments) => lock::run(arguments, global),
        Command::Schedule(arguments) => schedule::run(arguments, global),
        Command::Once(arguments) => once::run(arguments, global),
        Command::Elect(arguments) => elect::run(arguments, global),
        Command::Acquire(arguments) => acquire::run(arguments, global),
        Command::Renew(arguments) => renew::run(arguments, global),
        Command::Release(arguments) => release::run(arguments, global),
        Command::HandOver(arguments) => hand_over::run(arguments, global),
        Command::Check(arguments) => check::run(arguments, global),
        Command::Who(arguments) => who::run(arguments, global),
        Command::Why(arguments) => why::run(arguments, global),
        Command::Incidents(arguments) => incidents::run(arguments, global),
        Command::Jobs(arguments) => jobs::run(arguments, global),
        Command::Ls(arguments) => ls::run(arguments, global),
        Command::Watch(arguments) => watch::run(arguments, global),
        Command::Changes(arguments) => changes::run(arguments, global),
        Command::Recall(arguments) => recall::run(arguments, global),
        Command::Break(arguments) => break_grant::run(arguments, global),
        Command::Resize(arguments) => resize::run(arguments, global),
        Command::Sessions(arguments) => sessions::run(arguments, global),
        Command::Table(arguments) => table::run(arguments, global),
        Command::Resource(arguments) => resource::run(arguments, global),
        Command::Publish(arguments) => publish::run(arguments, global),
        Command::Subscribe(arguments) => subscribe::run(arguments, global),
        #[cfg(feature = "sql")]
        Command::Rowlock(arguments) => rowlock::run(arguments, global),
        Command::Keys(arguments) => keys::run(arguments, global),
        Command::Login(arguments) => login::run(&arguments, global),
        Command::Env(_) => env::run(global),
        Command::SelfSign(arguments) => self_sign::run(&arguments, global),
        Command::Serve(arguments) => serve::run(*arguments, global),
        Command::Doubledutch(arguments) => doubledutch::explain(&arguments),
        Command::Drain(arguments) => drain::run(arguments, global),
        Command::Status(arguments) => status::run(arguments, global),
        Command::Health(arguments) => health::run(arguments, global),
        Command::Cluster(arguments) => cluster::run(arguments, global),
        Command::Guard(arguments) => guard::run(arguments, global),
        Command::Vet(arguments) => vet::run(arguments, global),
        Command::Bench(arguments) => bench::run(arguments, global),
        Command::Completions(arguments) => completions::run(arguments),
        Command::ManPages(arguments) => man_pages::run(&arguments),
        Command::Version(_) => version::run(global),
    }
}
