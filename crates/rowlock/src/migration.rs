//! The statements that add the lock columns to a table and remove them. They neither rewrite the table nor
//! block other programs, where the database allows that.

use tenure_store::{Dialect, PgCatalogue, SchemaChange};

use crate::catalogue::{ADDED, Column, Shape};
use crate::database::Database;
use crate::error::Error;
use crate::registry::{self, ENGINES};
use crate::statement_builder::{quoted, quoted_path};
use crate::table::{ATOMIC_KEY, ENGINE_ID, id_kind};
use crate::{catalogue, database};

/// Longest name of an index in bytes that all databases accept.
const INDEX_NAME_BYTES_MAX: usize = 63;
/// Length of an engine's id.
const ENGINE_ID_CHARS: usize = 36;
/// How MariaDB and MySQL change columns: instantly if they can, else by copying the table. Others can write
/// it meanwhile, but only read it if it has a FULLTEXT index.
const LOCK_NONE: &str = ", LOCK=NONE";
const LOCK_SHARED: &str = ", LOCK=SHARED";
/// Why such a migration is not started.
const BLOCKS_WRITERS: &str = "it has a FULLTEXT index, so the server copies the whole table to change its columns, and blocks writers \
     meanwhile. Nothing was changed: when writers can wait, run the statements that `tenure rowlock migrate` prints without --apply";
const NEEDS_SUPER: &str = "its changes are recorded by triggers, which this user may not create while the server writes a binary log. Nothing was \
     changed: set log_bin_trust_function_creators=1 on the server, or run the statements that `tenure rowlock migrate` \
     prints without --apply as a user with the privilege SUPER";
const CHANGE_SUBSCRIBERS: &str = "run the statements that `tenure rowlock migrate` prints without --apply, first on each subscriber and then here, and refresh the subscriptions";

/// Statements that are run one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migration {
    pub(crate) table: String,
    pub(crate) statements: Vec<String>,
    /// What the statements add that a subscriber of PostgreSQL would need.
    pub(crate) additions: Vec<SchemaChange>,
    pub(crate) kept: Vec<&'static str>,
}

impl Migration {
    /// The statements; none if nothing is left to do.
    pub fn statements(&self) -> &[String] {
        &self.statements
    }

    /// The lock columns that [`Database::undoing`] leaves in the table, because they may belong to another program.
    pub fn kept_columns(&self) -> &[&str] {
        &self.kept
    }
}

impl Database {
    /// The statements that are missing to lock rows of this table, identified by this column.
    ///
    /// # Errors
    /// [`Error::Unfit`] if the table does not fit, or has conflicting columns.
    pub async fn migration(&self, table: &str, id: &str) -> Result<Migration, Error> {
        let shape = self.shape(table).await?;
        let has_engines = catalogue::shape(&self.sql, ENGINES).await?.is_some();
        let planned = plan(self.sql.dialect(), table, id, &shape, has_engines);
        let statements = planned.map_err(|why| unfit(table, why))?;
        let mut additions = Vec::new();
        if !missing(&shape).is_empty() {
            additions.push(SchemaChange::NewColumn(quoted_path(self.sql.dialect(), table)));
        }
        if !has_engines {
            additions.push(SchemaChange::NewTable(ENGINES.into()));
        }
        Ok(Migration { table: table.to_owned(), statements, additions, kept: Vec::new() })
    }

    /// The statements that remove the feed of changes, the lock columns that a migration has marked as its own, and
    /// the registry of engines if no other table needs it.
    ///
    /// # Errors
    /// [`Error::Unfit`] while a row is held.
    pub async fn undoing(&self, table: &str, id: &str) -> Result<Migration, Error> {
        let shape = self.shape(table).await?;
        if shape.column(ENGINE_ID).is_some() && shape.column(ATOMIC_KEY).is_some() {
            let held = database::held(&self.sql, &*self.table(table, Some(id)).await?).await?;
            let held = match held.len() {
                0 => None,
                1 => Some("1 row is held".to_owned()),
                rows => Some(format!("{rows} rows are held")),
            };
            if let Some(held) = held {
                return Err(unfit(
                    table,
                    format!(
                        "cannot undo: {held}; release the locks first (see: tenure rowlock ls)"
                    ),
                ));
            }
        }
        let bare = table.rsplit('.').next().unwrap_or(table);
        let others = self.lockable_tables().await?.into_iter().any(|other| other != bare);
        let mut migration = self.undoing_changes(table).await?;
        let columns =
            [ATOMIC_KEY, ENGINE_ID].into_iter().filter(|name| shape.column(name).is_some());
        let (ours, kept): (Vec<_>, _) =
            columns.partition(|name| shape.added.iter().any(|added| added == name));
        migration.statements.extend(drop_columns(self.sql.dialect(), table, &ours, &shape));
        if !others {
            migration.statements.push(format!("DROP TABLE IF EXISTS {ENGINES}"));
        }
        migration.kept = kept;
        Ok(migration)
    }

    /// Runs a migration. `done` is called after each statement.
    ///
    /// # Errors
    /// [`Error::Unfit`] before the first statement, if one of them would be refused, block writers or stop a subscriber.
    /// Else the error of the first statement that failed. To continue, plan again: the new plan leaves out
    /// what is done.
    pub async fn apply(
        &self,
        migration: &Migration,
        mut done: impl FnMut(&str) + Send,
    ) -> Result<(), Error> {
        if self.sql.dialect() == Dialect::Postgres {
            let mut catalogue = &*self.sql;
            for addition in &migration.additions {
                if let Some(why) = catalogue.check_publications(addition).await? {
                    return Err(unfit(&migration.table, format!("{why}: {CHANGE_SUBSCRIBERS}")));
                }
            }
        }
        if let Some(why) = self.obstacle(migration).await {
            return Err(unfit(&migration.table, why.to_owned()));
        }
        Ok(self.sql.alter(&migration.statements, &mut done).await?)
    }

    /// Why a migration should not be started. MariaDB and MySQL commit each statement by itself, so a failure
    /// in the middle leaves a part behind.
    async fn obstacle(&self, migration: &Migration) -> Option<&'static str> {
        if self.sql.dialect() != Dialect::MySql {
            return None;
        }
        let has = |is_one: fn(&String) -> bool| migration.statements.iter().any(is_one);
        if has(|statement| statement.ends_with(LOCK_SHARED)) {
            return Some(BLOCKS_WRITERS);
        }
        let makes_triggers = has(|statement| statement.starts_with("CREATE TRIGGER "));
        // Servers without one of these settings fail the query. They decide when the trigger is created.
        let is_refused =
            makes_triggers && catalogue::refuses_triggers(&self.sql).await.unwrap_or(false);
        is_refused.then_some(NEEDS_SUPER)
    }

    pub(crate) async fn shape(&self, table: &str) -> Result<Shape, Error> {
        let shape = catalogue::shape(&self.sql, table).await?;
        shape.ok_or_else(|| {
            unfit(
                table,
                "there is no such table: check its name, and the database in the URL".into(),
            )
        })
    }
}

pub(crate) fn unfit(table: &str, why: String) -> Error {
    Error::Unfit { table: table.to_owned(), why }
}

/// The lock columns that are missing, as they will be.
pub(crate) fn missing(shape: &Shape) -> Vec<Column> {
    let ours = [(ENGINE_ID, format!("varchar({ENGINE_ID_CHARS})")), (ATOMIC_KEY, "bigint".into())];
    let missing = ours.into_iter().filter(|(name, _)| shape.column(name).is_none());
    let column = |(name, kind): (&str, String)| Column {
        name: name.to_owned(),
        kind: kind.clone(),
        cast: kind,
        is_nullable: true,
    };
    missing.map(column).collect()
}

/// The missing statements, or the reason why the table does not fit.
fn plan(
    dialect: Dialect,
    table: &str,
    id: &str,
    shape: &Shape,
    has_engines: bool,
) -> Result<Vec<String>, String> {
    check_relation_kind(dialect, &shape.relation_kind)?;
    id_kind(shape, id)?;
    if let Some(column) = shape.column(ENGINE_ID) {
        check_column(column, "a text of 36 characters", holds_engine_id)?;
    }
    if let Some(column) = shape.column(ATOMIC_KEY) {
        check_column(column, "a whole number", holds_atomic_key)?;
    }
    let mut statements = Vec::new();
    if !has_engines {
        statements.push(registry::create(dialect));
    }
    statements.extend(add_columns(dialect, table, shape));
    if !shape.indexed.iter().any(|column| column == ENGINE_ID) {
        statements.extend(add_index(dialect, table, shape));
    }
    Ok(statements)
}

fn check_relation_kind(dialect: Dialect, relation_kind: &str) -> Result<(), String> {
    let fits = match dialect {
        Dialect::Postgres => relation_kind == "r",
        Dialect::MySql => relation_kind.eq_ignore_ascii_case("InnoDB"),
        Dialect::Sqlite => relation_kind == "table",
    };
    let needed = match dialect {
        Dialect::Postgres => "an ordinary table, neither a view nor partitioned",
        Dialect::MySql => "a table of InnoDB",
        Dialect::Sqlite => "a table",
    };
    if fits { Ok(()) } else { Err(format!("it must be {needed} (it is `{relation_kind}`)")) }
}

fn check_column(column: &Column, kind: &str, fits: fn(&str) -> bool) -> Result<(), String> {
    let Column { name, kind: found, is_nullable, .. } = column;
    if !fits(found) {
        return Err(format!(
            "its column `{name}` is {found}, but row locks need it to be {kind}: rename or \
             change it"
        ));
    }
    if !is_nullable && name == ENGINE_ID {
        return Err(format!(
            "its column `{name}` is NOT NULL, but must allow NULL, which marks an unlocked row"
        ));
    }
    Ok(())
}

/// A text type with room for a UUID.
fn holds_engine_id(kind: &str) -> bool {
    let (word, length) = kind.split_once('(').unwrap_or((kind, ""));
    let length = length.trim_end_matches(')').parse::<usize>();
    let is_text = matches!(word.trim(), "character varying" | "varchar" | "text");
    is_text && length.is_ok_and(|length| length >= ENGINE_ID_CHARS) | !kind.contains('(')
}

/// An integer type of 32 bits or more.
fn holds_atomic_key(kind: &str) -> bool {
    let word = kind.split(['(', ' ']).next().unwrap_or_default();
    matches!(word, "int" | "integer" | "bigint")
}

/// Adds columns by changing only the catalogue, wherever the database can. A statement that waits for a
/// transaction gives up soon, because all later statements queue behind it.
fn add_columns(dialect: Dialect, table: &str, shape: &Shape) -> Vec<String> {
    let missing = missing(shape);
    if missing.is_empty() {
        return Vec::new();
    }
    let path = quoted_path(dialect, table);
    let alter = format!("ALTER TABLE {path} ");
    let additions = |end: &str| {
        let add = |it: &Column| format!("ADD COLUMN {} {} {end}", it.name, it.kind.to_uppercase());
        Vec::from_iter(missing.iter().map(add))
    };
    match dialect {
        Dialect::Postgres => {
            let add = format!("{alter}{}", additions("NULL").join(", "));
            let mark = |it: &Column| format!("COMMENT ON COLUMN {path}.{} IS '{ADDED}'", it.name);
            let statements = ["SET lock_timeout = '2s'".to_owned(), add];
            statements.into_iter().chain(missing.iter().map(mark)).collect()
        }
        Dialect::MySql => {
            let additions = additions(&format!("NULL COMMENT '{ADDED}'")).join(", ");
            let add = format!("{alter}{additions}{}", lock_clause(shape));
            vec!["SET SESSION lock_wait_timeout = 2".to_owned(), add]
        }
        // SQLite stores the text of a definition with its comments.
        Dialect::Sqlite => {
            let additions = additions(&format!("/* {ADDED} */ NULL"));
            additions.iter().map(|column| format!("{alter}{column}")).collect()
        }
    }
}

/// What others may do while MariaDB or MySQL changes columns. Without an `ALGORITHM` clause the server picks
/// the fastest.
fn lock_clause(shape: &Shape) -> &'static str {
    if shape.fulltext.is_empty() { LOCK_NONE } else { LOCK_SHARED }
}

/// An index to find the rows of a dead engine without reading the whole table. It contains only held rows,
/// where the database supports partial indexes.
fn add_index(dialect: Dialect, table: &str, shape: &Shape) -> Vec<String> {
    let name = index_name(table);
    let (index, path) = (quoted(dialect, &name), quoted_path(dialect, table));
    let held = format!("({ENGINE_ID}) WHERE {ENGINE_ID} IS NOT NULL");
    match dialect {
        Dialect::Postgres => {
            // It waits for open transactions, and blocks none.
            let mut statements = vec!["SET lock_timeout = 0".to_owned()];
            if shape.broken.contains(&name) {
                statements.push(format!("DROP INDEX CONCURRENTLY {}", in_schema(table, &index)));
            }
            statements.push(format!("CREATE INDEX CONCURRENTLY {index} ON {path} {held}"));
            statements
        }
        Dialect::MySql => {
            vec![format!("ALTER TABLE {path} ADD INDEX {index} ({ENGINE_ID}){LOCK_NONE}")]
        }
        Dialect::Sqlite => vec![format!("CREATE INDEX {index} ON {path} {held}")],
    }
}

/// The index goes with `engine_id`.
fn drop_columns(dialect: Dialect, table: &str, columns: &[&str], shape: &Shape) -> Vec<String> {
    if columns.is_empty() {
        return Vec::new();
    }
    let alter = format!("ALTER TABLE {} ", quoted_path(dialect, table));
    let drops: Vec<_> = columns.iter().map(|name| format!("DROP COLUMN {name}")).collect();
    match dialect {
        Dialect::Postgres => {
            vec!["SET lock_timeout = '2s'".to_owned(), format!("{alter}{}", drops.join(", "))]
        }
        Dialect::MySql => vec![
            "SET SESSION lock_wait_timeout = 2".to_owned(),
            format!("{alter}{}{}", drops.join(", "), lock_clause(shape)),
        ],
        Dialect::Sqlite => {
            let index = format!("DROP INDEX IF EXISTS {}", quoted(dialect, &index_name(table)));
            let index = columns.contains(&ENGINE_ID).then_some(index);
            index.into_iter().chain(drops.iter().map(|column| format!("{alter}{column}"))).collect()
        }
    }
}

/// An index is in its table's schema, and must be dropped by its qualified name.
fn in_schema(table: &str, index: &str) -> String {
    match table.rsplit_once('.') {
        Some((schema, _)) => format!("{}.{index}", quoted_path(Dialect::Postgres, schema)),
        None => index.to_owned(),
    }
}

fn index_name(table: &str) -> String {
    let bare = table.rsplit('.').next().unwrap_or(table);
    let room = INDEX_NAME_BYTES_MAX - "_engine_id".len();
    let end = (0..=bare.len().min(room)).rev().find(|end| bare.is_char_boundary(*end));
    format!("{}_engine_id", &bare[..end.unwrap_or(0)])
}
