//! Lets the commands of a connection on one key run in the order in which they were sent.

use std::collections::HashMap;

use tenure_core::LockName;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{Receiver, Sender, channel};

/// Entries that are kept without a look at whether their commands have ended.
const UNCHECKED_MIN: usize = 1_024;

#[derive(Default)]
pub(super) struct KeyOrder {
    /// For each key, what is closed at the end of its latest command.
    latest: HashMap<LockName, Receiver<()>>,
    in_progress_at_check: usize,
}

/// The place of a command. Later commands on its keys run when it is dropped.
pub(super) struct Turn {
    earlier: Vec<Receiver<()>>,
    _later: Vec<Sender<()>>,
}

impl KeyOrder {
    /// Adds a command on these distinct locks.
    pub(super) fn enter(&mut self, names: &[LockName]) -> Turn {
        // A busy connection may never be without commands.
        if self.latest.len() > UNCHECKED_MIN + 2 * self.in_progress_at_check {
            self.latest.retain(|_, ended| ended.try_recv() == Err(TryRecvError::Empty));
            self.in_progress_at_check = self.latest.len();
        }
        let mut earlier = Vec::new();
        let enter = |name: &LockName| {
            let (sender, receiver) = channel();
            earlier.extend(self.latest.insert(name.clone(), receiver));
            sender
        };
        let later = names.iter().map(enter).collect();
        Turn { earlier, _later: later }
    }

    /// Forgets all commands, which have ended.
    pub(super) fn clear(&mut self) {
        self.latest.clear();
    }
}

impl Turn {
    /// Resolves when the earlier commands on the keys have ended.
    pub(super) async fn wait(&mut self) {
        for ended in self.earlier.drain(..) {
            let _closed = ended.await;
        }
    }
}
