//! Statements on tables that are not part of a store.

/// The SQL dialect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL. Parameters are `$1`, `$2`, …; they are sent as text and need a cast.
    Postgres,
    /// MariaDB and MySQL. Parameters are `?`.
    MySql,
    /// SQLite. Parameters are `?`.
    Sqlite,
}

/// A statement and its parameters.
#[derive(Clone, Debug, PartialEq)]
pub struct SqlStatement {
    /// The SQL text. It contains quoted names, but never values.
    pub text: String,
    /// One value for each parameter.
    pub values: Vec<SqlValue>,
}

/// The value of a parameter.
#[derive(Clone, Debug, PartialEq)]
pub enum SqlValue {
    /// NULL.
    Null,
    /// True or false.
    Bool(bool),
    /// An integer.
    Number(i64),
    /// A floating-point number.
    Real(f64),
    /// Text. Dates, JSON and other types are passed as text, too.
    Text(String),
    /// Bytes.
    Bytes(Vec<u8>),
}

/// The columns of a row as text. The statement casts them.
pub type SqlRow = Vec<Option<String>>;

#[cfg(feature = "postgres")]
impl SqlValue {
    /// The text format of PostgreSQL; `None`: NULL.
    pub(crate) fn as_text(&self) -> Option<String> {
        match self {
            SqlValue::Null => None,
            SqlValue::Bool(value) => Some(value.to_string()),
            SqlValue::Number(value) => Some(value.to_string()),
            SqlValue::Real(value) => Some(value.to_string()),
            SqlValue::Text(value) => Some(value.clone()),
            SqlValue::Bytes(value) => Some(format!("\\x{}", hex::encode(value))),
        }
    }
}

macro_rules! values {
    ($($from:ty => $variant:ident),*) => {
        $(impl From<$from> for SqlValue {
            fn from(value: $from) -> Self {
                SqlValue::$variant(value.into())
            }
        })*
    };
}
values!(bool => Bool, i32 => Number, u32 => Number, i64 => Number, f64 => Real, &str => Text, String => Text, Vec<u8> => Bytes);

impl<T: Into<SqlValue>> From<Option<T>> for SqlValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(SqlValue::Null, Into::into)
    }
}
