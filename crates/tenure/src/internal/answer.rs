//! Answers that have no JSON type.

use tenure_core::{Revision, RowValue, Topic};

/// A row without its key.
#[derive(Clone, Debug)]
pub(crate) struct RowFound {
    pub(crate) value: RowValue,
    pub(crate) revision: Revision,
    pub(crate) topic: Option<Topic>,
}

/// An answer whose body does not matter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Done;
