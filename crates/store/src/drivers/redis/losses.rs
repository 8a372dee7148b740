//! What a client knows of the losses of writes. Each tag has its own, because the shards of a cluster fail over one by one.

use super::hash_tags::{HashTag, TAGS};

pub(super) struct Losses {
    /// The counter of each tag after its creation or its last loss.
    floors: [u64; TAGS],
    /// The same, or 0 if the tag has had no loss.
    marks: [u64; TAGS],
}

impl Losses {
    pub(super) fn new() -> Self {
        Losses { floors: [0; TAGS], marks: [0; TAGS] }
    }

    /// Takes what `ADOPT` has returned.
    pub(super) fn note(&mut self, tag: HashTag, floor: u64, mark: u64) {
        let index = tag.index();
        self.floors[index] = self.floors[index].max(floor);
        self.marks[index] = self.marks[index].max(mark);
    }

    pub(super) fn floor(&self, tag: HashTag) -> u64 {
        self.floors[tag.index()]
    }

    /// Changes with each loss of any tag.
    pub(super) fn last(&self) -> u64 {
        self.marks.iter().sum()
    }
}
