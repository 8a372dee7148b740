//! Lets the commands of all connections on one key run in the order of their arrival.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;
use tenure_core::{LockName, Occupancy};
use tenure_runtime::Moment;
use tenure_service::Freshness;
use tokio::sync::oneshot::{Receiver, Sender, channel};

type LastRead = Option<Box<Read>>;

/// For each key that a command uses, the commands that wait for it.
#[derive(Default)]
pub(crate) struct KeyOrder(Mutex<HashMap<LockName, VecDeque<Sender<LastRead>>>>);

/// The place of a command in the order of its keys. Later commands on them run when it is dropped.
pub(crate) struct Turn<'a> {
    order: &'a KeyOrder,
    owned: Vec<LockName>,
    awaited: Vec<(LockName, Receiver<LastRead>)>,
    /// Passed from one command on a single key to the next, until one writes. Otherwise a renewal would wait for one
    /// round trip to the storage for each client that polls its lock.
    pub(crate) last_read: LastRead,
}

/// A read of one lock. It is recent enough for each command that arrived before it began.
pub(crate) struct Read {
    pub(crate) name: LockName,
    pub(crate) began_at: Moment,
    pub(crate) lock: Occupancy,
    pub(crate) freshness: Freshness,
}

impl KeyOrder {
    /// Adds a command on these distinct keys. It joins all queues at once, so no two commands wait for each other.
    pub(crate) fn enter(&self, mut names: Vec<LockName>) -> Turn<'_> {
        let (mut queues, mut awaited) = (self.0.lock(), Vec::new());
        names.retain(|name| match queues.entry(name.clone()) {
            Entry::Vacant(unused) => {
                unused.insert(VecDeque::new());
                true
            }
            Entry::Occupied(mut queue) => {
                let (sender, receiver) = channel();
                queue.get_mut().push_back(sender);
                awaited.push((name.clone(), receiver));
                false
            }
        });
        Turn { order: self, owned: names, awaited, last_read: None }
    }
}

impl Turn<'_> {
    /// Resolves when the earlier commands on the keys have ended.
    pub(crate) async fn wait(&mut self) {
        while let Some((name, receiver)) = self.awaited.last_mut() {
            self.last_read = receiver.await.expect("a sender stays in its queue until it sends");
            self.owned.push(name.clone());
            self.awaited.pop();
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.order.0.lock();
        for (name, mut receiver) in self.awaited.drain(..) {
            self.owned.extend(receiver.try_recv().map(|_| name));
        }
        let mut read = self.last_read.take().filter(|_| self.owned.len() == 1);
        for name in self.owned.drain(..) {
            let Entry::Occupied(mut queue) = queues.entry(name) else { continue };
            let mut later = std::iter::from_fn(|| queue.get_mut().pop_front());
            if !later.any(|next| next.send(read.take()).is_ok()) {
                queue.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn command_waits_for_each_earlier_one_even_if_another_between_them_is_dropped() {
        let order = KeyOrder::default();
        let [a, both, mut second_a, mut b] = [&["a"][..], &["a", "b"], &["a"], &["b"]]
            .map(|keys| order.enter(keys.iter().map(|key| LockName::new(key).unwrap()).collect()));
        let can_run = |turn: &mut Turn| turn.wait().now_or_never().is_some();
        assert_eq!([&mut second_a, &mut b].map(can_run), [false, false]);
        drop(both);
        assert_eq!([&mut second_a, &mut b].map(can_run), [false, true]);
        drop(a);
        assert!(can_run(&mut second_a));
        drop((second_a, b));
        assert!(order.0.lock().is_empty());
    }
}
