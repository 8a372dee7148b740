//! The patterns of Redis: `*`, `?`, `[a-z]`, `[^a]`, and `\` before a literal byte.

/// Takes at most as many steps as the product of the two lengths.
pub(crate) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, usize::MAX)
}

/// Like [`matches`], but false once it has read `steps_max` bytes of the pattern. It can read a byte many times.
pub(crate) fn matches_within(mut pattern: &[u8], mut text: &[u8], steps_max: usize) -> bool {
    // What follows the latest star, and the text that it is compared with.
    let mut after_star: Option<(&[u8], &[u8])> = None;
    let mut steps = 0;
    while let [byte, rest_of_text @ ..] = text {
        let (is_match, rest) = match_byte(pattern, *byte);
        steps += pattern.len() - rest.len();
        if steps > steps_max {
            return false;
        } else if pattern == b"*" {
            return true;
        } else if pattern.starts_with(b"*") {
            (pattern, after_star) = (rest, Some((rest, text)));
        } else if is_match {
            (pattern, text) = (rest, rest_of_text);
        } else if let Some((rest, [_, shorter @ ..])) = after_star {
            (pattern, text, after_star) = (rest, shorter, Some((rest, shorter)));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// Whether the first element of a pattern matches, and the rest of the pattern.
fn match_byte(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (is_member, rest) = match_class(class, byte);
            (!is_member, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
}

fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_member = false;
    loop {
        let (from, to, rest) = match class {
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [b']', rest @ ..] | rest @ [] => return (is_member, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (*from..=*to).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_element_matches_only_its_texts() {
        let cases = [
            ("a*bc", "abbc", "abcb"),
            ("a**", "a", "ba"),
            ("?", "a", ""),
            ("[c-a]x", "bx", "dx"),
            ("[^ab]", "c", "b"),
            (r"[\]]", "]", r"\"),
            ("[ab", "b", "["),
            (r"\*\", r"*\", r"a\"),
        ];
        for (pattern, matching, other) in cases {
            let found = [matching, other].map(|text| matches(pattern.as_bytes(), text.as_bytes()));
            assert_eq!(found, [true, false], "{pattern}");
        }
    }

    #[test]
    fn comparison_ends_at_its_limit_of_steps() {
        let text = "a".repeat(100) + "b";
        for (pattern, is_quick) in [("aa*", true), ("*b", true), ("*aab", false), ("*[b-c]", false)]
        {
            assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern}");
            assert_eq!(
                matches_within(pattern.as_bytes(), text.as_bytes(), 200),
                is_quick,
                "{pattern}"
            );
        }
    }
}
