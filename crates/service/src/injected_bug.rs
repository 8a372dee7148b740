//! Deliberate bugs of a backend: the simulation tests that its checks find them.

use std::borrow::Cow;

use tenure_core::resource::Begin;
use tenure_database::{Database, InjectedBug};

use crate::Backend;

impl dyn Backend {
    /// A begin, without its request id if the backend has that bug.
    pub(crate) fn with_bug<'a>(&self, begin: &'a Begin) -> Cow<'a, Begin> {
        match self.has_bug(InjectedBug::BeginsAgain) {
            true => Cow::Owned(Begin { request: None, ..begin.clone() }),
            false => Cow::Borrowed(begin),
        }
    }

    pub(crate) fn has_bug(&self, bug: InjectedBug) -> bool {
        self.downcast_ref().and_then(Database::injected_bug) == Some(bug)
    }
}
