//! Changes as the data of events, serialized once for all streams.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_api::ChangeEvent;
use tenure_core::Revision;

/// Cached texts. Streams that keep up send the same changes at about the same time.
const TEXTS_MAX: u64 = 256;
/// Longer texts are not cached: sending them costs more than serializing them.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The texts of the last changes, each in a slot that follows from its revision.
pub(crate) struct Texts(Box<[Mutex<Option<Text>>]>);

struct Text {
    change: ChangeEvent,
    data: Arc<str>,
}

impl Default for Texts {
    fn default() -> Self {
        Texts((0..TEXTS_MAX).map(|_| Mutex::default()).collect())
    }
}

impl Texts {
    /// The text of a change, from the cache or from `write`.
    pub(super) fn of(
        &self,
        revision: Revision,
        change: ChangeEvent,
        write: impl FnOnce(&ChangeEvent) -> Option<String>,
    ) -> Option<Arc<str>> {
        let slot = usize::try_from(revision.0 % TEXTS_MAX).expect("there are few slots");
        let slot = &self.0[slot];
        if let Some(text) = &*slot.lock()
            && text.change == change
        {
            return Some(text.data.clone());
        }
        let data: Arc<str> = write(&change)?.into();
        if data.len() <= TEXT_BYTES_MAX {
            *slot.lock() = Some(Text { change, data: data.clone() });
        }
        Some(data)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tenure_core::{Action, LockChange, LockName};

    use super::*;

    fn change(revision: u64, name: &str) -> ChangeEvent {
        let name = LockName::new(name).unwrap();
        ChangeEvent::from(&LockChange::new(Revision(revision), name, Action::Released))
    }

    #[test]
    fn a_change_is_serialized_once_for_all_readers() {
        let (texts, written) = (Texts::default(), Cell::new(0));
        let of = |revision, name| {
            let text = texts.of(Revision(revision), change(revision, name), |change| {
                written.set(written.get() + 1);
                serde_json::to_string(change).ok()
            });
            text.unwrap()
        };
        let first = of(7, "a");
        assert_eq!((of(7, "a"), of(7, "a"), written.get()), (first.clone(), first, 1));
        // Over a database two locks may have changes of one revision, and one slot has many revisions.
        assert!(of(7, "b").contains("\"b\"") && of(7, "a").contains("\"a\""));
        assert!(of(7 + TEXTS_MAX, "a").contains(&format!(":{},", 7 + TEXTS_MAX)));
    }

    #[test]
    fn long_texts_are_not_cached() {
        let texts = Texts::default();
        let long = |_: &ChangeEvent| Some("x".repeat(TEXT_BYTES_MAX + 1));
        assert!(texts.of(Revision(7), change(7, "a"), long).is_some());
        assert!(texts.0.iter().all(|slot| slot.lock().is_none()));
    }
}
