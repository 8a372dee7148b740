//! The prefix that a URL puts before all names.

use tenure_api::{Code, TableSeen};
use tenure_core::{BadText, LockName, Prefix, RowKey, TableName, Topic};

use super::{Denied, Failure};
use crate::error::Refusal;

/// Adds the URL's prefix to every name that is sent, and removes it from every name that is received.
#[derive(Clone, Debug)]
pub(crate) struct Namespace(Prefix);

impl Namespace {
    pub(crate) fn new(prefix: Prefix) -> Self {
        Namespace(prefix)
    }

    pub(crate) fn as_str(&self) -> &str {
        self.0.as_str()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.as_str().is_empty()
    }

    /// The name of a lock with the prefix.
    pub(crate) fn full(&self, name: &LockName) -> Result<LockName, Refusal> {
        let full = LockName::new(format!("{}{name}", self.0.as_str()));
        full.map_err(|why| Refusal::text("name", &why))
    }

    /// The name of a table with the prefix, which may therefore contain only the letters of table names.
    pub(crate) fn full_table(&self, name: &str) -> Result<TableName, Refusal> {
        let prefix = self.0.as_str();
        TableName::new(format!("{prefix}{name}")).map_err(|why| match why {
            BadText::Forbidden(_) if TableName::new(name).is_ok() => {
                let detail = format!(
                    "the URL's prefix `{prefix}` cannot be used with tables: it must have only letters, digits, `.`, `_` and `-`, as in `staging.`"
                );
                Refusal::new(Code::BadRequest, detail)
            }
            why => Refusal::text("table", &why),
        })
    }

    /// A topic with the prefix.
    pub(crate) fn full_topic(&self, topic: &Topic) -> Result<Topic, Refusal> {
        let full = Topic::new(format!("{}{topic}", self.0.as_str()));
        full.map_err(|why| Refusal::text("topic", &why))
    }

    /// A topic without the prefix.
    pub(crate) fn short_topic(&self, topic: Topic) -> Topic {
        let short = topic.as_str().strip_prefix(self.0.as_str()).and_then(|s| Topic::new(s).ok());
        short.unwrap_or(topic)
    }

    /// The name of a table without the prefix.
    pub(crate) fn short_table(&self, name: TableName) -> TableName {
        let short =
            name.as_str().strip_prefix(self.0.as_str()).and_then(|s| TableName::new(s).ok());
        short.unwrap_or(name)
    }

    /// A table without the prefix; `None`: its name does not begin with it.
    pub(crate) fn own_table(&self, mut seen: TableSeen) -> Option<TableSeen> {
        let short = seen.table.as_str().strip_prefix(self.0.as_str())?;
        seen.table = TableName::new(short).ok()?;
        Some(seen)
    }

    /// The name of a consumer with the prefix.
    pub(crate) fn full_consumer(&self, name: &str) -> Result<RowKey, Refusal> {
        let full = RowKey::new(format!("{}{name}", self.0.as_str()));
        full.map_err(|why| Refusal::text("consumer", &why))
    }

    /// The prefix of the URL, and then the caller's.
    pub(crate) fn full_prefix(&self, prefix: &str) -> Result<Prefix, Refusal> {
        Prefix::new(format!("{}{prefix}", self.0.as_str()))
            .map_err(|why| Refusal::text("prefix", &why))
    }

    /// The name of a lock without the prefix. A name that does not begin with it is not changed.
    pub(crate) fn short(&self, name: LockName) -> LockName {
        let short = name.as_str().strip_prefix(self.0.as_str()).and_then(|s| LockName::new(s).ok());
        short.unwrap_or(name)
    }

    /// Removes the prefix from the names in a failure.
    pub(crate) fn shorten_failure(&self, failure: &mut Failure) {
        let Failure::Denied(denied) = failure else { return };
        match &mut **denied {
            Denied::Held(held)
            | Denied::Overdue(held, _)
            | Denied::TimedOut(held)
            | Denied::Waiting(held) => {
                held.blocked_by.iter_mut().for_each(|name| *name = self.short(name.clone()));
            }
            Denied::Deadlock(cycle) => {
                for name in
                    cycle.members.iter_mut().flat_map(|it| [&mut it.name, &mut it.waits_for])
                {
                    *name = name.strip_prefix(self.0.as_str()).unwrap_or(name).to_owned();
                }
            }
            _ => {}
        }
    }
}
