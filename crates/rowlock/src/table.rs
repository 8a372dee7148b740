//! A table with lockable rows, and the one statement that locks, writes and unlocks them.

use std::collections::BTreeMap;

use tenure_store::{Dialect, SqlStatement, SqlValue};

use crate::catalogue::Shape;
use crate::error::Error;
use crate::ids::{self, AtomicKey, EngineId};
use crate::statement_builder::{StatementBuilder, quoted_path};

/// Rows in one page of a read.
pub(crate) const ROWS_READ_MAX: usize = 1_000;
/// The lock columns.
pub(crate) const ENGINE_ID: &str = "engine_id";
pub(crate) const ATOMIC_KEY: &str = "atomic_key";

/// A table with both lock columns and an id column.
#[derive(Debug)]
pub(crate) struct Table {
    dialect: Dialect,
    pub(crate) name: String,
    /// Identifies the table, however its name is spelled.
    pub(crate) qualified_name: String,
    id: String,
    id_kind: IdKind,
    /// The types to which values are cast (PostgreSQL), by column.
    casts: BTreeMap<String, String>,
}

/// The type of the id column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdKind {
    Number,
    Text,
    /// A UUID, which can be written in several ways.
    Uuid,
}

impl IdKind {
    /// From the type of the column; `None` for other types, such as binary ones.
    pub(crate) fn from_column_type(kind: &str) -> Option<Self> {
        let is = |words: &[&str]| words.iter().any(|word| kind.contains(word));
        if is(&["int", "serial"]) && !is(&["interval", "point"]) {
            return Some(IdKind::Number);
        }
        if kind == "uuid" {
            return Some(IdKind::Uuid);
        }
        is(&["char", "text", "clob"]).then_some(IdKind::Text)
    }
}

/// An update of a row, which matches only if the row still has the holder `from` and the key `expected_key`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RowUpdate {
    pub(crate) id: SqlValue,
    pub(crate) from: Option<EngineId>,
    pub(crate) to: Option<EngineId>,
    pub(crate) expected_key: AtomicKey,
    pub(crate) values: Values,
}

/// Columns and their new values.
pub(crate) type Values = Vec<(String, SqlValue)>;

/// The state of a row's lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowState {
    /// The row's id, as text.
    pub id: String,
    /// The engine that holds it.
    pub holder: Option<EngineId>,
    /// The version of the row; 0 for NULL.
    pub atomic_key: AtomicKey,
}

impl Table {
    /// # Errors
    /// [`Error::Unfit`] if rows of such a table cannot be locked.
    pub(crate) fn new(
        dialect: Dialect,
        name: &str,
        qualified_name: &str,
        id: &str,
        shape: &Shape,
    ) -> Result<Self, Error> {
        let unfit = |why: String| Error::Unfit { table: name.to_owned(), why };
        let id_kind = id_kind(shape, id).map_err(unfit)?;
        for ours in [ENGINE_ID, ATOMIC_KEY] {
            if shape.column(ours).is_none() {
                let why = format!("it has no column `{ours}`: run `tenure rowlock migrate`");
                return Err(unfit(why));
            }
        }
        let casts = shape.columns.iter().map(|column| (column.name.clone(), column.cast.clone()));
        let [name, qualified_name, id] = [name, qualified_name, id].map(str::to_owned);
        Ok(Table { dialect, name, qualified_name, id, id_kind, casts: casts.collect() })
    }

    /// Converts an id to the type of its column, so that each row has one name. Besides, MariaDB and MySQL
    /// compare a text column with a number by the digits at its beginning, which would match other rows.
    pub(crate) fn id_value(&self, id: SqlValue) -> Result<SqlValue, Error> {
        match (self.id_kind, id) {
            (IdKind::Number, SqlValue::Text(text)) => match text.parse() {
                Ok(number) => Ok(SqlValue::Number(number)),
                Err(_) => Err(Error::Refused(format!(
                    "ids of {} must be numbers, not `{text:.100}`",
                    self.name
                ))),
            },
            (IdKind::Text, SqlValue::Number(number)) => Ok(SqlValue::Text(number.to_string())),
            (IdKind::Uuid, SqlValue::Text(text)) => Ok(SqlValue::Text(ids::uuid(&text))),
            (_, id @ (SqlValue::Number(_) | SqlValue::Text(_))) => Ok(id),
            _ => Err(Error::Refused("a row's id must be a number or a text".into())),
        }
    }

    /// Rejects columns that are missing or that callers must not write.
    pub(crate) fn check(&self, values: &Values) -> Result<(), Error> {
        for (column, _) in values {
            if [ENGINE_ID, ATOMIC_KEY, &self.id].contains(&column.as_str()) {
                return Err(Error::Refused(format!(
                    "the column `{column}` identifies or locks the row and cannot be \
                     written: leave it out"
                )));
            }
            if !self.casts.contains_key(column) {
                return Err(Error::Refused(format!("{} has no column `{column}`", self.name)));
            }
        }
        Ok(())
    }

    /// The statement that locks, writes or unlocks a row. It matches one row, or none if another program was
    /// faster.
    pub(crate) fn update(&self, update: &RowUpdate) -> SqlStatement {
        let mut statement = self.statement("UPDATE ").text(" SET engine_id = ");
        statement = match &update.to {
            Some(engine) => statement.value(engine.as_str(), "varchar"),
            None => statement.text("NULL"),
        };
        statement =
            statement.text(", atomic_key = ").value(update.expected_key.next().get(), "bigint");
        for (column, value) in &update.values {
            let cast = self.casts.get(column).map_or("text", String::as_str);
            statement = statement.text(", ").name(column).text(" = ").value(value.clone(), cast);
        }
        statement = self.with_id(statement.text(" WHERE "), &update.id).text(" AND engine_id ");
        statement = match &update.from {
            Some(engine) => statement.text("= ").value(engine.as_str(), "varchar"),
            None => statement.text("IS NULL"),
        };
        let statement = statement.text(" AND COALESCE(atomic_key, 0) = ");
        statement.value(update.expected_key.get(), "bigint").done()
    }

    /// Reads the holder and the key of a row.
    pub(crate) fn select_row(&self, id: &SqlValue) -> SqlStatement {
        self.with_id(self.select_states().text(" WHERE "), id).done()
    }

    /// Reads held rows in the order of their ids, starting after `after`.
    pub(crate) fn select_held(&self, after: Option<&SqlValue>) -> SqlStatement {
        let mut statement = self.select_states().text(" WHERE engine_id IS NOT NULL");
        if let Some(after) = after {
            statement = statement.text(" AND ").name(&self.id).text(" > ");
            statement = statement.value(after.clone(), &self.casts[&self.id]);
        }
        let limit = format!(" LIMIT {ROWS_READ_MAX}");
        statement.text(" ORDER BY ").name(&self.id).text(&limit).done()
    }

    fn select_states(&self) -> StatementBuilder {
        let id = crate::statement_builder::quoted(self.dialect, &self.id);
        let statement = StatementBuilder::new(self.dialect, "SELECT ").read(&id).text(", ");
        let statement = statement.read(ENGINE_ID).text(", ").read("COALESCE(atomic_key, 0)");
        statement.text(" FROM ").text(&quoted_path(self.dialect, &self.name))
    }

    fn statement(&self, verb: &str) -> StatementBuilder {
        StatementBuilder::new(self.dialect, verb).text(&quoted_path(self.dialect, &self.name))
    }

    /// Compares the id byte by byte. If `ABC` matched the row `abc`, one row would have two names.
    fn with_id(&self, statement: StatementBuilder, id: &SqlValue) -> StatementBuilder {
        let statement = statement.name(&self.id).text(" = ");
        let statement = statement.value(id.clone(), &self.casts[&self.id]);
        match (self.dialect, self.id_kind) {
            (Dialect::MySql, IdKind::Text) => statement
                .text(" AND CAST(CONVERT(")
                .name(&self.id)
                .text(" USING utf8mb4) AS BINARY) = CAST(")
                .value(id.clone(), "text")
                .text(" AS BINARY)"),
            (Dialect::Sqlite, IdKind::Text) => {
                let statement = statement.text(" AND ").name(&self.id).text(" = ");
                statement.value(id.clone(), "text").text(" COLLATE BINARY")
            }
            (Dialect::Postgres, IdKind::Text) => {
                let statement = statement.text(" AND CAST(").name(&self.id);
                statement.text(" AS text) COLLATE \"C\" = ").value(id.clone(), "text")
            }
            _ => statement,
        }
    }
}

/// The type of the table's id column, if that column alone identifies a row.
pub(crate) fn id_kind(shape: &Shape, id: &str) -> Result<IdKind, String> {
    let Some(column) = shape.column(id) else {
        let there: Vec<_> = shape.columns.iter().map(|column| column.name.as_str()).collect();
        return Err(format!("it has no column `{id}`, only {}", there.join(", ")));
    };
    if !shape.unique.iter().any(|unique| unique == id) {
        return Err(format!(
            "the column `{id}` alone is not unique: the id column must have a primary key or \
             a unique index of its own"
        ));
    }
    let why =
        || format!("the id column `{id}` is {}, but must be a whole number or a text", column.kind);
    IdKind::from_column_type(&column.kind).ok_or_else(why)
}

/// Parses a row that [`Table::select_row`] or [`Table::select_held`] read.
pub(crate) fn state(row: Vec<Option<String>>) -> Option<RowState> {
    let [id, holder, atomic_key] = <[_; 3]>::try_from(row).ok()?;
    let atomic_key = AtomicKey::new(atomic_key?.parse().ok()?);
    Some(RowState { id: id?, holder: holder.map(EngineId::from), atomic_key })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::Column;

    fn shape(id_kind: &str) -> Shape {
        let column = |name: &str, kind: &str| Column {
            name: name.into(),
            kind: kind.into(),
            cast: kind.split('(').next().unwrap().into(),
            is_nullable: true,
        };
        Shape {
            columns: vec![
                column("id", id_kind),
                column("status", "character varying(255)"),
                column("engine_id", "character varying(36)"),
                column("atomic_key", "bigint"),
            ],
            unique: vec!["id".into()],
            ..Shape::default()
        }
    }

    fn table(id_kind: &str) -> Table {
        Table::new(Dialect::Postgres, "resource", "heat.resource", "id", &shape(id_kind)).unwrap()
    }

    #[test]
    fn one_statement_takes_and_writes() {
        let update = RowUpdate {
            id: 7.into(),
            from: None,
            to: Some(EngineId::from("e".to_owned())),
            expected_key: AtomicKey::new(3),
            values: vec![("status".into(), "IN_PROGRESS".into())],
        };
        let statement = table("bigint").update(&update);
        assert_eq!(
            statement.text,
            "UPDATE \"resource\" SET engine_id = CAST($1 AS varchar), atomic_key = CAST($2 AS bigint), \
             \"status\" = CAST($3 AS character varying) WHERE \"id\" = CAST($4 AS bigint) \
             AND engine_id IS NULL AND COALESCE(atomic_key, 0) = CAST($5 AS bigint)"
        );
        assert_eq!(
            statement.values,
            ["e".into(), 4.into(), "IN_PROGRESS".into(), 7.into(), 3.into()]
        );
    }

    #[test]
    fn ids_are_converted_to_the_type_of_their_column() {
        assert_eq!(table("integer").id_value("42".into()), Ok(SqlValue::Number(42)));
        assert_eq!(table("text").id_value(42.into()), Ok("42".into()));
        assert!(matches!(table("integer").id_value("42abc".into()), Err(Error::Refused(_))));
        assert!(matches!(table("text").id_value(SqlValue::Null), Err(Error::Refused(_))));
        let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
        for text in [uuid, "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11", &uuid.replace('-', "")] {
            assert_eq!(table("uuid").id_value(text.into()), Ok(uuid.into()));
        }
    }

    #[test]
    fn lock_columns_cannot_be_written_by_the_caller() {
        let values = |column: &str| vec![(column.to_owned(), SqlValue::Null)];
        let table = table("bigint");
        assert!(table.check(&values("status")).is_ok());
        for column in ["engine_id", "atomic_key", "id", "statsu"] {
            assert!(table.check(&values(column)).is_err(), "{column}");
        }
    }

    #[test]
    fn an_id_that_is_not_unique_is_refused() {
        let shape = Shape { unique: vec![], ..shape("bigint") };
        assert!(id_kind(&shape, "id").unwrap_err().contains("not unique"));
        assert!(id_kind(&shape, "uuid").unwrap_err().contains("status"));
    }
}
