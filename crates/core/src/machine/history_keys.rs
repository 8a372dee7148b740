//! Stores the API keys of history entries. The entries are encoded by position, so their keys are in a section.

use super::Machine;
use super::state::extensions::HISTORY_KEYS;
use super::state::lock::Lock;
use crate::sections::Sections;
use crate::text::KeyName;

impl Machine {
    /// The extensions, and the keys of all history entries in run-length encoding.
    pub(super) fn stored_sections(&self) -> Sections {
        let mut runs: Vec<(Option<&KeyName>, usize)> = Vec::new();
        for past in self.state.locks.values().flat_map(Lock::history) {
            match runs.last_mut() {
                Some((key, count)) if *key == past.key.as_ref() => *count += 1,
                _ => runs.push((past.key.as_ref(), 1)),
            }
        }
        // Earlier format versions have no keys, and must not get the section.
        runs.pop_if(|(key, _)| key.is_none());
        let mut sections = Sections::from(&self.extensions);
        sections.put(HISTORY_KEYS, &runs);
        sections
    }

    /// Moves the keys from their section to the history entries that were just decoded.
    pub(super) fn restore_history_keys(&mut self) -> postcard::Result<()> {
        let runs: Vec<(Option<KeyName>, usize)> = self.extensions.unknown.take(HISTORY_KEYS)?;
        let keys = runs.into_iter().flat_map(|(key, count)| std::iter::repeat_n(key, count));
        for (past, key) in self.state.locks.values_mut().flat_map(Lock::history_mut).zip(keys) {
            past.key = key;
        }
        Ok(())
    }
}
