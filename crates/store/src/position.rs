//! Compares cursors without asking the database.

use crate::cursor::Cursor;

/// What a [`Cursor`] stands for: how far each partition of one history has been read.
///
/// Two watches may read the partitions in different orders, so of two positions neither need include the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    history: String,
    offsets: Vec<u64>,
}

/// The place of a write in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionOffset {
    partition: usize,
    offset: u64,
}

impl Position {
    /// `history` identifies the database. Each offset rises with the writes of its partition.
    pub fn new(history: &str, offsets: Vec<u64>) -> Self {
        Position { history: history.to_owned(), offsets }
    }

    /// A position that is comparable only with that of the same cursor.
    pub fn opaque(cursor: &Cursor) -> Self {
        Position::new(cursor.as_str(), Vec::new())
    }

    /// Reads offsets with dots between them, which may follow a history and `separator`. Other cursors are opaque.
    pub fn parse(cursor: &Cursor, separator: char) -> Self {
        let (history, offsets) =
            cursor.as_str().split_once(separator).unwrap_or(("", cursor.as_str()));
        match offsets.split('.').map(str::parse).collect() {
            Ok(offsets) => Position::new(history, offsets),
            Err(_) => Position::opaque(cursor),
        }
    }

    /// Whether both are in the same history.
    pub fn is_comparable(&self, other: &Position) -> bool {
        self.history == other.history && self.offsets.len() == other.offsets.len()
    }

    /// Whether each write before `other` is also before this position.
    pub fn includes(&self, other: &Position) -> bool {
        self.is_comparable(other)
            && self.offsets.iter().zip(&other.offsets).all(|(own, other)| own >= other)
    }

    /// Whether a write of the same history is before this position.
    pub fn includes_write(&self, write: PartitionOffset) -> bool {
        self.offsets.get(write.partition).is_some_and(|own| *own >= write.offset)
    }

    /// The write that leads from `previous` to this position, if they differ in exactly one partition.
    pub fn write_after(&self, previous: &Position) -> Option<PartitionOffset> {
        let pairs = self.offsets.iter().zip(&previous.offsets).enumerate();
        let mut changed = pairs.filter(|(_, (own, previous))| own != previous);
        let (partition, (&offset, _)) = changed.next()?;
        changed.next().is_none().then_some(PartitionOffset { partition, offset })
    }
}
