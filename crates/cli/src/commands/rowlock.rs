//! `tenure rowlock`: locks on the rows of the user's own SQL table.

mod changes;

use std::collections::BTreeMap;
use std::io::IsTerminal;

use clap::{Args, Subcommand};
use serde::Serialize;
use tenure_api::brief;
use tenure_rowlock::{Database, EngineId, EngineView, Error, Recovered, RowState};

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{Cell, Columns, Output, Row, Style, clean, count, print_message, shell_word};

/// The ids of rows and engines may be UUIDs, which leave room for little else on a terminal.
const LOCKED_ROWS: Columns<'_> = Columns {
    piped: &["TABLE", "ROW", "ENGINE", "STATE", "HELD AT MOST", "NOTE"],
    shown: &["ROW", "STATE", "HELD AT MOST", "TABLE", "ENGINE"],
    flexible: 2,
};
const ENGINES: Columns<'_> = Columns {
    piped: &["ENGINE", "STATE", "AGE", "SILENT FOR", "TTL", "NOTE"],
    shown: &["ENGINE", "STATE", "SILENT FOR", "NOTE"],
    flexible: 1,
};

/// Lock rows of your own SQL table: prepare it, list locked rows, free those of dead engines
///
/// An engine is a process that locks rows, with the library tenure-rowlock or with the UPDATE statement in
/// docs/program/rowlocks.md. The database is --url, TENURE_ROWLOCK_URL, or else TENURE_URL, which all other commands use,
/// too: postgres://…, mysql://… or sqlite:FILE.
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:
  export TENURE_ROWLOCK_URL=postgres://heat:secret@db/heat   # `ps` shows arguments
  tenure rowlock migrate --table resource --id id            # prints the statements
  tenure rowlock migrate --table resource --id id --apply
  tenure rowlock ls
  tenure rowlock recover")]
pub(crate) enum RowlockCommand {
    /// Print the statements that prepare a table: two columns, an index, a table of engines
    #[command(after_help = "Example:\n  tenure rowlock migrate --table resource --id id --apply")]
    Migrate(Migrate),
    /// List locked rows
    #[command(after_help = "Example:\n  tenure rowlock ls --table resource")]
    Ls(Ls),
    /// List the registered engines
    #[command(after_help = "Example:\n  tenure rowlock engines")]
    Engines,
    /// Follow the changes of a table's rows, by any program, in order and without a gap
    #[command(after_help = "Example:\n  tenure rowlock changes --table resource")]
    Changes(changes::RowlockChangesArgs),
    /// Free the rows of dead engines; first waits one TTL for the heartbeats of the others
    #[command(after_help = "Example:\n  tenure rowlock recover")]
    Recover(Recover),
}

/// Which table, and what to do with it.
#[derive(Args, Debug)]
pub(crate) struct Migrate {
    /// The table, or SCHEMA.TABLE
    #[arg(long, value_name = "TABLE")]
    table: String,
    /// The column that identifies a row; it must be unique
    #[arg(long, value_name = "COLUMN")]
    id: String,
    /// Also record every change of the table for `rowlock changes`: two more tables, and triggers
    #[arg(long)]
    changes: bool,
    /// Print the statements that remove what this added; with --changes only the recording of changes
    #[arg(long)]
    undo: bool,
    /// Run the statements as well
    #[arg(long)]
    apply: bool,
}

/// Which rows.
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// Only rows of this table [default: of all prepared tables]
    #[arg(long, value_name = "TABLE")]
    table: Option<String>,
}

/// Whose rows.
#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// Only rows of this engine
    #[arg(long, value_name = "ID")]
    engine: Option<String>,
    /// Free its rows even if it never registered. Its state is unknown then: make sure that the process has ended
    #[arg(long, requires = "engine")]
    force: bool,
}

/// Runs the subcommand.
pub(crate) fn run(arguments: RowlockCommand, global: &Global) -> Result<(), Failure> {
    let own = std::env::var("TENURE_ROWLOCK_URL").ok().filter(|url| !url.is_empty());
    let global = Global { url: global.url.clone().or(own), ..global.clone() };
    Connection::new(&global)?.run(async |connection| {
        let url = connection.settings().url.as_deref().unwrap_or_default();
        if url.is_empty() || url.starts_with("http") {
            let hint =
                "row locks need a SQL database: set --url or TENURE_ROWLOCK_URL to your database";
            return Err(Failure::usage(format!("{hint} (such as postgres://heat@db/heat)")));
        }
        let (database, out) = (Database::connect(url).await?, connection.out());
        match arguments {
            RowlockCommand::Migrate(args) => migrate(&database, args, out).await,
            RowlockCommand::Ls(ls) => list(&database, ls, out).await,
            RowlockCommand::Engines => engines(&database, out).await,
            RowlockCommand::Changes(args) => changes::follow(&database, args, out).await,
            RowlockCommand::Recover(args) => recover(&database, args, out).await,
        }
    })
}

async fn migrate(database: &Database, args: Migrate, out: &Output) -> Result<(), Failure> {
    let Migrate { table, id, changes, undo, apply } = args;
    let migration = match (undo, changes) {
        (false, false) => database.migration(&table, &id).await?,
        (false, true) => database.migration_with_changes(&table, &id).await?,
        (true, false) => database.undoing(&table, &id).await?,
        (true, true) => database.undoing_changes(&table).await?,
    };
    let statements = migration.statements();
    if apply {
        let report = |statement: &str| {
            if out.verbose {
                print_message(&format!("done: {}", clean(statement)));
            }
        };
        database.apply(&migration, report).await?;
    }
    if out.json {
        let kept = migration.kept_columns();
        let json = serde_json::json!({ "statements": statements, "applied": apply, "kept": kept });
        return out.json(&json);
    }
    for statement in statements {
        out.line(&format!("{};", printed(statement)))?;
    }
    if !out.quiet {
        for column in migration.kept_columns() {
            print_message(&format!(
                "the column {column} stays, because it may belong to another program (if none \
                 uses it, drop it yourself)"
            ));
        }
        print_message(match (statements.is_empty(), apply) {
            (true, _) => "there is nothing to do",
            (false, true) => "done",
            (false, false) => {
                "nothing was changed (run the statements with --apply, or in any client)"
            }
        });
    }
    Ok(())
}

/// A statement that any client can run. On a terminal, control characters in names are escaped.
fn printed(statement: &str) -> String {
    if !std::io::stdout().is_terminal() {
        return statement.to_owned();
    }
    statement.split('\n').map(clean).collect::<Vec<_>>().join("\n")
}

/// A locked row, for programs.
#[derive(Serialize)]
struct HeldRow<'a> {
    table: &'a str,
    id: &'a str,
    engine: &'a str,
    state: &'static str,
    note: &'a str,
    /// Seconds since the engine registered: the longest time that it can have held the row.
    held_at_most: Option<u64>,
    atomic_key: i64,
}

async fn list(database: &Database, ls: Ls, out: &Output) -> Result<(), Failure> {
    let rows = held_rows(database, ls.table).await?;
    // Read after the rows, so that each state is at least as recent as its row.
    let engines = database.engines().await?;
    let engines: BTreeMap<_, _> = engines.iter().map(|engine| (&engine.id, engine)).collect();
    let rows: Vec<_> = rows.iter().filter_map(|(table, row)| held(table, row, &engines)).collect();
    if out.json {
        return out.json(&rows);
    }
    if rows.is_empty() {
        return out.print_hint("no row is locked");
    }
    let shown: Vec<_> = rows.iter().map(shown).collect();
    out.list(LOCKED_ROWS, &shown)
}

/// The locked rows of one table, or of all prepared ones, each with the name of its table.
async fn held_rows(
    database: &Database,
    table: Option<String>,
) -> Result<Vec<(String, RowState)>, Failure> {
    let is_named = table.is_some();
    let tables = match table {
        Some(table) => vec![table],
        None => database.lockable_tables().await?,
    };
    let mut rows = Vec::new();
    for table in tables {
        let held = match database.held_rows(&table).await {
            // Columns with the same names that belong to another program.
            Err(Error::Unfit { .. }) if !is_named => continue,
            held => held?,
        };
        rows.extend(held.into_iter().map(|row| (table.clone(), row)));
    }
    Ok(rows)
}

fn held<'a>(
    table: &'a str,
    row: &'a RowState,
    engines: &BTreeMap<&EngineId, &'a EngineView>,
) -> Option<HeldRow<'a>> {
    let holder = row.holder.as_ref()?;
    let engine = engines.get(holder);
    Some(HeldRow {
        table,
        id: &row.id,
        engine: holder.as_str(),
        state: engine.map_or("unregistered", |engine| state(engine)),
        note: engine.map_or("", |engine| &engine.note),
        held_at_most: engine.map(|engine| engine.age.as_secs()),
        atomic_key: row.atomic_key.get(),
    })
}

fn shown(row: &HeldRow<'_>) -> Row {
    let is_live = row.state == "live";
    let held = row.held_at_most.map(std::time::Duration::from_secs);
    vec![
        ("TABLE", row.table.into()),
        ("ROW", Cell::new(row.id, Style::Strong)),
        ("ENGINE", row.engine.into()),
        ("STATE", Cell::new(row.state, if is_live { Style::Good } else { Style::Alert })),
        ("HELD AT MOST", held.map_or("-".to_owned(), brief).into()),
        ("NOTE", row.note.into()),
    ]
}

fn state(engine: &EngineView) -> &'static str {
    if engine.is_dead { "dead" } else { "live" }
}

async fn engines(database: &Database, out: &Output) -> Result<(), Failure> {
    let engines = database.engines().await?;
    if out.json {
        let engine = |engine: &EngineView| {
            serde_json::json!({
                "id": engine.id.as_str(), "state": state(engine), "note": engine.note,
                "ttl": engine.ttl.as_secs_f64(), "age": engine.age.as_secs(),
                "silent_for": engine.silent_for.as_secs(),
            })
        };
        return out.json(&engines.iter().map(engine).collect::<Vec<_>>());
    }
    if engines.is_empty() {
        return out.print_hint("no engine is registered");
    }
    let row = |engine: &EngineView| {
        let style = if engine.is_dead { Style::Alert } else { Style::Good };
        vec![
            ("ENGINE", Cell::new(engine.id.as_str(), Style::Strong)),
            ("STATE", Cell::new(state(engine), style)),
            ("AGE", brief(engine.age).into()),
            ("SILENT FOR", brief(engine.silent_for).into()),
            ("TTL", brief(engine.ttl).into()),
            ("NOTE", engine.note.as_str().into()),
        ]
    };
    let rows: Vec<_> = engines.iter().map(row).collect();
    out.list(ENGINES, &rows)
}

async fn recover(database: &Database, args: Recover, out: &Output) -> Result<(), Failure> {
    let only = args.engine.map(EngineId::from);
    let watching = |engines, takes| {
        if !out.quiet {
            let engines = count(engines, "engine");
            print_message(&format!(
                "waiting {} for heartbeats of {engines}, to see whether any has died",
                brief(takes)
            ));
        }
    };
    let mut recovered = database.recover(only.as_ref(), watching).await?;
    let is_known = |id: &EngineId| recovered.alive.contains(id) || recovered.dead.contains(id);
    let unregistered = only.as_ref().filter(|id| !is_known(id));
    if let Some(unregistered) = unregistered.filter(|_| args.force) {
        recovered.freed = database.free_unregistered(unregistered).await?;
    }
    report(&recovered, out)?;
    match &only {
        None if out.quiet || out.json => Ok(()),
        None => {
            for (engine, rows) in unregistered_holders(database).await? {
                print_message(&not_registered(&engine, rows));
            }
            Ok(())
        }
        Some(only) if recovered.alive.contains(only) => Err(Failure::new(
            Exit::No,
            format!(
                "engine {only} is alive: its rows stay locked (let its process finish, or stop it and run this command again)"
            ),
        )),
        Some(only) if recovered.dead.contains(only) || args.force => Ok(()),
        Some(only) => {
            let rows = unregistered_holders(database).await?.remove(only).unwrap_or_default();
            Err(Failure::usage(not_registered(only, rows)))
        }
    }
}

fn report(recovered: &Recovered, out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(&json(recovered));
    }
    for (table, row) in &recovered.freed {
        let holder = row.holder.as_ref().map_or("", EngineId::as_str);
        out.cells(&["freed".into(), table.into(), Cell::new(&row.id, Style::Strong)])?;
        if out.verbose {
            print_message(&format!("the freed row was held by engine {}", clean(holder)));
        }
    }
    if !out.quiet {
        let (rows, dead) = (recovered.freed.len(), recovered.dead.len());
        print_message(&format!("{} of {} freed", count(rows, "row"), count(dead, "dead engine")));
    }
    Ok(())
}

/// Engines that hold rows without being registered, and the number of their rows.
async fn unregistered_holders(database: &Database) -> Result<BTreeMap<EngineId, usize>, Failure> {
    let rows = held_rows(database, None).await?;
    // Read after the rows: an engine registers before it locks one.
    let engines = database.engines().await?;
    let mut unregistered_holders = BTreeMap::new();
    for holder in rows.into_iter().filter_map(|(_, row)| row.holder) {
        if !engines.iter().any(|engine| engine.id == holder) {
            *unregistered_holders.entry(holder).or_default() += 1;
        }
    }
    Ok(unregistered_holders)
}

fn not_registered(engine: &EngineId, rows: usize) -> String {
    let name = clean(engine.as_str());
    if rows == 0 {
        return format!(
            "no engine {name} is registered here, and it holds no row (see: tenure rowlock engines)"
        );
    }
    let held = count(rows, "row");
    let word = shell_word(&name);
    format!(
        "engine {name} holds {held} and is not registered here, so its state is unknown. If it has ended: \
         tenure rowlock recover --engine {word} --force"
    )
}

fn json(recovered: &Recovered) -> serde_json::Value {
    let ids = |ids: &std::collections::BTreeSet<EngineId>| {
        ids.iter().map(|id| id.as_str().to_owned()).collect::<Vec<_>>()
    };
    let freed = recovered.freed.iter().map(|(table, row)| {
        let engine = row.holder.as_ref().map(EngineId::as_str);
        serde_json::json!({ "table": table, "id": row.id, "engine": engine })
    });
    let freed: Vec<_> = freed.collect();
    serde_json::json!({
        "dead": ids(&recovered.dead), "alive": ids(&recovered.alive), "freed": freed,
    })
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match error {
            Error::Open(error) => return error.into(),
            Error::Unavailable(_) | Error::Unknown(_) => Exit::Unavailable,
            Error::Lost { .. } | Error::Dead(_) => Exit::Lost,
            Error::Refused(_) | Error::Unfit { .. } => Exit::Usage,
        };
        Failure::new(exit, error.to_string())
    }
}
