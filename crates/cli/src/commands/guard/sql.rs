//! `tenure guard sql`: a table and a procedure that compare tokens in the transaction that writes.

use clap::Args;
use serde_json::json;
use tenure::config::shown;
use tenure_guard::sql;
use tenure_store::StoreUrl;

use super::database::with_timeout;
use crate::arguments::Global;
use crate::connection::resolve_paths;
use crate::failure::Failure;
use crate::output::{Output, clean};

/// Protect a SQL database: compare the token in the transaction that writes
///
/// Creates the table `tenure_marks` and the procedure `tenure_guard`, which a program in any
/// language calls first in its transaction, with the full name of the lock and its token:
///
///   PostgreSQL      SELECT tenure_guard('billing/42', 17);
///   MariaDB, MySQL  CALL tenure_guard('billing/42', 17);
///   SQLite          INSERT INTO tenure_guard VALUES ('billing/42', 17);
///
/// The call fails if a higher token was accepted: roll back and stop. MariaDB and MySQL refuse
/// it outside a transaction. In PostgreSQL and SQLite, check again in each statement that writes:
///
///   UPDATE invoice SET total = 995 FROM tenure_guard('billing/42', 17) WHERE id = 42;
///
/// That is the form for PostgreSQL. See docs/learn/fencing.md.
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
    /// Create the table and the procedure, or replace the procedure and keep the tokens
    #[arg(long, required_unless_present = "show", conflicts_with = "show")]
    install: bool,
    /// Print the SQL for the kind of database in --url
    #[arg(long)]
    show: bool,
}

/// Installs or shows it.
pub(super) fn run(arguments: &SqlGuardArgs, global: &Global) -> Result<(), Failure> {
    let Some(script) = sql::script(&arguments.url) else {
        return Err(Failure::usage(
            "--url must begin with postgres:, mysql: or sqlite:, as in sqlite:app.db",
        ));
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
        let place =
            if out.is_interactive() { format!(" in {}", describe(&url)) } else { String::new() };
        out.line(&format!(
            "tenure_guard is installed{place} (how to call it: tenure guard sql --help)"
        ))
    }
}

/// The database of a URL, completed by the variables of `psql`, and without the password.
fn describe(url: &str) -> String {
    let is_file = url.to_ascii_lowercase().starts_with("sqlite");
    let server = if is_file { None } else { StoreUrl::for_guard(url).ok() };
    clean(&server.map_or_else(|| shown(url), |server| server.to_string()))
}
