//! Recognises the scripts by which lock libraries release a key, so that they need no interpreter.

/// Ways to say: delete the key if it has this value, and return the number of deleted keys.
pub(crate) const FORMS: [&str; 3] = [
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0",
    "local token = redis.call('get', KEYS[1]) if not token or token ~= ARGV[1] then return 0 end \
     redis.call('del', KEYS[1]) return 1",
];

/// Whether a script is one of the known forms, apart from its layout, its quotes and the case of its commands.
pub(super) fn is_release(source: &[u8]) -> bool {
    let source = normalized(&String::from_utf8_lossy(source));
    FORMS.iter().any(|form| normalized(form) == source)
}

/// Keeps one space between words, and with it each space within a name or a string.
fn normalized(source: &str) -> String {
    let mut text = source.to_owned();
    for command in ["'get'", "'del'"] {
        let quoted = command.replace('\'', "\"");
        for spelling in [command.to_uppercase(), quoted.to_uppercase(), quoted] {
            text = text.replace(&spelling, command);
        }
    }
    for symbol in ["(", ")", ",", "==", "~="] {
        text = text.replace(symbol, &format!(" {symbol} "));
    }
    text.split_ascii_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_without_a_meaning_are_ignored() {
        let changed = |(from, to)| is_release(FORMS[0].replace(from, to).as_bytes());
        let same =
            [(" ", "\r\n\t"), (", ", ","), (" == ", "=="), ("'", "\""), ("'del'", "\"DEL\"")];
        assert_eq!(same.map(changed), [true; 5]);
        let other = [
            ("==", "~="),
            ("'get'", "'get '"),
            ("ARGV", "argv"),
            ("return 0", "return 1"),
            ("else", "-- else"),
        ];
        assert_eq!(other.map(changed), [false; 5]);
    }
}
