//! A database that shows a commit before it is durable, as InnoDB does. A crash takes such commits back, and their revisions
//! are used again.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Commit, SimStore};

/// Every bug that can be injected into the driver.
pub const DRIVER_BUGS: [DriverBug; 3] =
    [DriverBug::ReadsUnsynced, DriverBug::WatchesUnsynced, DriverBug::HidesLosses];

/// A bug of the simulated driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverBug {
    /// A read returns a commit that is not durable, so that a client is told of a success that a crash takes back.
    ReadsUnsynced,
    /// A watch reports such a commit, so that a server knows a revision that names another write after a crash.
    WatchesUnsynced,
    /// A failover is not reported as a loss of writes.
    HidesLosses,
}

/// What is not yet on the disk of the database.
#[derive(Default)]
pub(super) struct Disk {
    /// The newest commits, in their order. The checker learns of each when it is synced.
    pub(super) unsynced: VecDeque<Commit>,
    /// No sync ends before this true time.
    hangs_until: u64,
    crashes: u64,
}

impl SimStore {
    /// Lets syncs wait until this true time.
    pub fn hang_until(&self, until: u64) {
        self.0.disk.lock().hangs_until = until;
    }

    /// Loses the commits that are not synced.
    pub fn crash(&self) {
        let mut disk = self.0.disk.lock();
        disk.crashes += 1;
        for commit in disk.unsynced.drain(..).rev() {
            self.0.world.count("commits taken back");
            self.0.world.log(|| format!("lost {} {}", commit.key, commit.revision.order()));
            self.0.table.lock().take_back_last();
        }
    }

    /// Waits until all commits so far are durable. False: the database has crashed first.
    pub(super) async fn sync(&self) -> bool {
        let Some(place) = self.0.disk.lock().unsynced.back().map(|commit| commit.place) else {
            return true;
        };
        let crashes = self.0.disk.lock().crashes;
        let world = &self.0.world;
        let longest = self.faults().sync;
        world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, longest))).await;
        let hangs_until = self.0.disk.lock().hangs_until;
        world.sleep_until(hangs_until).await;
        let mut disk = self.0.disk.lock();
        if disk.crashes != crashes {
            return false;
        }
        while let Some(commit) = disk.unsynced.pop_front_if(|commit| commit.place <= place) {
            (self.0.witness)(&commit);
        }
        self.0.news.notify_waiters();
        true
    }

    /// The number of commits that a watch may report.
    pub(super) fn reportable_places(&self) -> usize {
        let places = self.table().lock().places();
        match self.faults().driver_bug {
            Some(DriverBug::WatchesUnsynced) => places,
            _ => places - self.0.disk.lock().unsynced.len(),
        }
    }
}
