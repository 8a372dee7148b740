//! `tenure table`: tables of JSON rows with conditional writes.

mod watch;

use std::io::Read;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::value::RawValue;
use tenure::{Entry, Expected, Revision, Table, Tenure, WriteError};
use tenure_api::RowWritten;
use tenure_core::{RowKey, Topic, limits};

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::grant_variables;
use crate::output::{Cell, Columns, Output, Style, clean, clean_json, count, json_line, terminal};

/// Read and write tables of JSON rows
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Examples:\n  tenure table put ports p1 '{\"up\": true}' --create\n  tenure table get ports p1\n  tenure table put ports p1 '{\"up\": false}' --if-revision 30"
)]
pub(crate) enum TableCommand {
    /// List all tables
    #[command(after_help = "Example:\n  tenure table ls")]
    Ls,
    /// Create an empty table; writing its first row also creates it
    #[command(after_help = "Example:\n  tenure table create ports")]
    Create(TableArg),
    /// Delete a table and all its rows
    ///
    /// On a terminal you are asked for confirmation if it has rows.
    #[command(after_help = "Example:\n  tenure table drop ports")]
    Drop(DropTable),
    /// Print the value of a row; exit status 1 if there is none
    #[command(after_help = "Example:\n  tenure table get ports p1")]
    Get(RowArg),
    /// Write a row if the given condition holds; exit status 1 if it does not
    #[command(after_help = "Example:\n  tenure table put ports p1 '{\"up\": true}' --create")]
    Put(Box<Put>),
    /// Delete a row; exit status 1 if --if-revision does not match
    #[command(after_help = "Example:\n  tenure table rm ports p1")]
    Rm(RemoveRow),
    /// List rows
    #[command(after_help = "Example:\n  tenure table rows ports")]
    Rows(ListRows),
    /// Print a number that is unique in this table
    #[command(after_help = "Example:\n  tenure table id ports")]
    Id(TableArg),
    /// Follow changes of a table's rows
    #[command(after_help = "Example:\n  tenure table watch ports")]
    Watch(watch::TableWatchArgs),
}

/// Which table.
#[derive(Args, Debug)]
pub(crate) struct TableArg {
    /// The table
    #[arg(value_name = "TABLE")]
    table: String,
}

/// Which table to delete.
#[derive(Args, Debug)]
pub(crate) struct DropTable {
    /// The table
    #[arg(value_name = "TABLE")]
    table: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Which row.
#[derive(Args, Debug)]
pub(crate) struct RowArg {
    /// The table
    #[arg(value_name = "TABLE")]
    table: String,
    /// The row
    // `--key` is a flag of all commands.
    #[arg(id = "row_key", value_name = "KEY")]
    key: String,
}

/// What to write where.
#[derive(Args, Debug)]
pub(crate) struct Put {
    #[command(flatten)]
    row: RowArg,
    #[command(flatten)]
    condition: Condition,
    /// Topic of the row [default: unchanged]
    #[arg(long, value_name = "TOPIC", value_parser = topic)]
    topic: Option<Topic>,
    /// Delete the row when the session in TENURE_SESSION ends (set inside `tenure lock`)
    #[arg(long)]
    bound: bool,
    /// JSON, or - to read it from standard input
    #[arg(value_name = "VALUE", allow_hyphen_values = true)]
    value: String,
}

/// The condition of a write.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Condition {
    /// The row does not exist
    #[arg(long)]
    create: bool,
    /// The row exists, with any revision
    #[arg(long)]
    replace: bool,
    /// The row has this revision
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
}

/// Which row to delete.
#[derive(Args, Debug)]
pub(crate) struct RemoveRow {
    #[command(flatten)]
    row: RowArg,
    /// Only if it has this revision
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
}

/// Which rows to list.
#[derive(Args, Debug)]
pub(crate) struct ListRows {
    /// The table
    #[arg(value_name = "TABLE")]
    table: String,
    /// Only keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Only rows with this topic
    #[arg(long, value_name = "TOPIC", value_parser = topic)]
    topic: Option<Topic>,
}

pub(super) fn topic(text: &str) -> Result<Topic, String> {
    Topic::new(text).map_err(|why| format!("the topic {why}"))
}

/// Any JSON, as it was written.
pub(super) type Json = Box<RawValue>;

/// Runs the subcommand.
pub(crate) fn run(arguments: TableCommand, global: &Global) -> Result<(), Failure> {
    // Invalid arguments are reported before connecting.
    let arguments = match arguments {
        TableCommand::Put(put) => {
            let (value, session) = (json(&put.value)?, bound(&put)?);
            return Connection::new(global)?.run(async |connection| {
                let mut table = connection.connect().await?.table::<Json>(&put.row.table);
                if let Some(session) = session {
                    table = table.bound_to_handle(session);
                }
                write(table, &put, &value, connection.out()).await
            });
        }
        other => other,
    };
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        run_command(arguments, &tenure, connection.out()).await
    })
}

async fn run_command(
    arguments: TableCommand,
    tenure: &Tenure,
    out: &Output,
) -> Result<(), Failure> {
    match arguments {
        TableCommand::Ls => list(tenure, out).await,
        TableCommand::Create(of) => Ok(tenure.tables().create(&of.table).await?),
        TableCommand::Drop(of) => delete(tenure, &of, out).await,
        TableCommand::Get(of) => {
            let found = tenure.table::<Json>(&of.table).get(&of.key).await?;
            let absent = || {
                Failure::new(
                    Exit::No,
                    format!("{}/{}: no such row (see: tenure table rows TABLE)", of.table, of.key),
                )
            };
            show(&found.ok_or_else(absent)?, out)
        }
        TableCommand::Rm(remove) => {
            let expected = remove
                .if_revision
                .map_or(Expected::Any, |revision| Expected::Revision(Revision(revision)));
            let table = tenure.table::<Json>(&remove.row.table);
            written(table.delete(&remove.row.key, expected).await, &remove.row, out)
        }
        TableCommand::Rows(rows) => list_rows(tenure, rows, out).await,
        TableCommand::Id(of) => {
            out.line(&tenure.table::<Json>(&of.table).next_id().await?.to_string())
        }
        TableCommand::Watch(arguments) => watch::follow(arguments, tenure, out).await,
        TableCommand::Put(_) => unreachable!("the caller has done it"),
    }
}

async fn delete(tenure: &Tenure, of: &DropTable, out: &Output) -> Result<(), Failure> {
    let name = clean(&of.table);
    if !of.yes && terminal::can_confirm() {
        let tables = tenure.tables().list().await?;
        match tables.iter().find(|seen| seen.table.as_str() == of.table).map(|seen| seen.rows) {
            None => out.print_hint(&format!("{name}: no such table (see: tenure table ls)"))?,
            Some(0) => {}
            Some(rows) => {
                let question = format!("{name} has {}. Delete them all?", count(rows, "row"));
                if !terminal::confirm(&question)? {
                    return Err(Failure::new(Exit::No, "not confirmed, so nothing was deleted"));
                }
            }
        }
    }
    let deleted = tenure.tables().delete(&of.table).await?;
    if out.quiet {
        return Ok(());
    }
    out.line(&format!("{name}: {} deleted", count(deleted, "row")))
}

/// The value from the command line or standard input. It is checked here, because a database would accept invalid JSON.
pub(super) fn json(given: &str) -> Result<Json, Failure> {
    let text = if given == "-" {
        read_value(std::io::stdin().lock())?
    } else {
        read_value(given.as_bytes())?
    };
    RawValue::from_string(text.clone()).map_err(|why| Failure::usage(not_json(&text, why)))
}

fn read_value(input: impl Read) -> Result<String, Failure> {
    const BYTES_MAX: usize = limits::VALUE_BYTES_MAX;
    // More than the largest value has in UTF-16, with its byte order mark.
    let mut input = input.take(2 * BYTES_MAX as u64 + 3);
    let text = crate::text_input::read(&mut input);
    let cannot = |why: &str| Failure::usage(format!("cannot read the value: {why}"));
    if input.limit() == 0 || text.as_ref().is_ok_and(|text| text.len() > BYTES_MAX) {
        return Err(cannot(&format!("it must not have more than {BYTES_MAX} bytes")));
    }
    text.map_err(|why| cannot(&why.to_string()))
}

/// The mistake, and a hint only where it fits.
fn not_json(text: &str, why: serde_json::Error) -> String {
    // Only this reader recognises a trailing comma.
    let why = tenure_api::Json::check(text).err().unwrap_or(why).to_string();
    let hint = match text.trim_start().chars().next() {
        None => " (it is empty)",
        _ if why.starts_with("trailing comma") => " (remove the comma after the last item)",
        _ if why.starts_with("key must be a string") => " (a key needs double quotes)",
        Some('{' | '[' | '"') => "",
        Some(_) => " (a string needs quotes: '\"text\"')",
    };
    format!("the value is not valid JSON: {why}{hint}")
}

fn bound(put: &Put) -> Result<Option<tenure::SessionHandle>, Failure> {
    if !put.bound {
        return Ok(None);
    }
    let handle = std::env::var(grant_variables::SESSION).ok().and_then(|text| text.parse().ok());
    let missing = "--bound needs a session in TENURE_SESSION (run this command under `tenure lock`, which sets it)";
    handle.map(Some).ok_or_else(|| Failure::usage(missing))
}

async fn write(table: Table<Json>, put: &Put, value: &Json, out: &Output) -> Result<(), Failure> {
    let table = match &put.topic {
        Some(topic) => table.topic(topic),
        None => table,
    };
    let key = &put.row.key;
    let done = match put.condition {
        Condition { create: true, .. } => table.create(key, value).await,
        Condition { if_revision: Some(revision), .. } => {
            table.swap(key, value, Revision(revision)).await
        }
        Condition { .. } => table.set(key, value).await,
    };
    written(done, &put.row, out)
}

/// Prints the new revision, for the next conditional write, or why nothing was written.
fn written(done: Result<Revision, WriteError>, row: &RowArg, out: &Output) -> Result<(), Failure> {
    let revision = match done {
        Ok(revision) => revision.0,
        Err(WriteError::Other(error)) => return Err(error.into()),
        Err(other) => {
            return Err(Failure::new(Exit::No, format!("{}/{}: {other}", row.table, row.key)));
        }
    };
    match (out.json, out.quiet) {
        (true, _) => out.json(&RowWritten::builder().revision(revision).build()),
        (false, true) => Ok(()),
        (false, false) if out.is_interactive() => out.line(&format!("revision {revision}")),
        (false, false) => out.line(&revision.to_string()),
    }
}

fn show(entry: &Entry<Json>, out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(&line(entry));
    }
    out.line(&clean_json(entry.value.get()))
}

/// What `--json` prints of a row.
#[derive(Serialize)]
struct JsonRow<'a> {
    key: &'a RowKey,
    value: Json,
    revision: Revision,
    topic: &'a Option<Topic>,
}

fn line(entry: &Entry<Json>) -> JsonRow<'_> {
    let Entry { key, value, revision, topic, .. } = entry;
    let value = RawValue::from_string(json_line(value.get())).expect("escaped JSON is still JSON");
    JsonRow { key, value, revision: *revision, topic }
}

async fn list(tenure: &Tenure, out: &Output) -> Result<(), Failure> {
    let tables = tenure.tables().list().await?;
    if out.json {
        return out.json(&tables);
    }
    if tables.is_empty() {
        return out.print_hint("there are no tables");
    }
    let rows: Vec<_> = tables
        .iter()
        .map(|table| {
            vec![Cell::new(table.table.as_str(), Style::Strong), table.rows.to_string().into()]
        })
        .collect();
    out.table(&["TABLE", "ROWS"], &rows)
}

async fn list_rows(tenure: &Tenure, wanted: ListRows, out: &Output) -> Result<(), Failure> {
    let mut rows = tenure.table::<Json>(&wanted.table).rows().prefix(&wanted.prefix);
    if let Some(topic) = wanted.topic {
        rows = rows.topic(topic);
    }
    let entries = rows.all().await?;
    if out.json {
        return out.json(&entries.iter().map(line).collect::<Vec<_>>());
    }
    if entries.is_empty() {
        return out.print_hint(&format!("{}: no such rows", wanted.table));
    }
    let row = |entry: &Entry<Json>| {
        vec![
            ("KEY", Cell::new(entry.key.as_str(), Style::Strong)),
            ("REVISION", entry.revision.0.to_string().into()),
            ("TOPIC", entry.topic.as_ref().map_or("-", |topic| topic.as_str()).into()),
            ("VALUE", json_line(entry.value.get()).into()),
        ]
    };
    let shown: Vec<_> = entries.iter().map(row).collect();
    let columns = &["KEY", "REVISION", "TOPIC", "VALUE"];
    out.list(Columns { piped: columns, shown: columns, flexible: 1 }, &shown)
}
