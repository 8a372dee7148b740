//! Finds out whether a change of the schema could stop logical replication.
//!
//! PostgreSQL replicates no `CREATE` or `ALTER`. A subscriber that lacks a table or column stops, for all of its tables.
//! The queries need no privilege, and name no catalogue or column that PostgreSQL 12 lacks.

use async_trait::async_trait;
#[cfg(feature = "postgres")]
use sqlx::{Connection, PgConnection};

/// Publications of all tables, or of the schema in which the table would be created. Tenure truncates no table.
const OF_NEW_TABLE: &str = "
SELECT pubname::text
FROM pg_publication p, parse_ident($1) path, coalesce(path[cardinality(path) - 1], current_schema()) target
  LEFT JOIN pg_namespace n ON nspname = target
WHERE (pubinsert OR pubupdate OR pubdelete)
  AND NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname = path[cardinality(path)])
  AND (puballtables OR EXISTS (
    SELECT FROM pg_depend a JOIN pg_depend b USING (classid, objid)
    WHERE classid = to_regclass('pg_publication_namespace') AND a.refobjid = p.oid AND b.refobjid = n.oid))";

/// Publications of the table, or of one that inherits its columns. A column list does not get a new column.
const OF_CHANGED_TABLE: &str = "
WITH RECURSIVE changed (id) AS (
  SELECT to_regclass($1)::oid UNION SELECT inhrelid FROM pg_inherits JOIN changed ON inhparent = id)
SELECT pubname::text
FROM changed JOIN pg_class c ON c.oid = id JOIN pg_namespace n ON n.oid = relnamespace
  JOIN pg_publication_tables ON (schemaname, tablename) = (nspname, relname)
  JOIN pg_publication p USING (pubname)
  LEFT JOIN pg_publication_rel r ON (prpubid, prrelid) = (p.oid, id)
WHERE (pubinsert OR pubupdate OR pubdelete OR pubtruncate) AND ($2 = 'renamed' OR to_jsonb(r) ->> 'prattrs' IS NULL)";

/// Subscribers use this plugin. A slot stays while its subscriber is away, and does not show which publications it reads.
const SLOTS: &str = "
SELECT slot_name::text FROM pg_replication_slots WHERE database = current_database() AND plugin = 'pgoutput'";

/// A planned change of a table in PostgreSQL, with the table's name as it is written in SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SchemaChange {
    /// `CREATE TABLE IF NOT EXISTS`.
    NewTable(String),
    /// `ADD COLUMN`.
    NewColumn(String),
    /// `RENAME COLUMN`.
    RenamedColumn(String),
}

/// A connection or a pool that can read the catalogue of PostgreSQL.
#[async_trait]
pub trait PgCatalogue: Send {
    /// Why a query failed.
    type Error;

    /// The first column of the first row.
    async fn read_text(
        &mut self,
        query: &'static str,
        values: &[&str],
    ) -> Result<Option<String>, Self::Error>;

    /// Returns why the change could stop a subscriber. If it is published but has no reader, this only logs
    /// `publication_warning`.
    async fn check_publications(
        &mut self,
        change: &SchemaChange,
    ) -> Result<Option<String>, Self::Error> {
        let (what, query, values): (_, _, &[&str]) = match change {
            SchemaChange::NewTable(table) => ("the new table", OF_NEW_TABLE, &[table]),
            SchemaChange::NewColumn(table) => {
                ("the new columns of", OF_CHANGED_TABLE, &[table, "new"])
            }
            SchemaChange::RenamedColumn(table) => {
                ("a renamed column of", OF_CHANGED_TABLE, &[table, "renamed"])
            }
        };
        let Some(publication) = self.read_text(query, values).await? else { return Ok(None) };
        let published = format!("the publication {publication} covers {what} {}", values[0]);
        let Some(slot) = self.read_text(SLOTS, &[]).await? else {
            let notice = format!(
                "{published}: copy the new schema to any subscriber, or its logical \
                 replication will stop"
            );
            tracing::warn!(event = "publication_warning", notice);
            return Ok(None);
        };
        Ok(Some(format!(
            "{published}, which could stop subscribers (replication slot {slot}). Nothing was changed"
        )))
    }
}

#[cfg(feature = "postgres")]
#[async_trait]
impl PgCatalogue for PgConnection {
    type Error = sqlx::Error;

    async fn read_text(
        &mut self,
        query: &'static str,
        values: &[&str],
    ) -> sqlx::Result<Option<String>> {
        // A guard may connect through a pooler that shares sessions. There, a statement must have no name, and stays in
        // its session only during a transaction.
        let mut query = sqlx::query_scalar(query).persistent(false);
        for value in values {
            query = query.bind(*value);
        }
        let mut transaction = self.begin().await?;
        let text = query.fetch_optional(&mut *transaction).await?;
        transaction.commit().await.map(|()| text)
    }
}
