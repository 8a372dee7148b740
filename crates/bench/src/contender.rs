//! What every measured lock server offers.

use std::time::Duration;

use crate::error::BenchError;
use crate::process::Process;

/// A running lock server.
#[expect(async_fn_in_trait, reason = "all loads run on one thread")]
pub trait Contender {
    /// One connection to it.
    type Client: Client + 'static;

    /// Connects a client that will use the lock `lock`.
    async fn client(&self, lock: &str) -> Result<Self::Client, BenchError>;

    /// Its process, when it runs on this machine.
    fn process(&self) -> Option<Process>;

    /// Processor time that it has used so far, when it runs on this machine.
    fn cpu_time(&self) -> Option<Duration> {
        self.process()?.cpu_time()
    }
}

/// A client with one connection and one lock.
#[expect(async_fn_in_trait, reason = "all loads run on one thread")]
pub trait Client {
    /// Acquires the lock, which is free.
    async fn acquire(&mut self) -> Result<(), BenchError>;

    /// Waits in the queue until the lock is granted.
    async fn acquire_in_turn(&mut self) -> Result<(), BenchError>;

    /// Releases the lock.
    async fn release(&mut self) -> Result<(), BenchError>;
}
