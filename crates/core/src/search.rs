//! The search for a part of a text, without regard to case.

use crate::id::SessionId;
use crate::text::{Note, Owner};

/// What a reader searches for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    lower_case: String,
    session: Option<SessionId>,
}

impl Search {
    /// `None` for an empty text, which everything has.
    pub fn new(text: &str) -> Option<Self> {
        let text = Some(text.trim()).filter(|text| !text.is_empty())?;
        Some(Search { lower_case: text.to_lowercase(), session: text.parse().ok() })
    }

    /// Whether it is a part of `text`.
    pub fn is_in(&self, text: &str) -> bool {
        text.to_lowercase().contains(&self.lower_case)
    }

    /// Whether it is a part of a client's owner or note, or its whole session id: ids differ in case.
    pub fn finds_client(
        &self,
        owner: Option<&Owner>,
        note: Option<&Note>,
        session: Option<SessionId>,
    ) -> bool {
        note.is_some_and(|note| self.is_in(note.as_str()))
            || owner.is_some_and(|owner| self.is_in(owner.as_str()))
            || session.is_some() && session == self.session
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_and_outer_spaces_do_not_matter() {
        let finds = |wanted, text| Search::new(wanted).unwrap().is_in(text);
        assert!(finds(" PROD ", "deploy/prod/eu") && finds("zürich", "lager/ZÜRICH"));
        assert!(!finds("prod", "pro") && !finds("ü", "u"));
        assert_eq!(Search::new("  "), None);
    }
}
