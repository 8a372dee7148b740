//! `tenure elect`: leader election, with a value that identifies the leader.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tenure::Tenure;
use tenure_core::budget::default_grace;
use tenure_core::{LockName, Note};

use crate::acquire::{self, AcquireOptions};
use crate::arguments::{self, Global, Name, WaitLimit};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{Cell, reader};
use crate::supervised_command::{self, Signals, SupervisedCommand};

/// Run a command while being the leader, or follow the leader (-l)
///
/// Waits until there is no other leader, then runs the command. It is stopped before another leader can start. When it
/// ends, the next candidate takes over. Exit status: as for tenure lock.
#[derive(Args, Debug)]
#[command(
    override_usage = "tenure elect NAME --value TEXT [FLAGS] -- CMD [ARGS…]\n       tenure elect -l NAME",
    after_help = "Examples:\n  tenure elect scheduler --value http://$(hostname):8080 -- ./scheduler\n  tenure elect -l scheduler"
)]
pub(crate) struct ElectArgs {
    #[command(flatten)]
    name: Name,
    /// Print the value of each leader, starting with the current one
    #[arg(short, long, conflicts_with_all = ["value", "grace", "command"])]
    listen: bool,
    /// What followers see, such as the address of the leader
    #[arg(long, value_name = "TEXT", value_parser = arguments::leaders_value, required_unless_present = "listen")]
    value: Option<Note>,
    /// If this program crashes, there is no leader for this long. It is at least twice --grace
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, default_value = "15s", env = "TENURE_TTL", hide_env = true)]
    ttl: Duration,
    /// Time between SIGTERM and SIGKILL [default: a quarter of --ttl, at most 5s]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_GRACE", hide_env = true, help_heading = "Advanced")]
    grace: Option<Duration>,
    /// The command and its arguments; they are not passed to a shell
    #[arg(last = true, value_name = "CMD", required_unless_present = "listen")]
    command: Vec<OsString>,
}

/// Runs it.
pub(crate) fn run(arguments: ElectArgs, global: &Global) -> Result<(), Failure> {
    let connection = Connection::new(global)?.session_ttl(ttl(&arguments));
    if arguments.listen {
        return connection.run(async |connection| follow(connection, arguments.name.get()).await);
    }
    let connection = connection.session_note(acquire::note_for(&arguments.command));
    connection
        .waiting(WaitLimit::Unlimited)
        .run(async |connection| lead(connection, arguments).await)
}

/// Long enough to renew the session before SIGTERM is due.
fn ttl(arguments: &ElectArgs) -> Duration {
    arguments.ttl.max(arguments.grace.unwrap_or_default().saturating_mul(2))
}

async fn lead(connection: &Connection, arguments: ElectArgs) -> Result<(), Failure> {
    let ttl = ttl(&arguments);
    let ElectArgs { name, value, grace, command, .. } = arguments;
    let name = name.get();
    let task = SupervisedCommand {
        command,
        // Followers read the note as the leader's value.
        note: None,
        job: None,
        ttl,
        grace: grace.unwrap_or_else(|| default_grace(ttl)),
        kill: true,
        on_recall: None,
        at_most: None,
    };
    let mut options = AcquireOptions {
        owner_label: Some(tenure_core::marks::CANDIDATE),
        ..AcquireOptions::default()
    };
    if let Some(value) = value {
        options.note = value;
    }
    let out = connection.out();
    let act = async |tenure: &Tenure, signals: &mut Signals| {
        let names = std::slice::from_ref(&name);
        let grant =
            acquire::acquire_for_command(tenure, names, &options, signals, connection).await?;
        supervised_command::run(tenure, grant, task, signals, out).await
    };
    connection.hold(act).await
}

/// What `-l --json` prints.
#[derive(Serialize)]
struct LeaderLine<'a> {
    /// `null`: there is no leader.
    value: Option<&'a str>,
    token: Option<u64>,
}

async fn follow(connection: &Connection, name: LockName) -> Result<(), Failure> {
    let tenure = connection.connect().await?;
    let out = connection.out();
    let mut leaders = tenure.election(name).leaders();
    let showing = async {
        while let Some(leader) = leaders.next().await {
            let leader = leader.map_err(Failure::from)?;
            let value = leader.as_ref().map(|leader| leader.value.as_str());
            let token = leader.as_ref().map(|leader| leader.token.get());
            if out.json {
                out.json(&LeaderLine { value, token })?;
            } else if leader.is_some() {
                // There is no leader for a moment between two leaders. An empty line would only disturb `while read`.
                out.cells(&[Cell::from(value.unwrap_or_default())])?;
            }
        }
        Ok(())
    };
    reader::run_until_closed(showing).await
}
