//! Tables for programs without async.

use tenure_core::{Revision, Topic};

use super::waiting::wait_for;
use crate::error::Error;
use crate::{Entry, Event, Expected, IntoText, Row, WriteError};

/// A table with rows of one type; see [`crate::Table`].
#[derive(Clone, Debug)]
pub struct Table<V> {
    inner: crate::Table<V>,
}

impl<V: Row> Table<V> {
    pub(super) fn new(inner: crate::Table<V>) -> Self {
        Table { inner }
    }

    /// Writes rows with this topic.
    pub fn topic(self, topic: impl IntoText<Topic>) -> Self {
        Table { inner: self.inner.topic(topic) }
    }

    /// Creates a row that must not exist yet; see [`crate::Table::create`].
    pub fn create(&self, key: &str, value: &V) -> Result<Revision, WriteError> {
        wait_for(self.inner.create(key, value))
    }

    /// Replaces the value of a row that must exist.
    pub fn set(&self, key: &str, value: &V) -> Result<Revision, WriteError> {
        wait_for(self.inner.set(key, value))
    }

    /// Replaces the value of a row that must still have this revision.
    pub fn swap(&self, key: &str, value: &V, expected: Revision) -> Result<Revision, WriteError> {
        wait_for(self.inner.swap(key, value, expected))
    }

    /// Replaces the value of a row by `change(value)`, again after each conflict; see [`crate::Table::update`].
    pub fn update(&self, key: &str, change: impl FnMut(V) -> V) -> Result<Revision, WriteError> {
        wait_for(self.inner.update(key, change))
    }

    /// A row; `None`: there is none with this key.
    pub fn get(&self, key: &str) -> Result<Option<Entry<V>>, Error> {
        wait_for(self.inner.get(key))
    }

    /// Deletes a row that must exist; see [`crate::Table::delete`].
    pub fn delete(&self, key: &str, expected: Expected) -> Result<Revision, WriteError> {
        wait_for(self.inner.delete(key, expected))
    }

    /// The rows, ordered by key and read page by page.
    pub fn rows(&self) -> impl Iterator<Item = Result<Entry<V>, Error>> + use<V> {
        let mut rows = self.inner.rows();
        std::iter::from_fn(move || wait_for(rows.next()))
    }

    /// A number that no other call returns for this table; see [`crate::Table::next_id`].
    pub fn next_id(&self) -> Result<u64, Error> {
        wait_for(self.inner.next_id())
    }

    /// The changes of the rows from now on; see [`crate::Table::changes`].
    pub fn changes(&self) -> Result<impl Iterator<Item = Result<Event, Error>> + use<V>, Error> {
        let mut changes = wait_for(self.inner.changes().stream())?;
        Ok(std::iter::from_fn(move || wait_for(changes.next())))
    }
}
