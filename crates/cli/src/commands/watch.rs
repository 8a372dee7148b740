//! `tenure watch`: prints changes of locks.

use std::time::SystemTime;

use clap::Args;
use tenure::Tenure;
use tenure_api::{LocksQuery, StateFilter};
use tenure_core::Prefix;

use super::changes;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::local_time;
use crate::output::{Cell, Output, Style, messages};

/// Most current locks shown before the first change.
const HOLDERS_SHOWN_MAX: usize = 20;

/// Print changes of locks as they happen
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure watch deploy/ --since 10m")]
pub(crate) struct WatchArgs {
    /// Only names with this prefix
    #[arg(value_name = "PREFIX", value_parser = arguments::prefix, value_hint = arguments::LOCK_NAMES)]
    prefix: Option<Prefix>,
    #[command(flatten)]
    start: changes::Start,
}

/// Prints changes until it is interrupted.
pub(crate) fn run(arguments: WatchArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let out = connection.out();
        let prefix = arguments.prefix.as_ref().map_or("", |prefix| prefix.as_str());
        let locks = tenure.changes().locks().prefix(prefix);
        // Opened before the holders are read: a change in between is printed twice, but not missed.
        let changes = arguments.start.apply(locks, &tenure).await?.stream().await?;
        // Current holders do not belong before stored changes.
        if out.is_interactive() && arguments.start.is_now() {
            show_holders(&tenure, prefix, out).await?;
        }
        changes::follow(changes, &arguments.start, out).await
    })
}

/// Prints the locks that are held now.
async fn show_holders(tenure: &Tenure, prefix: &str, out: &Output) -> Result<(), Failure> {
    let mut query = LocksQuery::default();
    (query.state, query.limit) = (Some(StateFilter::Held), Some(HOLDERS_SHOWN_MAX));
    let held = tenure.list(prefix, query).await?;
    let now = Cell::new(local_time::format(SystemTime::now()), Style::Faint);
    for view in &held.locks {
        let name = Cell::new(view.name.as_str(), Style::Strong);
        out.cells(&[
            now.clone(),
            format!("{:<13}", "now").into(),
            name,
            messages::describe_holders(view).into(),
        ])?;
    }
    match (held.locks.is_empty(), held.next) {
        (true, _) => out.print_hint("no lock is held now; changes follow"),
        (_, Some(_)) => out.print_hint("and more (tenure ls --held)"),
        _ => Ok(()),
    }
}
