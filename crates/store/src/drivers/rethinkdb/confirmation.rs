//! Decides whether writes that a changefeed has reported are committed.
//!
//! The primary replica reports a write before it is on any disk. The write is committed if a majority read returns it,
//! or returns a later write that descends from it.

use std::collections::HashMap;

use super::document::{DocumentVersion, ReportedWrite};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    Committed,
    /// The read has returned a later write, which the changefeed has not reported yet.
    FeedIsBehind,
    /// The read is older than a write, or has returned another write in its place.
    Unconfirmed,
}

/// Checks the first `count` of the reported writes with a majority read of their documents.
pub(super) fn confirm(
    reported: &[ReportedWrite],
    count: usize,
    read: &[DocumentVersion],
) -> Confirmation {
    // For each document: the version that was read, and the last reported write on the way to it.
    let mut chains: HashMap<&str, (&DocumentVersion, Option<&str>)> =
        read.iter().map(|version| (version.id.as_str(), (version, None))).collect();
    for (index, ReportedWrite { old, new }) in reported.iter().enumerate() {
        let Some((committed, last)) = chains.get_mut(new.id.as_str()) else {
            if index < count {
                return Confirmation::Unconfirmed;
            }
            continue;
        };
        if last.is_some() && *last != old.as_ref().map(|old| old.write_id.as_str()) {
            return Confirmation::Unconfirmed;
        }
        if new.write_id == committed.write_id {
            chains.remove(new.id.as_str());
        } else if new.revision >= committed.revision {
            return Confirmation::Unconfirmed;
        } else {
            *last = Some(&new.write_id);
        }
    }
    if chains.is_empty() { Confirmation::Committed } else { Confirmation::FeedIsBehind }
}

#[cfg(test)]
mod tests {
    use super::super::document::Document;
    use super::Confirmation::{Committed, FeedIsBehind, Unconfirmed};
    use super::*;

    /// `a2` is revision 2 of the document `a`, and `a2x` another write with that revision.
    fn version(text: &str) -> DocumentVersion {
        let revision = text[1..2].parse().unwrap();
        DocumentVersion { id: text[..1].to_owned(), revision, write_id: text.to_owned() }
    }

    /// `a1>a2` replaces `a1` by `a2`.
    fn write(text: &str) -> ReportedWrite {
        let (old, new) = text.split_once('>').unwrap();
        let DocumentVersion { id, revision, write_id } = version(new);
        let new = Document { write_id, ..Document::new(id, "", revision, None).unwrap() };
        ReportedWrite { old: (!old.is_empty()).then(|| version(old)), new }
    }

    #[test]
    fn only_ancestors_of_the_read_versions_are_committed() {
        for (reported, count, read, expected) in [
            (">a1", 1, "a1", Committed),
            (">a1 b4>b5 a1>a2", 3, "a2 b5", Committed),
            (">a1 a1>a2 a2>a3 >b1", 1, "a2", Committed),
            (">a1", 1, "a2", FeedIsBehind),
            (">a1 >b1 a1>a2", 2, "a2 b2", FeedIsBehind),
            (">a1", 1, "", Unconfirmed),
            ("a1>a2", 1, "a1", Unconfirmed),
            (">a1 a1>a2", 2, "a1", Unconfirmed),
            ("a1>a2", 1, "a2x", Unconfirmed),
            ("a1>a2 a2x>a3", 1, "a3", Unconfirmed),
        ] {
            let writes: Vec<_> = reported.split(' ').map(write).collect();
            let versions: Vec<_> = read.split_whitespace().map(version).collect();
            assert_eq!(confirm(&writes, count, &versions), expected, "{reported}, read {read}");
        }
    }
}
