//! `tenure guard sql`: a table and a procedure that compare tokens in the transaction that writes.

use clap::Args;
use serde_json::json;
use tenure_guard::sql;

use super::database::with_timeout;
use crate::arguments::Global;
use crate::connection::resolve_paths;
use crate::failure::Failure;
use crate::output::Output;

/// Protect a SQL database: compare the token in the transaction that writes
///
/// Creates the table `tenure_marks` and the procedure `tenure_guard`, which a program in any
/// language calls first in its transaction:
///
///   PostgreSQL      SELECT tenure_guard('billing/42', 17);
///   MariaDB, MySQL  CALL tenure_guard('billing/42', 17);
///   SQLite          INSERT INTO tenure_guard VALUES ('billing/42', 17);
///
/// The call fails if a higher token was accepted: roll back and stop. See docs/learn/fencing.md.
///
/// Exit status: 0 done; 64 wrong URL or missing file; 69 no response; 77 user or statement rejected.
#[derive(Args, Debug)]
#[command(
    verbatim_doc_comment,
    after_help = "Examples:
  tenure guard sql --url postgres://app@db/app --install   # password: PGPASSWORD, ~/.pgpass
  tenure guard sql --url mysql: --show > guard.sql         # to run it yourself"
)]
pub(crate) struct SqlGuardArgs {
    /// The database that you write to, not the one with the locks: postgres://…, mysql://…, sqlite:FILE
    #[arg(long, value_name = "URL", env = "TENURE_GUARD_URL", hide_env_values = true)]
    url: String,
    /// Create the table and the procedure, unless they exist
    #[arg(long, required_unless_present = "show", conflicts_with = "show")]
    install: bool,
    /// Print the SQL for the kind of database in --url
    #[arg(long)]
    show: bool,
}

/// Installs or shows it.
pub(super) fn run(arguments: &SqlGuardArgs, global: &Global) -> Result<(), Failure> {
    let Some(script) = sql::script(&arguments.url) else {
        return Err(Failure::usage("the URL must begin with postgres:, mysql: or sqlite:"));
    };
    let out = Output::new(global.json, global.quiet, global.verbose);
    if arguments.show {
        return if out.json {
            out.json(&json!({ "script": script }))
        } else {
            out.line(script.trim_end())
        };
    }
    let url = resolve_paths(|paths| paths.url(&arguments.url))?;
    with_timeout(global, async { Ok(sql::install(&url).await?) })?;
    if out.json {
        out.json(&json!({ "installed": true }))
    } else if out.quiet {
        Ok(())
    } else {
        out.line("tenure_guard is installed (how to call it: tenure guard sql --help)")
    }
}
