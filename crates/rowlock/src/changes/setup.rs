//! Sets up the feed of a table's changes, and removes it.

use tenure_store::{Dialect, SchemaChange};

use super::feed::Feed;
use super::triggers::{Trigger, TriggerTarget};
use crate::catalogue::Shape;
use crate::{Database, Error, Migration, catalogue, migration};

/// Length of a table's name in bytes. It leaves room for the suffixes of the feed's tables and triggers.
const NAME_BYTES_MAX: usize = 47;

/// The parts of the feed that exist already.
struct ExistingObjects {
    /// The last step of the setup was done.
    is_complete: bool,
    feed: Option<Shape>,
    changes: Option<Shape>,
    triggers: Vec<(String, String)>,
    cascades: Vec<String>,
}

impl Database {
    /// The statements that are missing to lock rows of a table and to record its changes: see
    /// [`Database::changes`].
    ///
    /// # Errors
    /// As [`Database::migration`]; also if triggers would miss changes.
    pub async fn migration_with_changes(&self, table: &str, id: &str) -> Result<Migration, Error> {
        let mut migration = self.migration(table, id).await?;
        let mut shape = self.shape(table).await?;
        shape.columns.extend(migration::missing(&shape));
        let feed = Feed::of_table(&self.sql, table).await?;
        let existing = self.existing(&feed).await?;
        let target = TriggerTarget {
            dialect: self.sql.dialect(),
            table: &feed.table,
            id,
            columns: &shape.columns,
            changes: &feed.changes,
        };
        let planned =
            plan(&target, &feed, &existing).map_err(|why| migration::unfit(table, why))?;
        migration.statements.extend(planned);
        migration.additions.extend([feed.feed, feed.changes].map(SchemaChange::NewTable));
        Ok(migration)
    }

    /// The statements that remove the feed and its changes; none if there is no feed.
    ///
    /// # Errors
    /// Those of a read.
    pub async fn undoing_changes(&self, table: &str) -> Result<Migration, Error> {
        let feed = Feed::of_table(&self.sql, table).await?;
        let existing = self.existing(&feed).await?;
        let is_ours = existing.feed.as_ref().is_some_and(is_feed);
        let statements = if is_ours { undo(self.sql.dialect(), &feed, &existing) } else { vec![] };
        Ok(Migration { table: table.to_owned(), statements, additions: vec![], kept: vec![] })
    }

    async fn existing(&self, feed: &Feed) -> Result<ExistingObjects, Error> {
        let shape = catalogue::shape(&self.sql, &feed.name).await?;
        let is_complete = match &shape {
            Some(shape) if is_feed(shape) => feed.state(&self.sql).await?.is_some(),
            _ => false,
        };
        Ok(ExistingObjects {
            is_complete,
            feed: shape,
            changes: catalogue::shape(&self.sql, &format!("{}_changes", feed.table)).await?,
            triggers: catalogue::triggers(&self.sql, &feed.table).await?,
            cascades: catalogue::cascades(&self.sql, &feed.table).await?,
        })
    }
}

fn is_feed(shape: &Shape) -> bool {
    ["id", "round", "low"].iter().all(|name| shape.column(name).is_some())
}

/// The missing statements, or the reason why the feed cannot be set up.
fn plan(
    target: &TriggerTarget<'_>,
    feed: &Feed,
    existing: &ExistingObjects,
) -> Result<Vec<String>, String> {
    let triggers = target.triggers();
    check_conflicts(target, existing)?;
    check_own_triggers(target, &triggers, existing)?;
    let is_there =
        |trigger: &Trigger| existing.triggers.iter().any(|(name, _)| *name == trigger.name);
    if existing.is_complete && triggers.iter().all(is_there) {
        return Ok(Vec::new());
    }
    let mut statements = tables(target.dialect, feed);
    if let Some(function) = target.function() {
        // Otherwise any user could record false changes, with a trigger on another table. PostgreSQL checks this
        // privilege when a trigger is created, and not when it fires.
        let revoke = format!("REVOKE EXECUTE ON FUNCTION {}() FROM PUBLIC", feed.changes);
        statements.extend([function, revoke]);
    }
    statements.extend(lock_timeout(target.dialect).map(str::to_owned));
    let missing = triggers.into_iter().filter(|trigger| !is_there(trigger));
    statements.extend(missing.map(|trigger| trigger.create_sql));
    statements.extend(start_feed(target.dialect, feed));
    Ok(statements)
}

fn check_conflicts(target: &TriggerTarget<'_>, existing: &ExistingObjects) -> Result<(), String> {
    let bare = target.table.rsplit('.').next().unwrap_or_default();
    if bare.len() > NAME_BYTES_MAX {
        return Err(format!(
            "to record its changes, its name must have at most {NAME_BYTES_MAX} bytes, \
             which leaves room for the suffix `_changes`"
        ));
    }
    if existing.feed.as_ref().is_some_and(|shape| !is_feed(shape)) {
        return Err(format!(
            "there is a table `{bare}_feed` that is not Tenure's: rename it, because Tenure \
             needs that name to record changes"
        ));
    }
    if existing.changes.is_some() && existing.feed.is_none() {
        return Err(format!(
            "there is a table `{bare}_changes` that is not Tenure's: rename it, because \
             Tenure needs that name to record changes"
        ));
    }
    if let Some(name) = existing.cascades.first() {
        let why = "changes rows without running triggers, so those changes cannot be recorded: \
            remove its ON DELETE or ON UPDATE action";
        return Err(format!("its foreign key `{name}` {why}"));
    }
    Ok(())
}

/// Checks that existing triggers with the feed's names are the feed's own, and cover all current columns.
fn check_own_triggers(
    target: &TriggerTarget<'_>,
    triggers: &[Trigger],
    existing: &ExistingObjects,
) -> Result<(), String> {
    let ours: Vec<_> = triggers.iter().map(|trigger| &trigger.create_sql).collect();
    let function = target.function();
    for (name, text) in &existing.triggers {
        let text = unescaped(text);
        let is_same = |ours: &String| unescaped(ours).contains(&text);
        let is_same = ours.iter().copied().chain(&function).any(is_same);
        if !triggers.iter().any(|trigger| trigger.name == *name) || is_same {
            continue;
        }
        return Err(if existing.feed.is_some() {
            "its columns or its id column have changed since the recording of changes \
             was set up: run `tenure rowlock migrate` with `--undo --changes`, and then \
             with `--changes`"
                .to_owned()
        } else {
            format!(
                "it has a trigger `{name}` that is not Tenure's: rename it, because Tenure \
                 needs that name to record changes"
            )
        });
    }
    Ok(())
}

/// MariaDB returns the text of a trigger without its escapes.
fn unescaped(text: &str) -> String {
    text.replace('\\', "")
}

fn tables(dialect: Dialect, feed: &Feed) -> Vec<String> {
    let (number, text, key, end) = match dialect {
        Dialect::Postgres => {
            ("BIGINT GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY", "TEXT", "UNIQUE", "")
        }
        Dialect::MySql => (
            "BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY",
            "LONGTEXT",
            // A unique key would be checked on insert, which takes locks.
            "KEY",
            " ENGINE=InnoDB DEFAULT CHARSET=utf8mb4",
        ),
        // `AUTOINCREMENT` does not reuse the numbers of deleted rows.
        Dialect::Sqlite => ("INTEGER PRIMARY KEY AUTOINCREMENT", "TEXT", "UNIQUE", ""),
    };
    let Feed { feed, changes, .. } = feed;
    vec![
        format!(
            "CREATE TABLE IF NOT EXISTS {feed} (id VARCHAR(36) PRIMARY KEY, round BIGINT NOT NULL, \
             low BIGINT NOT NULL){end}"
        ),
        // The second key serves to read rounds, and to find changes that are in none.
        format!(
            "CREATE TABLE IF NOT EXISTS {changes} (number {number}, round BIGINT NULL, row_id {text} NULL, \
             action VARCHAR(6) NOT NULL, old_row {text} NULL, new_row {text} NULL, \
             {key} (round, number)){end}"
        ),
    ]
}

/// The last step. Numbers of rounds continue after existing ones. The database draws the id when the
/// statement runs: printed statements may be run again later, and must then make older cursors invalid.
fn start_feed(dialect: Dialect, feed: &Feed) -> [String; 2] {
    let id = match dialect {
        // `gen_random_uuid()` came with PostgreSQL 13.
        Dialect::Postgres => {
            "left(encode(sha256((random()::text || clock_timestamp()::text)::bytea), 'hex'), 32)"
        }
        Dialect::MySql => "UUID()",
        Dialect::Sqlite => "lower(hex(randomblob(16)))",
    };
    let Feed { feed, changes, .. } = feed;
    let round = "COALESCE(MAX(round), 0)";
    [
        format!("DELETE FROM {feed}"),
        format!("INSERT INTO {feed} SELECT {id}, {round}, {round} FROM {changes}"),
    ]
}

/// A statement that waits for the table's lock gives up soon, because all later statements queue behind it.
fn lock_timeout(dialect: Dialect) -> Option<&'static str> {
    match dialect {
        Dialect::Postgres => Some("SET lock_timeout = '2s'"),
        Dialect::MySql => Some("SET SESSION lock_wait_timeout = 2"),
        Dialect::Sqlite => None,
    }
}

fn undo(dialect: Dialect, feed: &Feed, existing: &ExistingObjects) -> Vec<String> {
    let target =
        TriggerTarget { dialect, table: &feed.table, id: "", columns: &[], changes: &feed.changes };
    let mut statements: Vec<_> = lock_timeout(dialect).map(str::to_owned).into_iter().collect();
    for trigger in target.triggers() {
        if existing.triggers.iter().any(|(name, _)| *name == trigger.name) {
            statements.push(trigger.drop_sql);
        }
    }
    if dialect == Dialect::Postgres {
        statements.push(format!("DROP FUNCTION IF EXISTS {}()", feed.changes));
    }
    statements.push(format!("DROP TABLE IF EXISTS {}", feed.changes));
    statements.push(format!("DROP TABLE IF EXISTS {}", feed.feed));
    statements
}
