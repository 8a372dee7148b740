//! `tenure table watch`: prints changes of rows.

use clap::Args;
use tenure::Tenure;

use crate::commands::changes;
use crate::failure::Failure;
use crate::output::Output;

/// Which changes.
#[derive(Args, Debug)]
pub(crate) struct TableWatchArgs {
    /// The table
    #[arg(value_name = "TABLE")]
    table: String,
    /// Only keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    #[command(flatten)]
    start: changes::Start,
}

/// Prints changes until it is interrupted.
pub(super) async fn follow(
    arguments: TableWatchArgs,
    tenure: &Tenure,
    out: &Output,
) -> Result<(), Failure> {
    let rows = tenure.changes().table(arguments.table).prefix(arguments.prefix);
    let rows = arguments.start.apply(rows, tenure).await?;
    changes::follow(rows.stream().await?, &arguments.start, out).await
}
