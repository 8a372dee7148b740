//! Two conditional writes of one record, which is what an acquire and a release are for a database: through its own
//! client, and through our driver.

use std::sync::Arc;

use bytes::Bytes;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_store::{Expected, Found, Key, Store, Written};

use crate::peers::etcd_key::EtcdKey;

/// A record that one connection writes repeatedly.
pub(crate) trait Record {
    /// Writes the record again, on the condition that no other client has written it since.
    async fn write(&mut self) -> Result<(), BenchError>;
}

/// A client that writes the record once for an acquire, and once for a release.
pub(crate) struct Writes<R>(pub(crate) R);

impl<R: Record> Client for Writes<R> {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.0.write().await
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        Err(BenchError::answer("waiting", "a write does not wait"))
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        self.0.write().await
    }
}

/// etcd, with transactions that compare the revision of the last write.
pub(super) struct EtcdWrites {
    pub(super) url: String,
    pub(super) value: Bytes,
}

impl Contender for EtcdWrites {
    type Client = Writes<EtcdKey>;

    async fn client(&self, lock: &str) -> Result<Self::Client, BenchError> {
        EtcdKey::open(&self.url, &format!("native/{lock}"), &self.value).await.map(Writes)
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Record for EtcdKey {
    async fn write(&mut self) -> Result<(), BenchError> {
        EtcdKey::write(self).await
    }
}

/// Any database, through our driver alone.
pub(super) struct DriverWrites {
    pub(super) store: Arc<dyn Store>,
    pub(super) value: Bytes,
}

/// A row of a store.
pub(super) struct Row {
    store: Arc<dyn Store>,
    key: Key,
    value: Bytes,
    expected: Expected,
}

impl Contender for DriverWrites {
    type Client = Writes<Row>;

    async fn client(&self, lock: &str) -> Result<Self::Client, BenchError> {
        let key = Key::new(&format!("driver/{lock}")).expect("a short name is a key");
        let found = self.store.get(&key).await.map_err(failed)?;
        let expected = match found {
            Found::Row(row) => Expected::Revision(row.revision),
            Found::Absent { .. } => Expected::Absent,
        };
        let value = self.value.clone();
        Ok(Writes(Row { store: self.store.clone(), key, value, expected }))
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Record for Row {
    async fn write(&mut self) -> Result<(), BenchError> {
        let value = Some(self.value.clone());
        match self.store.write_if(&self.key, value, self.expected).await.map_err(failed)? {
            Written::At(revision) => self.expected = Expected::Revision(revision),
            Written::Conflict => {
                return Err(BenchError::answer(
                    "a write by the driver",
                    "something else was there",
                ));
            }
        }
        Ok(())
    }
}

/// For `map_err`: the error of a database or a client library.
pub(crate) fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::io("a database")(std::io::Error::other(error.to_string()))
}
