//! The text of a run's error, as every key that may read the job sees it.

use tenure_core::{Note, limits};

const HIDDEN: &str = "***";
/// How the names of secrets end in connection strings and queries.
const SECRET_NAMES: [&str; 6] = ["password=", "passwd=", "pwd=", "secret=", "token=", "key="];

/// Hides passwords before the text is cut, because a part of a URL may not show that it has one.
pub(crate) fn stored(text: &str) -> Note {
    let words = text.split_inclusive(char::is_whitespace).take(limits::JOB_DETAIL_BYTES_MAX);
    let text: String = words.map(|word| hide_value(&hide_password(word))).collect();
    Note::cleaned_to(&text, limits::JOB_DETAIL_BYTES_MAX)
}

/// Of `user:password@host`, with or without a scheme.
fn hide_password(word: &str) -> String {
    let Some((login, host)) = word.rsplit_once('@') else { return word.to_owned() };
    let user_at = login.find("://").map_or(0, |at| at + "://".len());
    match login[user_at..].find(':') {
        Some(colon) => format!("{}{HIDDEN}@{host}", &login[..=user_at + colon]),
        None => word.to_owned(),
    }
}

/// Of `password=value`, to the end of the word.
fn hide_value(word: &str) -> String {
    let lower = word.to_ascii_lowercase();
    match SECRET_NAMES.iter().filter_map(|name| Some(lower.find(name)? + name.len())).min() {
        Some(at) => format!("{}{HIDDEN}{}", &word[..at], &word[word.trim_end().len()..]),
        None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_stored() {
        let long = format!("redis://:{}@cache", "p".repeat(300));
        for (text, expected) in [
            (
                "open postgres://app:p@ss@db:5432/x: refused",
                "open postgres://app:***@db:5432/x: refused",
            ),
            ("app:pässword@tcp(db)/x", "app:***@tcp(db)/x"),
            ("host=db Password=abc port=1", "host=db Password=*** port=1"),
            ("GET /x?api_key=abc&b=1", "GET /x?api_key=***"),
            (&long, "redis://:***@cache"),
            (
                "no mail to ann@example.org: smtp://mx:25",
                "no mail to ann@example.org: smtp://mx:25",
            ),
        ] {
            assert_eq!(stored(text).as_str(), expected);
        }
    }
}
