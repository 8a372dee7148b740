//! Hides the secrets that a client has sent in the wrong place of a request.

use tenure_core::Lease;

/// The text with `***` in place of each lease, session secret and generated API key. It may be percent-encoded.
pub(crate) fn without_secrets(text: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let mut shown = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_separator) {
        let escape_digits = if shown.ends_with('%') { 2 } else { 0 };
        match piece.trim_end_matches(is_separator).get(escape_digits..) {
            Some(word) if is_secret(word) => shown += &piece.replace(word, "***"),
            _ => shown += piece,
        }
    }
    shown
}

/// Secrets have letters of both cases. The hexadecimal IDs and hashes in names do not.
fn is_secret(word: &str) -> bool {
    word.parse::<Lease>().is_ok()
        && word.contains(|c: char| c.is_ascii_uppercase())
        && word.contains(|c: char| c.is_ascii_lowercase())
}
