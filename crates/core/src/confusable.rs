//! Characters that come with copied text, and look like a space, a quote or nothing.

/// An addition to the syntax error of a line that has such a character. It shows nothing else of the line.
pub fn confusable_hint(line: &str) -> Option<String> {
    let (code, name) = line.chars().find_map(|c| Some((u32::from(c), confusable_name(c)?)))?;
    Some(format!(" (the line contains {name}, U+{code:04X})"))
}

fn confusable_name(c: char) -> Option<&'static str> {
    match c {
        '\u{A0}' | '\u{202F}' => Some("a no-break space"),
        '\u{AD}' | '\u{200B}'..='\u{200F}' | '\u{2060}' | '\u{FEFF}' => {
            Some("an invisible character")
        }
        '\u{2018}'..='\u{201F}' => Some("a typographic quote"),
        _ => (c.is_whitespace() && !c.is_ascii()).then_some("a special space"),
    }
}
