//! The message for a file that is not valid.

use tenure_store::redaction::{shown_value, without_value};

/// The error and its position in one line, as a log needs it. The library's message has several lines.
pub(super) fn in_one_line(text: &str, error: &toml::de::Error) -> String {
    let why: Vec<&str> = error.message().lines().map(str::trim).collect();
    let why = without_value(&why.join("; "));
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else { return why };
    let line = before.matches('\n').count() + 1;
    let written = text.lines().nth(line - 1).unwrap_or_default();
    let why = why + &tenure_core::confusable_hint(written).unwrap_or_default();
    // Only the key is shown: the value may be a misplaced secret.
    match written.split_once('=') {
        Some((key, _)) => format!("line {line}, `{}`: {why}", shown_value(key.trim())),
        None => format!("line {line}: {why}"),
    }
}
