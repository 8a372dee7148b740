//! Where a value is stored.
//!
//! Tables of version 1 have each value in `kv` and in `change`. In version 2, a write puts only a *reference* into `kv`:
//! one byte, 240 + the partition. With the revision, it finds the change that has the value. Trimming replaces a reference by
//! the value before it deletes the change.
//!
//! A byte is a reference only if that change exists and has the same key. So values of one byte need no escape, and reads
//! are the same in both versions.

use sqlx::postgres::PgConnection;
use sqlx::{Executor, raw_sql};

use crate::drivers::sql::publications::{PgCatalogue, SchemaChange};
use crate::url::{BadUrl, StoreUrl};

/// The version of tables with references.
pub(super) const REFERENCES_VERSION: &str = "2";

/// SQL: the reference to a change in this partition.
macro_rules! reference {
    ($partition:literal) => {
        concat!("set_byte('0', 0, 240 + ", $partition, ")")
    };
}

/// SQL: what a write puts into `kv`. Each write reads the version, because a failover or restore can undo the upgrade.
macro_rules! value_or_reference {
    ($value:literal, $partition:literal) => {
        concat!(
            "CASE WHEN (SELECT m.value FROM tenure.meta m WHERE m.name = 'version') = '2' THEN ",
            reference!($partition),
            " ELSE ",
            $value,
            " END"
        )
    };
}

/// SQL: the value of the row `k` of `kv`.
macro_rules! value_of_row {
    () => {
        "coalesce(CASE WHEN length(k.value) = 1 THEN (SELECT c.value FROM tenure.change c \
         WHERE c.p = get_byte(k.value, 0) - 240 AND c.n = k.rev AND c.key = k.key) END, k.value)"
    };
}
pub(super) use {reference, value_of_row, value_or_reference};

/// Programs of version 1 may still run. Their trimming would delete current values: it fails without the column `at`, as
/// their writes do without its default. The present statements do not name that column.
///
/// Writes queue behind the request for the table's lock, so it waits only a little longer than autovacuum takes to give way.
/// With the fill factor of version 1, each write prunes the page of the counters, which is logged.
const UPGRADE: &str = "
DO $$ BEGIN
  IF EXISTS (SELECT FROM pg_class WHERE oid = 'tenure.change'::regclass AND pg_has_role(relowner, 'USAGE')) THEN
    SET LOCAL lock_timeout = 1200;
    UPDATE tenure.meta SET value = '2' WHERE name = 'version' AND value = '1';
    IF FOUND THEN
      ALTER TABLE tenure.feed SET (fillfactor = 40);
      ALTER TABLE tenure.change RENAME at TO written_at;
      ALTER TABLE tenure.change ALTER written_at DROP DEFAULT;
      DROP FUNCTION IF EXISTS tenure.write_if;
    END IF;
  END IF;
END $$";

/// The URL option `tables`. With 2, the operator takes care of subscribers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TablesOption {
    Absent,
    Version2,
}

impl TablesOption {
    pub(super) fn of(url: &StoreUrl) -> Result<Self, BadUrl> {
        match url.option("tables") {
            None => Ok(Self::Absent),
            Some(REFERENCES_VERSION) => Ok(Self::Version2),
            Some(_) => Err(BadUrl::Part {
                part: "the option `tables`",
                why: "can only be 2: remove it, and existing tables keep their version".into(),
            }),
        }
    }
}

/// Raises tables of version 1 to version 2, if the user owns them. No row is rewritten.
pub(super) async fn upgrade(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    connection.execute(raw_sql(UPGRADE)).await.map(drop)
}

/// Returns why the tables must not be upgraded.
pub(super) async fn check_upgrade(
    connection: &mut PgConnection,
    option: TablesOption,
) -> sqlx::Result<Option<String>> {
    let old = "SELECT FROM tenure.meta WHERE name = 'version' AND value = '1'";
    if connection.fetch_optional(raw_sql(old)).await?.is_none() {
        return Ok(None);
    }
    let remedy = "run `ALTER TABLE tenure.change ADD written_at timestamptz` on each subscriber, \
        and then add tables=2 to the URL to allow the upgrade";
    check(connection, option, &SchemaChange::RenamedColumn("tenure.change".into()), remedy).await
}

/// Returns why the tables must not be created. They share a schema, so one stands for all.
pub(super) async fn check_creation(
    connection: &mut PgConnection,
    option: TablesOption,
) -> sqlx::Result<Option<String>> {
    let remedy = "use another database, or add tables=2 to the URL to create the tables anyway, \
        and then run the output of `pg_dump --schema-only --schema tenure` on each subscriber";
    check(connection, option, &SchemaChange::NewTable("tenure.change".into()), remedy).await
}

async fn check(
    connection: &mut PgConnection,
    option: TablesOption,
    change: &SchemaChange,
    remedy: &str,
) -> sqlx::Result<Option<String>> {
    if option == TablesOption::Version2 {
        return Ok(None);
    }
    Ok(connection.check_publications(change).await?.map(|why| format!("{why}: {remedy}")))
}
