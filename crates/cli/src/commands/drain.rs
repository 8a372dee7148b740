//! `tenure drain`: shuts a server down gracefully.

use std::time::Duration;

use clap::Args;

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::count;

/// Shut down the server at the URL gracefully
///
/// Waiting clients keep their queue positions until a server is back. Holders may renew their locks until this server
/// exits.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure drain --within 1m")]
pub(crate) struct DrainArgs {
    /// How long holders may renew [default: the server's setting]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    within: Option<Duration>,
}

/// Drains it.
pub(crate) fn run(arguments: DrainArgs, global: &Global) -> Result<(), Failure> {
    let connection = Connection::new(global)?;
    if connection.settings().url.as_deref().is_some_and(|url| url.contains(',')) {
        return Err(Failure::usage(
            "the URL names several servers, but drain stops only one (choose one: --url URL)",
        ));
    }
    connection.run(async |connection| {
        let answer = connection.connect().await?.admin().drain(arguments.within).await?;
        let out = connection.out();
        if out.json {
            return out.json(&answer);
        }
        if out.quiet {
            return Ok(());
        }
        let waiters = count(answer.waiters_moved, "waiter");
        let holders = answer.holders_left.map(|holders| count(holders, "holder"));
        let holders = holders.as_deref().unwrap_or("an unknown number of holders");
        out.line(&format!("shutting down: {waiters} disconnected, {holders} left"))
    })
}
