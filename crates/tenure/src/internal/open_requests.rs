//! The numbers of a session's requests that the server may rightly have. A comparison makes it cancel all others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use tenure_core::{LockName, Owner, RequestId};

/// The owner and the lock that the levels of a re-entrant grant have in common.
pub(crate) type ReentrantKey = (Owner, LockName);

/// The open requests of one session.
#[derive(Default)]
pub(crate) struct OpenRequests(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    numbers: OpenNumbers,
    reentrant: BTreeMap<ReentrantKey, Levels>,
}

/// The open requests at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenNumbers {
    pub(crate) open: BTreeSet<u64>,
    /// The number of the latest request.
    pub(crate) last: u64,
    /// Lower numbers may be in use without being open; see [`RequestNumber::detach`].
    pub(crate) complete_from: u64,
}

/// The server knows a re-entrant grant by the number of its first level, even after that level was released.
#[derive(Default)]
struct Levels {
    count: usize,
    released_firsts: Vec<u64>,
}

/// Keeps a request open until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct RequestNumber(Arc<Entry>);

struct Entry {
    table: Arc<Mutex<Table>>,
    number: u64,
    reentrant: Option<ReentrantKey>,
    is_first_level: AtomicBool,
}

impl OpenRequests {
    /// Opens a request. The numbers rise, so that the server need not remember each of them.
    pub(crate) fn add(&self, reentrant: Option<ReentrantKey>) -> RequestNumber {
        let mut table = self.0.lock();
        let number = table.numbers.last + 1;
        table.numbers.last = number;
        table.numbers.open.insert(number);
        if let Some(key) = &reentrant {
            table.reentrant.entry(key.clone()).or_default().count += 1;
        }
        let is_first_level = AtomicBool::new(false);
        RequestNumber(Arc::new(Entry { table: self.0.clone(), number, reentrant, is_first_level }))
    }

    pub(crate) fn numbers(&self) -> OpenNumbers {
        self.0.lock().numbers.clone()
    }
}

impl RequestNumber {
    pub(crate) fn get(&self) -> u64 {
        self.0.number
    }

    pub(crate) fn id(&self) -> RequestId {
        RequestId::numbered(self.get())
    }

    /// Records the `depth` of its grant.
    pub(crate) fn granted(&self, depth: u32) {
        self.0.is_first_level.store(depth <= 1, Relaxed);
    }

    /// Its caller keeps the grant, and the library will not learn of its end. An entry for each such grant would use
    /// more and more memory, so no request up to now is ever cancelled by a comparison.
    pub(crate) fn detach(self) {
        let numbers = &mut self.0.table.lock().numbers;
        numbers.complete_from = numbers.last + 1;
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Table { numbers, reentrant } = &mut *self.table.lock();
        let Some(key) = &self.reentrant else {
            numbers.open.remove(&self.number);
            return;
        };
        let levels = reentrant.get_mut(key).expect("each open level is counted");
        levels.count -= 1;
        if *self.is_first_level.get_mut() {
            levels.released_firsts.push(self.number);
        } else {
            numbers.open.remove(&self.number);
        }
        if levels.count == 0 {
            for number in &levels.released_firsts {
                numbers.open.remove(number);
            }
            reentrant.remove(key);
        }
    }
}
