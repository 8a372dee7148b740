//! `tenure recall`: asks the holders of a lock to release it.

use std::time::Duration;

use clap::Args;
use tenure_core::{LockName, Reason, Token};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{clean, count, shell_word};

/// Ask the holders of a lock to release it soon; nothing is taken by force
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure recall deploy --within 5m --reason \"host restarts\"")]
pub(crate) struct RecallArgs {
    /// The lock
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: LockName,
    /// How soon
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    within: Duration,
    /// Why; shown to the holder
    #[arg(long, value_name = "TEXT", value_parser = arguments::reason)]
    reason: Reason,
    /// Only the holder with this token
    #[arg(long, value_name = "N", value_parser = arguments::token)]
    token: Option<Token>,
}

/// What the operator can do next.
fn next_steps(name: &LockName, asked: usize) -> String {
    if asked == 0 {
        return "nothing changed: no such holder (see: tenure ls)".to_owned();
    }
    let name = shell_word(name.as_str());
    format!(
        "The holder decides. A command gets a signal only under tenure lock --on-recall.\n\
         To see whether it was released: tenure who {name}\n\
         To take it by force: tenure break {name}"
    )
}

/// Asks.
pub(crate) fn run(arguments: RecallArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let RecallArgs { name, within, reason, token } = arguments;
        let asked = tenure.admin().recall(name.clone(), within, reason.as_str(), token).await?;
        let out = connection.out();
        if out.json {
            return out.json(&serde_json::json!({ "asked": asked }));
        }
        if out.quiet {
            return Ok(());
        }
        out.line(&format!("{}: {} asked", clean(name.as_str()), count(asked, "holder")))?;
        out.print_hint(&next_steps(&name, asked))
    })
}
