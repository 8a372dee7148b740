//! The runtime of a service outside the simulation.

use std::cell::RefCell;
use std::time::SystemTime;

use futures::future::BoxFuture;
use tenure_runtime::{Moment, Runtime, TokioRuntime};

/// Random bytes that one system call reads.
const READ_BYTES: usize = 512;

thread_local! {
    static RANDOM_BYTES: RefCell<RandomBytes> =
        const { RefCell::new(RandomBytes { buffer: [0; READ_BYTES], unused: 0 }) };
}

/// The clock of tokio, with random numbers that are read ahead, so that a lease costs no system call.
///
/// The service times only its delayed responses, on which no lock depends. So it needs no clock that counts suspended
/// time, whose timers would wake each of thousands of waiters twice a second.
#[derive(Debug)]
pub(crate) struct ServiceRuntime(TokioRuntime);

impl ServiceRuntime {
    pub(crate) fn current() -> Self {
        ServiceRuntime(TokioRuntime::current())
    }
}

impl Runtime for ServiceRuntime {
    fn now(&self) -> Moment {
        self.0.now()
    }

    fn date(&self) -> SystemTime {
        SystemTime::now()
    }

    fn random(&self) -> u64 {
        RANDOM_BYTES.with_borrow_mut(RandomBytes::take)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(task);
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        self.0.sleep_until(at)
    }
}

struct RandomBytes {
    buffer: [u8; READ_BYTES],
    /// How many bytes at the start of the buffer have not been used.
    unused: usize,
}

impl RandomBytes {
    fn take(&mut self) -> u64 {
        let mut taken = [0; 8];
        if self.unused == 0 {
            getrandom::fill(&mut self.buffer).expect("the operating system gives random numbers");
            self.unused = READ_BYTES;
        }
        self.unused -= taken.len();
        // What has been used is a secret of a client: no copy stays here.
        taken.swap_with_slice(&mut self.buffer[self.unused..][..8]);
        u64::from_le_bytes(taken)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn random_bytes_are_used_once_and_not_kept() {
        let mut bytes = RandomBytes { buffer: [0; READ_BYTES], unused: 0 };
        let distinct: HashSet<u64> = (0..200).map(|_| bytes.take()).collect();
        assert_eq!(distinct.len(), 200);
        assert!(bytes.buffer[bytes.unused..].iter().all(|byte| *byte == 0));
    }
}
