//! Reads the database's catalogue: columns, indexes and triggers of a table.

use tenure_store::{Dialect, SqlDatabase, SqlStatement, SqlValue};

use crate::error::Error;
use crate::statement_builder::quoted_path;

/// The comment on the columns that a migration adds. The queries `added` contain it, too.
pub(crate) const ADDED: &str = "added by tenure rowlock";

/// A table as the catalogue describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shape {
    /// PostgreSQL's kind of relation, MariaDB's storage engine, SQLite's type of object.
    pub(crate) relation_kind: String,
    pub(crate) columns: Vec<Column>,
    /// Columns with the comment [`ADDED`].
    pub(crate) added: Vec<String>,
    /// Columns that are unique by themselves.
    pub(crate) unique: Vec<String>,
    /// Columns that are the first of an index.
    pub(crate) indexed: Vec<String>,
    /// Invalid indexes, left by an interrupted `CREATE INDEX CONCURRENTLY` (PostgreSQL).
    pub(crate) broken: Vec<String>,
    /// Full-text indexes. With one, no column can be added or dropped while others write (MariaDB, MySQL).
    pub(crate) fulltext: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// The complete type: `character varying(36)`.
    pub(crate) kind: String,
    /// The type without a length. A value that is cast to it and is too long is rejected, not truncated.
    pub(crate) cast: String,
    pub(crate) is_nullable: bool,
}

impl Shape {
    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }
}

/// The queries on the catalogue, each for one table. All return texts.
struct CatalogueQueries {
    relation_kind: &'static str,
    columns: &'static str,
    added: &'static str,
    unique: &'static str,
    indexed: &'static str,
    broken: &'static str,
    fulltext: &'static str,
    /// Tables with both lock columns.
    lockable: &'static str,
    /// Names and definitions of triggers.
    triggers: &'static str,
    /// Foreign keys that change rows of the table without running its triggers.
    cascades: &'static str,
    qualified_name: &'static str,
}

const POSTGRES: CatalogueQueries = CatalogueQueries {
    relation_kind: "SELECT relkind::text FROM pg_class WHERE oid = to_regclass($1)",
    columns: "SELECT attname::text, format_type(atttypid, atttypmod), format_type(atttypid, -1), \
              (NOT attnotnull)::text FROM pg_attribute \
              WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
    added: "SELECT attname::text FROM pg_attribute WHERE attrelid = to_regclass($1) \
            AND col_description(attrelid, attnum) = 'added by tenure rowlock'",
    unique: "SELECT a.attname::text FROM pg_index i \
             JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0] \
             WHERE i.indrelid = to_regclass($1) AND i.indisunique AND i.indisvalid \
             AND i.indpred IS NULL AND i.indnkeyatts = 1 ORDER BY i.indisprimary DESC",
    indexed: "SELECT a.attname::text FROM pg_index i \
              JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0] \
              WHERE i.indrelid = to_regclass($1) AND i.indisvalid",
    broken: "SELECT c.relname::text FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid \
             WHERE i.indrelid = to_regclass($1) AND NOT i.indisvalid",
    fulltext: "SELECT '' WHERE $1 IS NULL",
    lockable: "SELECT c.relname::text FROM pg_class c \
               WHERE c.relkind IN ('r', 'p') AND pg_table_is_visible(c.oid) AND 2 = \
               (SELECT count(*) FROM pg_attribute a WHERE a.attrelid = c.oid \
               AND a.attname IN ('engine_id', 'atomic_key') AND NOT a.attisdropped) ORDER BY 1",
    triggers: "SELECT t.tgname::text, p.prosrc FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid \
               WHERE t.tgrelid = to_regclass($1) AND NOT t.tgisinternal",
    cascades: "SELECT '' WHERE $1 IS NULL",
    qualified_name: "SELECT n.nspname || '.' || c.relname FROM pg_class c \
                 JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = to_regclass($1)",
};

const MYSQL: CatalogueQueries = CatalogueQueries {
    relation_kind: "SELECT CAST(COALESCE(engine, table_type) AS CHAR) FROM information_schema.tables \
             WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?",
    columns: "SELECT CAST(column_name AS CHAR), CAST(column_type AS CHAR), '', \
              IF(is_nullable = 'YES', 'true', 'false') FROM information_schema.columns \
              WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? ORDER BY ordinal_position",
    added: "SELECT CAST(column_name AS CHAR) FROM information_schema.columns \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? \
            AND column_comment = 'added by tenure rowlock'",
    unique: "SELECT CAST(MIN(column_name) AS CHAR) FROM information_schema.statistics \
             WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND non_unique = 0 \
             GROUP BY index_name HAVING COUNT(*) = 1 AND MAX(sub_part) IS NULL \
             ORDER BY index_name <> 'PRIMARY'",
    indexed: "SELECT CAST(column_name AS CHAR) FROM information_schema.statistics \
              WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND seq_in_index = 1",
    broken: "SELECT '' FROM DUAL WHERE ? = ? AND FALSE",
    fulltext: "SELECT CAST(index_name AS CHAR) FROM information_schema.statistics \
               WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND index_type = 'FULLTEXT'",
    lockable: "SELECT CAST(table_name AS CHAR) FROM information_schema.columns \
               WHERE table_schema = DATABASE() AND column_name IN ('engine_id', 'atomic_key') \
               GROUP BY table_name HAVING COUNT(*) = 2 ORDER BY 1",
    triggers: "SELECT CAST(trigger_name AS CHAR), CAST(action_statement AS CHAR) \
               FROM information_schema.triggers \
               WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ?",
    cascades: "SELECT CAST(constraint_name AS CHAR) FROM information_schema.referential_constraints \
               WHERE constraint_schema = COALESCE(?, DATABASE()) AND table_name = ? \
               AND (delete_rule IN ('CASCADE', 'SET NULL') OR update_rule IN ('CASCADE', 'SET NULL'))",
    qualified_name: "SELECT CAST(CONCAT(table_schema, '.', table_name) AS CHAR) \
                 FROM information_schema.tables \
                 WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?",
};

const SQLITE: CatalogueQueries = CatalogueQueries {
    relation_kind: "SELECT type FROM sqlite_schema WHERE name = ?1",
    columns: "SELECT name, type, '', CASE \"notnull\" WHEN 0 THEN 'true' ELSE 'false' END \
              FROM pragma_table_info(?1) ORDER BY cid",
    added: "SELECT c.name FROM pragma_table_info(?1) c, sqlite_schema s WHERE s.name = ?1 \
            AND instr(s.sql, ' ' || c.name || ' ' || c.type || ' /* added by tenure rowlock */')",
    unique: "SELECT name FROM pragma_table_info(?1) \
             WHERE pk = 1 AND 1 = (SELECT count(*) FROM pragma_table_info(?1) WHERE pk > 0) \
             UNION ALL SELECT (SELECT name FROM pragma_index_info(i.name)) \
             FROM pragma_index_list(?1) i WHERE i.\"unique\" = 1 AND i.partial = 0 \
             AND 1 = (SELECT count(*) FROM pragma_index_info(i.name))",
    indexed: "SELECT (SELECT name FROM pragma_index_info(i.name) WHERE seqno = 0) \
              FROM pragma_index_list(?1) i",
    broken: "SELECT '' WHERE ?1 IS NULL",
    fulltext: "SELECT '' WHERE ?1 IS NULL",
    lockable: "SELECT name FROM sqlite_schema s WHERE type = 'table' AND 2 = \
               (SELECT count(*) FROM pragma_table_info(s.name) \
               WHERE name IN ('engine_id', 'atomic_key')) ORDER BY 1",
    triggers: "SELECT name, sql FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ?1",
    cascades: "SELECT '' WHERE ?1 IS NULL",
    qualified_name: "SELECT name FROM sqlite_schema WHERE name = ?1",
};

fn queries(dialect: Dialect) -> &'static CatalogueQueries {
    match dialect {
        Dialect::Postgres => &POSTGRES,
        Dialect::MySql => &MYSQL,
        Dialect::Sqlite => &SQLITE,
    }
}

/// Returns `None` if there is no table of that name.
pub(crate) async fn shape(database: &SqlDatabase, table: &str) -> Result<Option<Shape>, Error> {
    let queries = queries(database.dialect());
    let Some(relation_kind) = query_texts(database, queries.relation_kind, table).await?.pop()
    else {
        return Ok(None);
    };
    let columns =
        run_query(database, queries.columns, table_parameters(database.dialect(), table)).await?;
    Ok(Some(Shape {
        relation_kind,
        columns: columns.into_iter().filter_map(column).collect(),
        added: query_texts(database, queries.added, table).await?,
        unique: query_texts(database, queries.unique, table).await?,
        indexed: query_texts(database, queries.indexed, table).await?,
        broken: query_texts(database, queries.broken, table).await?,
        fulltext: query_texts(database, queries.fulltext, table).await?,
    }))
}

/// The tables that have both lock columns.
pub(crate) async fn lockable(database: &SqlDatabase) -> Result<Vec<String>, Error> {
    let rows = run_query(database, queries(database.dialect()).lockable, Vec::new()).await?;
    Ok(rows.into_iter().flatten().flatten().collect())
}

/// Triggers of a table: name and definition.
pub(crate) async fn triggers(
    database: &SqlDatabase,
    table: &str,
) -> Result<Vec<(String, String)>, Error> {
    let query = queries(database.dialect()).triggers;
    let rows = run_query(database, query, table_parameters(database.dialect(), table)).await?;
    let trigger = |row: Vec<Option<String>>| {
        let [name, text] = <[_; 2]>::try_from(row).ok()?;
        Some((name?, text?))
    };
    Ok(rows.into_iter().filter_map(trigger).collect())
}

/// Whether MariaDB or MySQL certainly refuses to create triggers for this user: with a binary log that needs
/// the privilege `SUPER` or a server setting. Privileges from roles are not checked.
pub(crate) async fn refuses_triggers(database: &SqlDatabase) -> Result<bool, Error> {
    let query = "SELECT 'yes' FROM DUAL WHERE @@global.log_bin = 1 \
                    AND @@global.log_bin_trust_function_creators = 0 \
                    AND COALESCE(CURRENT_ROLE(), 'NONE') = 'NONE' AND NOT EXISTS \
                    (SELECT * FROM information_schema.user_privileges \
                    WHERE privilege_type IN ('SUPER', 'SET_USER_ID', 'SET_ANY_DEFINER') \
                    AND REPLACE(grantee, '''', '') = REPLACE(CURRENT_USER(), '''', ''))";
    Ok(!run_query(database, query, Vec::new()).await?.is_empty())
}

/// Foreign keys that change rows of a table without running its triggers.
pub(crate) async fn cascades(database: &SqlDatabase, table: &str) -> Result<Vec<String>, Error> {
    query_texts(database, queries(database.dialect()).cascades, table).await
}

/// One name for all spellings of a table: with its schema, where the database has several.
pub(crate) async fn qualified_name(database: &SqlDatabase, table: &str) -> Result<String, Error> {
    let whole =
        query_texts(database, queries(database.dialect()).qualified_name, table).await?.pop();
    Ok(whole.unwrap_or_else(|| table.to_owned()))
}

async fn query_texts(
    database: &SqlDatabase,
    query: &str,
    table: &str,
) -> Result<Vec<String>, Error> {
    let rows = run_query(database, query, table_parameters(database.dialect(), table)).await?;
    Ok(rows.into_iter().flatten().flatten().collect())
}

async fn run_query(
    database: &SqlDatabase,
    query: &str,
    values: Vec<SqlValue>,
) -> Result<Vec<Vec<Option<String>>>, Error> {
    Ok(database.read(&SqlStatement { text: query.to_owned(), values }).await?)
}

/// The table's name as the parameters of a catalogue query.
fn table_parameters(dialect: Dialect, table: &str) -> Vec<SqlValue> {
    match dialect {
        Dialect::Postgres => vec![quoted_path(dialect, table).into()],
        Dialect::Sqlite => vec![table.into()],
        Dialect::MySql => match table.split_once('.') {
            Some((schema, table)) => vec![schema.into(), table.into()],
            None => vec![SqlValue::Null, table.into()],
        },
    }
}

fn column(row: Vec<Option<String>>) -> Option<Column> {
    let [name, kind, cast, is_nullable] = <[_; 4]>::try_from(row).ok()?;
    let is_nullable = is_nullable? == "true";
    Some(Column { name: name?, kind: kind?.to_lowercase(), cast: cast?, is_nullable })
}
