//! The patterns of Redis: `*`, `?`, `[a-z]`, `[^a]`, and `\` before a literal byte.

/// Takes at most as many steps as the product of the two lengths.
pub(crate) fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // What follows the latest star, and the text that it is compared with.
    let mut after_star: Option<(&[u8], &[u8])> = None;
    while let [byte, rest_of_text @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            (pattern, after_star) = (rest, Some((rest, text)));
        } else if let Some(rest) = match_byte(pattern, *byte) {
            (pattern, text) = (rest, rest_of_text);
        } else if let Some((rest, [_, shorter @ ..])) = after_star {
            (pattern, text, after_star) = (rest, shorter, Some((rest, shorter)));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// The rest of a pattern, if its first element matches.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_match, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (is_member, rest) = match_class(class, byte);
            (!is_member, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    };
    is_match.then_some(rest)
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
}
