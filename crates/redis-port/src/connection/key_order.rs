//! Lets the commands of a connection on one key run in the order in which they were sent.

use std::collections::HashMap;

use futures::FutureExt;
use futures::future::Shared;
use tenure_core::LockName;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{Receiver, Sender, channel};

use crate::job::Order;

/// Entries that are kept without a look at whether their commands have ended.
const UNCHECKED_MIN: usize = 1_024;

#[derive(Default)]
pub(super) struct KeyOrder {
    /// For each key, what is closed at the end of its latest command.
    latest: HashMap<LockName, Receiver<()>>,
    /// The same for the latest command on all keys.
    latest_on_all: Option<Shared<Receiver<()>>>,
    in_progress_at_check: usize,
}

/// The place of a command. Later commands on its keys run when it is dropped.
pub(super) struct Turn {
    earlier: Vec<Receiver<()>>,
    earlier_on_all: Option<Shared<Receiver<()>>>,
    _later: Vec<Sender<()>>,
}

impl KeyOrder {
    /// Adds a command.
    pub(super) fn enter(&mut self, order: Order<'_>) -> Turn {
        let earlier_on_all = self.latest_on_all.clone();
        let Order::Keys(names) = order else {
            let (sender, receiver) = channel();
            self.latest_on_all = Some(receiver.shared());
            let earlier = self.latest.drain().map(|(_, ended)| ended).collect();
            return Turn { earlier, earlier_on_all, _later: vec![sender] };
        };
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
        Turn { earlier, earlier_on_all, _later: later }
    }

    /// Forgets all commands, which have ended.
    pub(super) fn clear(&mut self) {
        self.latest.clear();
        self.latest_on_all = None;
    }
}

impl Turn {
    /// Resolves when the earlier commands on the keys have ended.
    pub(super) async fn wait(&mut self) {
        if let Some(ended) = self.earlier_on_all.take() {
            let _closed = ended.await;
        }
        for ended in self.earlier.drain(..) {
            let _closed = ended.await;
        }
    }
}
