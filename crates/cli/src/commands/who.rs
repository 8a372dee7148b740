//! `tenure who`: the holders of a lock.

use clap::Args;
use tenure_api::{LockHolder, LockView, brief};
use tenure_core::LockName;

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{self, Cell, Columns, Output, Row, Style, messages};

/// Show the holders of a lock (with -q: exit 0 held, 1 free)
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure who deploy\n  tenure -q who deploy && echo \"a deployment is running\""
)]
pub(crate) struct WhoArgs {
    /// The lock
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: LockName,
}

/// Shows them.
pub(crate) fn run(arguments: WhoArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let view = tenure.why(arguments.name.clone()).await?;
        let out = connection.out();
        match (out.quiet, out.json) {
            (true, _) if view.holders.is_empty() => Err(Failure::silent(Exit::No)),
            (true, _) => Ok(()),
            (_, true) => out.json(&view.holders),
            _ => show_holders(&view, out),
        }
    })
}

/// Prints the holders as a table, or that there is none.
fn show_holders(view: &LockView, out: &Output) -> Result<(), Failure> {
    if view.holders.is_empty() {
        return out.line(&format!(
            "{}: {}",
            output::clean(view.name.as_str()),
            messages::describe_holders(view)
        ));
    }
    // A note of the user's own replaces `user@host`: then only the key tells who it is.
    let names_user = |held: &LockHolder| {
        held.holder.note.as_ref().is_some_and(|note| note.as_str().contains('@'))
    };
    let needs_key = !view.holders.iter().all(names_user)
        || messages::have_different_values(view.holders.iter().map(|held| &held.key));
    list_holders(view, if needs_key { &["KEY"] } else { &[] }, out)
}

/// Prints the holders as a table, which has these further columns on a terminal.
pub(super) fn list_holders(view: &LockView, columns: &[&str], out: &Output) -> Result<(), Failure> {
    let mut shown = vec!["HELD", "EXPIRES", "MODE", "TOKEN", "SESSION"];
    shown.extend(columns);
    if view.holders.iter().any(|held| held.recall.is_some()) {
        shown.push("RECALLED");
    }
    shown.push("HOLDER");
    let piped = &["HOLDER", "MODE", "TOKEN", "HELD", "EXPIRES", "SESSION", "KEY", ""];
    let rows: Vec<_> = view.holders.iter().map(row).collect();
    out.list(Columns { piped, shown: &shown, flexible: 1 }, &rows)
}

fn row(held: &LockHolder) -> Row {
    let holder = &held.holder;
    let within =
        held.recall.as_ref().map(|recall| format!("within {}", brief(recall.within.get())));
    let recalled = within.as_ref().map(|within| format!("release requested {within}"));
    vec![
        (
            "HOLDER",
            Cell::new(messages::holder_name(holder.note.as_ref(), &holder.owner), Style::Strong),
        ),
        (
            "MODE",
            messages::describe_mode(holder.mode, holder.permits.map(|p| p.get()), holder.weight)
                .into(),
        ),
        ("TOKEN", holder.token.to_string().into()),
        ("HELD", brief(holder.held_for.get()).into()),
        ("EXPIRES", brief(holder.expires_in.get()).into()),
        ("SESSION", holder.session.map_or("-".to_owned(), |id| id.to_string()).into()),
        ("KEY", held.key.as_str().into()),
        ("RECALLED", Cell::new(within.unwrap_or_default(), Style::Alert)),
        ("", Cell::new(recalled.unwrap_or_default(), Style::Alert)),
    ]
}
