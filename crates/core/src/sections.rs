//! Tagged sections: the part of stored data that can gain fields. Everything else is encoded by position, and cannot.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Encoded values by their tags. A program takes those that it knows, and writes the others back unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sections(BTreeMap<u32, Vec<u8>>);

impl Sections {
    /// Whether there is no section.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets a section. The default value of its type is not stored.
    pub fn put<T: Serialize + Default + PartialEq>(&mut self, tag: u32, value: &T) {
        if *value == T::default() {
            self.0.remove(&tag);
        } else {
            let bytes = postcard::to_stdvec(value).expect("plain data can be written to memory");
            self.0.insert(tag, bytes);
        }
    }

    /// Removes and decodes a section. A missing one has the default value.
    pub fn take<T: DeserializeOwned + Default>(&mut self, tag: u32) -> postcard::Result<T> {
        self.0.remove(&tag).map_or_else(|| Ok(T::default()), |bytes| postcard::from_bytes(&bytes))
    }

    /// Adds sections, which replace those with the same tags.
    pub(crate) fn merge(&mut self, newer: Sections) {
        self.0.extend(newer.0);
    }
}

/// Declares a struct that is stored as [`Sections`], with a line `TAG => name: Type,` for each field.
macro_rules! sections {
    (
        $(#[$about:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$about_field:meta])* $tag:literal => $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
        #[serde(try_from = "crate::Sections")]
        $visibility struct $name {
            $($(#[$about_field])* $visibility $field: $type,)*
            /// The fields of later programs.
            $visibility unknown: $crate::Sections,
        }

        // A tag that is used twice does not compile.
        #[deny(unreachable_patterns)]
        const _: fn(u32) -> bool = |tag| match tag {
            $($tag => true,)*
            _ => false,
        };

        impl From<&$name> for $crate::Sections {
            fn from(fields: &$name) -> Self {
                let mut sections = fields.unknown.clone();
                $(sections.put($tag, &fields.$field);)*
                sections
            }
        }

        impl TryFrom<$crate::Sections> for $name {
            type Error = postcard::Error;

            fn try_from(mut sections: $crate::Sections) -> postcard::Result<Self> {
                Ok($name { $($field: sections.take($tag)?,)* unknown: sections })
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&$crate::Sections::from(self), serializer)
            }
        }
    };
}

pub(crate) use sections;

#[cfg(test)]
mod tests {
    use postcard::{from_bytes, to_stdvec};

    sections! {
        struct Earlier {
            2 => count: u64,
        }
    }

    sections! {
        struct Later {
            1 => host: Option<String>,
            2 => count: u64,
        }
    }

    #[test]
    fn earlier_program_keeps_the_field_of_a_later_one() {
        let later = Later { host: Some("app1".into()), count: 1, ..Later::default() };
        let mut earlier: Earlier = from_bytes(&to_stdvec(&later).unwrap()).unwrap();
        earlier.count += 1;
        assert_eq!(from_bytes(&to_stdvec(&earlier).unwrap()), Ok(Later { count: 2, ..later }));
    }

    #[test]
    fn default_values_are_not_stored() {
        assert_eq!(to_stdvec(&Later::default()).unwrap(), [0]);
        assert_eq!(from_bytes(&[0]), Ok(Later::default()));
    }

    #[test]
    fn damaged_section_is_an_error() {
        assert!(from_bytes::<Earlier>(&[1, 2, 1, 0xff]).is_err());
    }
}
