//! Finds the paths in the text of a Rust file. A full parser would make each first `cargo xtask` slower.

use std::collections::{BTreeMap, BTreeSet};

/// The segments of a path such as `crate::lock::Grant`.
pub(super) type Segments<'a> = Vec<&'a str>;

#[derive(Default)]
pub(super) struct Paths<'a> {
    /// The names that `use` items bind.
    pub(super) bound: BTreeMap<&'a str, Segments<'a>>,
    /// The paths in the code, and those of private `use` items. A path can end in `*`.
    pub(super) used: BTreeSet<Segments<'a>>,
}

impl<'a> Paths<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let (mut paths, tokens) = (Paths::default(), tokenize(text));
        let mut rest = tokens.as_slice();
        while !rest.is_empty() {
            rest = match rest {
                ["pub", "use", tree @ ..] | ["pub", "(", _, ")", "use", tree @ ..] => {
                    paths.read_tree(&[], tree).1
                }
                ["use", tree @ ..] => {
                    let (imported, rest) = paths.read_tree(&[], tree);
                    paths.used.extend(imported);
                    rest
                }
                ["." | "mod", name, rest @ ..] if is_word(name) && rest.first() != Some(&"::") => {
                    rest
                }
                [word, ..] if is_word(word) => {
                    let (path, rest) = take_path(rest);
                    paths.used.insert(path);
                    rest
                }
                _ => &rest[1..],
            };
        }
        paths
    }

    /// Binds the names of a tree such as `a::{b, c as d}`. Returns their paths, and the tokens after the tree.
    fn read_tree<'t>(
        &mut self,
        prefix: &[&'a str],
        tokens: &'t [&'a str],
    ) -> (Vec<Segments<'a>>, &'t [&'a str]) {
        let (own, rest) = take_path(tokens);
        let path =
            [prefix, if own == ["self"] && !prefix.is_empty() { &[] } else { &own }].concat();
        let (name, rest) = match rest {
            ["::", "{", ..] => return self.read_list(&path, &rest[1..]),
            ["::", "*", rest @ ..] => return (vec![[&path[..], &["*"]].concat()], rest),
            ["as", name, rest @ ..] => (Some(*name), rest),
            _ => (own.first().and(path.last().copied()), rest),
        };
        self.bound.extend(name.map(|name| (name, path.clone())));
        (Vec::from_iter(name.and(Some(path))), rest)
    }

    fn read_list<'t>(
        &mut self,
        prefix: &[&'a str],
        mut tokens: &'t [&'a str],
    ) -> (Vec<Segments<'a>>, &'t [&'a str]) {
        let mut all = Vec::new();
        while let ["{" | ",", tree @ ..] = tokens {
            let (paths, rest) = self.read_tree(prefix, tree);
            all.extend(paths);
            tokens = rest;
        }
        (all, tokens.get(1..).unwrap_or_default())
    }
}

/// The path at the beginning, which can be empty, and the tokens after it.
fn take_path<'a, 't>(tokens: &'t [&'a str]) -> (Segments<'a>, &'t [&'a str]) {
    match tokens {
        [first, "::", second, ..] if is_word(first) && is_word(second) => {
            let (path, rest) = take_path(&tokens[2..]);
            ([&[*first], &path[..]].concat(), rest)
        }
        [only, rest @ ..] if is_word(only) => (vec![only], rest),
        _ => (Vec::new(), tokens),
    }
}

fn is_word(token: &str) -> bool {
    token.starts_with(is_in_word)
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Words, `::` and single other characters. Leaves out comments, strings and character literals.
fn tokenize(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        if let Some(rest) = skip_comment(text).or_else(|| skip_literal(text)) {
            text = rest;
            continue;
        }
        let length = match first {
            _ if is_in_word(first) => text.find(|it| !is_in_word(it)).unwrap_or(text.len()),
            _ if text.starts_with("::") => 2,
            _ => first.len_utf8(),
        };
        tokens.extend((!first.is_whitespace()).then_some(&text[..length]));
        text = &text[length..];
    }
    tokens
}

fn skip_comment(text: &str) -> Option<&str> {
    let (_, end) =
        [("//", "\n"), ("/*", "*/")].into_iter().find(|(start, _)| text.starts_with(start))?;
    Some(text.split_once(end).map_or("", |(_, rest)| rest))
}

fn skip_literal(text: &str) -> Option<&str> {
    if let Some(raw) = text.strip_prefix("br").or_else(|| text.strip_prefix('r')) {
        let (hashes, quoted) = raw.split_at(raw.find(|it| it != '#')?);
        return Some(quoted.strip_prefix('"')?.split_once(&format!("\"{hashes}"))?.1);
    }
    let mut characters = text.chars();
    let quote = characters.next().filter(|first| ['"', '\''].contains(first))?;
    let is_lifetime =
        quote == '\'' && !text.starts_with("'\\") && text.chars().nth(2) != Some('\'');
    while let Some(character) = characters.next().filter(|_| !is_lifetime) {
        if character == quote {
            return Some(characters.as_str());
        } else if character == '\\' {
            characters.next();
        }
    }
    None
}
