//! A list that does not keep its members alive.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Weak references to values that are owned elsewhere.
pub(crate) struct WeakList<T: ?Sized>(Mutex<Vec<Weak<T>>>);

impl<T: ?Sized> Default for WeakList<T> {
    fn default() -> Self {
        WeakList(Mutex::default())
    }
}

impl<T: ?Sized> WeakList<T> {
    /// Returns whether it is the first member since the list was made or taken.
    pub(crate) fn add(&self, one: &Arc<T>) -> bool {
        let mut all = self.0.lock();
        let is_first = all.is_empty();
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
            // Twice the room, so that the list is searched for dead members only as often as it doubles.
            let living = all.len();
            all.reserve(living + 1);
        }
        all.push(Arc::downgrade(one));
        is_first
    }

    /// Removes all members.
    pub(crate) fn take(&self) -> Vec<Arc<T>> {
        self.0.lock().drain(..).filter_map(|one| one.upgrade()).collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_members_are_removed() {
        let (living, stays) = (WeakList::default(), Arc::new(0));
        living.add(&stays);
        (1..10_000).for_each(|number| assert!(!living.add(&Arc::new(number))));
        assert_eq!(living.all(), [stays]);
        assert!(living.0.lock().len() < 10, "they use memory");
    }
}
