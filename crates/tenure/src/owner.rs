//! Owners of locks.

use tenure_core::{Owner as Text, limits};

use crate::error::Refusal;
use crate::internal::random::{UNIQUE_BYTES, UniqueNames};

/// An owner of locks, such as a task that acquires several one after the other; see
/// [`Tenure::owner`](crate::Tenure::owner). Each is unique, even if the labels are the same.
#[derive(Debug, Clone)]
pub struct Owner {
    text: Result<Text, Refusal>,
}

impl Owner {
    pub(crate) fn new(names: &UniqueNames, label: &str) -> Self {
        let longest = limits::OWNER_BYTES_MAX - UNIQUE_BYTES;
        let text = match Text::new(label) {
            Err(why) => Err(Refusal::text("owner", &why)),
            Ok(_) if label.len() > longest => {
                Err(Refusal::field("owner", format!("must not have more than {longest} bytes")))
            }
            Ok(_) => Ok(names.owner(label)),
        };
        Owner { text }
    }

    pub(crate) fn text(&self) -> Result<Text, Refusal> {
        self.text.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_with_the_same_label_are_different() {
        let names = UniqueNames::new(0);
        assert_ne!(
            Owner::new(&names, "worker").text().unwrap(),
            Owner::new(&names, "worker").text().unwrap()
        );
    }

    #[test]
    fn an_invalid_label_is_rejected() {
        let names = UniqueNames::new(0);
        for label in ["", "a\nb", &"x".repeat(116)] {
            assert!(Owner::new(&names, label).text().is_err(), "{label:?}");
        }
        assert!(Owner::new(&names, &"x".repeat(115)).text().is_ok());
    }
}
