//! Evaluates the ReQL terms that the driver sends, and rejects all others. A term is `[type, arguments, options]`.

use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use super::table::{Selection, Table};
use super::wire::{ATOM, Failure, NON_EXISTENCE, OP_FAILED, QUERY_LOGIC};

const VAR: u64 = 10;
pub(super) const DB: u64 = 14;
pub(super) const TABLE: u64 = 15;
const GET: u64 = 16;
const EQ: u64 = 17;
const LT: u64 = 19;
const GET_FIELD: u64 = 31;
const PLUCK: u64 = 33;
const FILTER: u64 = 39;
const ORDER_BY: u64 = 41;
const REPLACE: u64 = 55;
const DB_CREATE: u64 = 57;
const TABLE_CREATE: u64 = 60;
const TABLE_DROP: u64 = 61;
const TABLE_LIST: u64 = 62;
const BRANCH: u64 = 65;
const AND: u64 = 67;
const FUNC: u64 = 69;
const GET_ALL: u64 = 78;
const IS_EMPTY: u64 = 86;
const DEFAULT: u64 = 92;
const SYNC: u64 = 138;
const CHANGES: u64 = 152;
const CONFIG: u64 = 174;
const BETWEEN: u64 = 182;

/// The result of a query.
pub(super) enum Output {
    /// The whole response: a value or an error.
    Response(Value),
    Sequence(std::vec::IntoIter<Value>),
    Changefeed(UnboundedReceiver<Value>),
}

pub(super) struct Engine {
    servers: u64,
    databases: Vec<Value>,
    pub(super) tables: Vec<Table>,
}

impl Engine {
    pub(super) fn new(servers: u64) -> Self {
        Engine { servers, databases: Vec::new(), tables: Vec::new() }
    }

    pub(super) fn run(&mut self, term: &Value) -> Output {
        let output = match parts(term) {
            (CHANGES, [source]) => selection(source).and_then(|(table, ids)| {
                Ok(Output::Changefeed(self.table(table)?.changefeed(ids)))
            }),
            (PLUCK | FILTER, _) => {
                self.sequence(term).map(|items| Output::Sequence(items.into_iter()))
            }
            _ => self
                .value(term, &Value::Null)
                .map(|value| Output::Response(json!({ "t": ATOM, "r": [value] }))),
        };
        output.unwrap_or_else(|failure| Output::Response(failure.response()))
    }

    /// `row` is the argument of the function around the term.
    fn value(&mut self, term: &Value, row: &Value) -> Result<Value, Failure> {
        Ok(match parts(term) {
            _ if !term.is_array() => term.clone(),
            (VAR, _) => row.clone(),
            (FUNC, [_, body]) => self.value(body, row)?,
            (EQ, [a, b]) => (self.value(a, row)? == self.value(b, row)?).into(),
            (LT, [a, b]) => (self.value(a, row)?.as_u64() < self.value(b, row)?.as_u64()).into(),
            (AND, [a, b]) => (self.value(a, row)? == true && self.value(b, row)? == true).into(),
            (BRANCH, [condition, then, otherwise]) => {
                let holds = self.value(condition, row)? == true;
                self.value(if holds { then } else { otherwise }, row)?
            }
            (DEFAULT, [first, default]) => match self.value(first, row) {
                Ok(Value::Null) | Err(Failure(NON_EXISTENCE, _)) => self.value(default, row)?,
                value => value?,
            },
            (GET_FIELD, [object, Value::String(name)]) => {
                let field = self.value(object, row)?.get(name).cloned();
                field.ok_or_else(|| Failure(NON_EXISTENCE, format!("no field `{name}`")))?
            }
            (GET, [table, Value::String(id)]) => self.table_to_read(table)?.get(id)?,
            (IS_EMPTY, [table]) => self.table_to_read(table)?.documents.is_empty().into(),
            (SYNC, [table]) => self.table(table).map(|_| json!({ "synced": 1 }))?,
            (REPLACE, [document, new]) => {
                let (GET, [table, Value::String(id)]) = parts(document) else {
                    return Err(unsupported(term));
                };
                let old = self.table(table)?.get(id)?;
                let new = self.value(new, &old)?;
                self.table(table)?.replace(id, new)?
            }
            _ => self.administer(term)?,
        })
    }

    fn sequence(&mut self, term: &Value) -> Result<Vec<Value>, Failure> {
        Ok(match parts(term) {
            (ORDER_BY, [source]) if term[2]["index"] == "id" => {
                let mut documents = self.sequence(source)?;
                documents.sort_by(|a, b| a["id"].as_str().cmp(&b["id"].as_str()));
                documents
            }
            (FILTER, [source, Value::Object(fields)]) => {
                let matches = |row: &Value| fields.iter().all(|(name, value)| row[name] == *value);
                self.sequence(source)?.into_iter().filter(matches).collect()
            }
            (PLUCK, [source, names @ ..]) => {
                let names = || names.iter().filter_map(Value::as_str);
                let pluck = |mut row: Value| names().map(|name| (name, row[name].take())).collect();
                self.sequence(source)?.into_iter().map(pluck).collect()
            }
            _ => {
                let (table, ids) = selection(term)?;
                // Reversed, because the real server promises no order.
                let documents = self.table_to_read(table)?.documents.iter().rev();
                documents.filter(|(id, _)| ids.contains(id)).map(|(_, row)| row.clone()).collect()
            }
        })
    }

    fn administer(&mut self, term: &Value) -> Result<Value, Failure> {
        Ok(match parts(term) {
            (DB_CREATE, [name @ Value::String(text)]) => {
                if self.databases.contains(name) {
                    return Err(Failure(OP_FAILED, format!("Database `{text}` already exists.")));
                }
                self.databases.push(name.clone());
                json!({ "dbs_created": 1 })
            }
            (TABLE_LIST, [database]) => {
                let database = self.database(database)?;
                let tables = self.tables.iter().filter(|table| table.config["db"] == *database);
                let mut names: Vec<_> = tables.map(|table| table.config["name"].as_str()).collect();
                names.sort_unstable();
                json!(names)
            }
            // It accepts a name twice, as the real server does for concurrent queries.
            (TABLE_CREATE, [database, name]) => {
                let replicas = term[2]["replicas"].as_u64().unwrap_or(1);
                if replicas > self.servers {
                    let why = "more replicas of the data than there are servers";
                    return Err(Failure(OP_FAILED, why.into()));
                }
                self.tables.push(Table::new(self.database(database)?, name, replicas));
                json!({ "tables_created": 1 })
            }
            (TABLE_DROP, _) => {
                self.tables.remove(self.table_index(term)?);
                json!({ "tables_dropped": 1 })
            }
            (CONFIG, [table]) => self.table(table)?.config.clone(),
            _ => return Err(unsupported(term)),
        })
    }

    fn database<'a>(&self, term: &'a Value) -> Result<&'a Value, Failure> {
        match parts(term) {
            (DB, [name]) if self.databases.contains(name) => Ok(name),
            (DB, [Value::String(name)]) => {
                Err(Failure(OP_FAILED, format!("Database `{name}` does not exist.")))
            }
            _ => Err(unsupported(term)),
        }
    }

    /// Only majority reads are supported: others can be stale on a real server.
    fn table_to_read(&mut self, term: &Value) -> Result<&mut Table, Failure> {
        if term[2]["read_mode"] == "majority" { self.table(term) } else { Err(unsupported(term)) }
    }

    fn table(&mut self, term: &Value) -> Result<&mut Table, Failure> {
        self.table_index(term).map(|index| &mut self.tables[index])
    }

    fn table_index(&self, term: &Value) -> Result<usize, Failure> {
        let (TABLE | TABLE_DROP, [database, name]) = parts(term) else {
            return Err(unsupported(term));
        };
        let database = self.database(database)?;
        let configs = self.tables.iter().map(|table| &table.config).enumerate();
        let mut named =
            configs.filter(|(_, config)| config["db"] == *database && config["name"] == *name);
        match (named.next(), named.next()) {
            (Some((index, _)), None) => Ok(index),
            (None, _) => Err(Failure(OP_FAILED, format!("Table {name} does not exist."))),
            _ => Err(Failure(OP_FAILED, format!("Table {name} is ambiguous."))),
        }
    }
}

/// Whether the results of a query have a defined order.
pub(super) fn is_ordered(term: &Value) -> bool {
    let (term_type, arguments) = parts(term);
    term_type == ORDER_BY || arguments.first().is_some_and(is_ordered)
}

/// The type and the arguments of a term.
fn parts(term: &Value) -> (u64, &[Value]) {
    (term[0].as_u64().unwrap_or_default(), term[1].as_array().map_or(&[], Vec::as_slice))
}

/// The table and the ids that a term selects.
fn selection(term: &Value) -> Result<(&Value, Selection), Failure> {
    match parts(term) {
        (BETWEEN, [table, Value::String(start), Value::String(end)]) => {
            Ok((table, Selection::Between(start.clone()..end.clone())))
        }
        (GET_ALL, [table, ids @ ..]) => Ok((table, Selection::Listed(ids.to_vec()))),
        _ => Err(unsupported(term)),
    }
}

fn unsupported(term: &Value) -> Failure {
    Failure(QUERY_LOGIC, format!("the stand-in does not support {term}"))
}
