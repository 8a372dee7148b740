//! `tenure watch`: prints changes of locks.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use tenure::Tenure;
use tenure_api::{LocksQuery, StateFilter};
use tenure_core::Prefix;

use super::changes;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{Cell, Output, Style, messages};

/// Most current locks shown before the first change.
const HOLDERS_SHOWN_MAX: usize = 20;

/// Print changes of locks as they happen
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure watch deploy/")]
pub(crate) struct WatchArgs {
    /// Only names with this prefix
    #[arg(value_name = "PREFIX", value_parser = arguments::prefix, value_hint = arguments::LOCK_NAMES)]
    prefix: Option<Prefix>,
    /// Continue after this cursor (printed by --json); 0: from the oldest stored change
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
}

/// Prints changes until it is interrupted.
pub(crate) fn run(arguments: WatchArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let out = connection.out();
        let prefix = arguments.prefix.as_ref().map_or("", |prefix| prefix.as_str());
        let locks = tenure.changes().locks().prefix(prefix);
        // Stored changes have no time of day, and current holders do not belong before them.
        if !out.is_interactive() || arguments.after.is_some() {
            return changes::follow(changes::after(locks, arguments.after), out).await;
        }
        // Opened before the holders are read: a change in between is printed twice, but not missed.
        let mut changes = locks.stream().await?;
        show_holders(&tenure, prefix, out).await?;
        while let Some(event) = changes.next().await {
            changes::show_behind(&[time_of_day(SystemTime::now())], event?, out)?;
        }
        Ok(())
    })
}

/// Prints the locks that are held now.
async fn show_holders(tenure: &Tenure, prefix: &str, out: &Output) -> Result<(), Failure> {
    let query = LocksQuery {
        state: Some(StateFilter::Held),
        limit: Some(HOLDERS_SHOWN_MAX),
        ..LocksQuery::default()
    };
    let held = tenure.list(prefix, query).await?;
    let now = time_of_day(SystemTime::now());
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

/// In UTC, like the server's log: `19:31:06Z`.
fn time_of_day(now: SystemTime) -> Cell {
    let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() % 86_400;
    let (hours, minutes, seconds) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    Cell::new(format!("{hours:02}:{minutes:02}:{seconds:02}Z"), Style::Faint)
}
