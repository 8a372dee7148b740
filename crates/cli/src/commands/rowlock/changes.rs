//! `tenure rowlock changes`: changes of the rows of the user's own table.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tenure_rowlock::{Cursor, Database, News, RowAction, RowChange};

use crate::failure::Failure;
use crate::output::{self, Cell, Output, Style, reader};

/// How long one request waits for changes.
const WAIT: Duration = Duration::from_secs(60);

/// Which changes.
#[derive(Args, Debug)]
pub(crate) struct RowlockChangesArgs {
    /// The table, or SCHEMA.TABLE; prepared by `migrate --changes`
    #[arg(long, value_name = "TABLE")]
    table: String,
    /// Continue after this cursor (printed by --json); 0: from the oldest stored change
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
}

/// Prints changes until it is interrupted.
pub(super) async fn follow(
    database: &Database,
    args: RowlockChangesArgs,
    out: &Output,
) -> Result<(), Failure> {
    let after = args.after.map(Cursor::from);
    let mut changes = database.changes(&args.table, after.as_ref()).await?;
    let showing = async {
        loop {
            match changes.next(WAIT).await? {
                News::Changes(changes) => {
                    for change in &changes {
                        show(change, out)?;
                    }
                }
                News::Resync => output::print_message(
                    "changes are missing here, they are no longer stored (read the table again)",
                ),
            }
        }
    };
    reader::run_until_closed(showing).await
}

fn show(change: &RowChange, out: &Output) -> Result<(), Failure> {
    let RowChange { cursor, id, action, old, new } = change;
    if out.json {
        return out.json(&json!({
            "cursor": cursor.to_string(), "id": id, "action": action.as_str(),
            "old": row(old), "new": row(new),
        }));
    }
    let is_gone = matches!(action, RowAction::Deleted | RowAction::Cleared);
    let style = if is_gone { Style::Alert } else { Style::Good };
    out.cells(&[
        Cell::new(format!("{:<6}", action.as_str()), style),
        Cell::new(id.as_deref().unwrap_or("-"), Style::Strong),
        new.as_ref().or(old.as_ref()).map_or("", String::as_str).into(),
    ])
}

fn row(text: &Option<String>) -> Value {
    let text = text.as_deref().unwrap_or("null");
    serde_json::from_str(text).unwrap_or_else(|_| text.into())
}
