//! Conversion of the caller's strings into checked texts.

use std::borrow::Cow;
use std::sync::Arc;

use tenure_core::{BadText, LockName, Note, Topic};

use crate::error::Refusal;

/// A checked text, or a string that is checked when the request is sent. An invalid one is an error of that request
/// ([`Error::Refused`](crate::Error)), never a panic.
pub trait IntoText<T> {
    /// The checked text.
    fn into_text(self) -> Result<T, BadText>;
}

/// Lists the string types. An implementation for each `AsRef<str>` would conflict with those of users.
macro_rules! into_text {
    ($text:ty: $($string:ty),+) => {$(
        impl IntoText<$text> for $string {
            fn into_text(self) -> Result<$text, BadText> {
                <$text>::new(self)
            }
        }

        impl IntoText<$text> for &$string {
            fn into_text(self) -> Result<$text, BadText> {
                <$text>::new(self)
            }
        }
    )+};
    ($($text:ty),+) => {$(
        impl IntoText<$text> for $text {
            fn into_text(self) -> Result<$text, BadText> {
                Ok(self)
            }
        }

        impl IntoText<$text> for &$text {
            fn into_text(self) -> Result<$text, BadText> {
                Ok(self.clone())
            }
        }

        into_text!($text: &str, String, Box<str>, Arc<str>, Cow<'_, str>);
    )+};
}

into_text!(LockName, Note, Topic);

pub(crate) fn lock_name(name: impl IntoText<LockName>) -> Result<LockName, Refusal> {
    name.into_text().map_err(|why| Refusal::text("name", &why))
}
