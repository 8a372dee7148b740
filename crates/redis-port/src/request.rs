//! Reads commands: arrays of bulk strings, or lines of words as a person or a health check types them.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::error::Error;

pub(crate) const COMMAND_BYTES_MAX: usize = 256 * 1024;
pub(crate) const WORDS_MAX: usize = 2_048;
/// Scripts and deletions can have this many times as much, for their keys.
const MANY_KEYS_FACTOR: usize = 32;
/// The longest line with a length: `$`, ten digits and the line end.
const LENGTH_LINE_BYTES_MAX: usize = 13;

/// The size of a command in bytes, and where its words are.
type Parsed = (usize, Vec<Range<usize>>);

/// Keeps the words of an incomplete array, so that each is parsed once.
#[derive(Default)]
pub(crate) struct Parser {
    words: Vec<Range<usize>>,
}

impl Parser {
    /// Removes the first command from `input`. `None`: it is not complete. An empty line is a command without words. After
    /// an error, the start of the next command is not known.
    pub(crate) fn take(
        &mut self,
        input: &mut BytesMut,
        bytes_max: usize,
    ) -> Result<Option<Vec<Bytes>>, Error> {
        let parsed = match input.first() {
            None => None,
            Some(b'*') => self.parse_array(input, bytes_max)?,
            Some(_) => parse_line(input, bytes_max)?,
        };
        let Some((size, words)) = parsed else { return Ok(None) };
        let command = input.split_to(size).freeze();
        if size > COMMAND_BYTES_MAX {
            // An idle connection must not keep the large buffer.
            *input = BytesMut::from(&input[..]);
        }
        Ok(Some(words.into_iter().map(|word| command.slice(word)).collect()))
    }

    fn parse_array(&mut self, input: &[u8], bytes_max: usize) -> Result<Option<Parsed>, Error> {
        let Some((count, first)) = parse_length(input, 0, b'*')? else { return Ok(None) };
        let mut at = self.words.last().map_or(first, |word| word.end + 2);
        self.words.reserve(count.min(WORDS_MAX).saturating_sub(self.words.len()));
        while self.words.len() < count {
            if count > WORDS_MAX && count > WORDS_MAX * self.factor(input, bytes_max) {
                return Err(too_many_words(WORDS_MAX * self.factor(input, bytes_max)));
            }
            let Some((length, start)) = parse_length(input, at, b'$')? else { return Ok(None) };
            at = start + length + 2;
            if at > bytes_max {
                let factor = if length > bytes_max { 1 } else { self.factor(input, bytes_max) };
                if at > bytes_max * factor {
                    return Err(too_large(bytes_max * factor));
                }
            }
            match input.get(start + length..at) {
                None => return Ok(None),
                Some(b"\r\n") => self.words.push(start..start + length),
                Some(_) => return Err(malformed("invalid bulk length")),
            }
        }
        Ok(Some((at, std::mem::take(&mut self.words))))
    }

    /// By how much the command may exceed the limits, as far as it is known. Lower limits are those before a login.
    fn factor(&self, input: &[u8], bytes_max: usize) -> usize {
        let name = self.words.first().map(|name| UpperCase::of(&input[name.clone()]));
        let can_have_many = name
            .is_none_or(|name| matches!(name.bytes(), b"EVAL" | b"EVALSHA" | b"DEL" | b"UNLINK"));
        if can_have_many && bytes_max == COMMAND_BYTES_MAX { MANY_KEYS_FACTOR } else { 1 }
    }
}

/// An integer as Redis accepts it: no `+`, no space, no leading zero.
pub(crate) fn integer(word: &[u8]) -> Result<i64, Error> {
    let is_canonical = matches!(word, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let number = str::from_utf8(word).ok().filter(|_| is_canonical);
    let number = number.and_then(|text| text.parse().ok());
    number.ok_or_else(|| Error::usual("value is not an integer or out of range"))
}

/// The name of a command or option, for a `match`.
pub(crate) struct UpperCase([u8; Self::BYTES_MAX], usize);

impl UpperCase {
    /// Longer words are cut; no known one is that long.
    const BYTES_MAX: usize = 24;

    pub(crate) fn of(word: &[u8]) -> Self {
        let (mut bytes, length) = ([0; Self::BYTES_MAX], word.len().min(Self::BYTES_MAX));
        bytes[..length].copy_from_slice(&word[..length]);
        bytes.make_ascii_uppercase();
        UpperCase(bytes, length)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

/// The number in the line at `at`, and the start of the next line.
fn parse_length(input: &[u8], at: usize, mark: u8) -> Result<Option<(usize, usize)>, Error> {
    let line = &input[at..input.len().min(at + LENGTH_LINE_BYTES_MAX)];
    if line.first().is_some_and(|first| *first != mark) {
        return Err(malformed("expected '$'"));
    }
    let invalid = || malformed("invalid length");
    let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
        return if line.len() < LENGTH_LINE_BYTES_MAX { Ok(None) } else { Err(invalid()) };
    };
    let number = line[1..end].strip_suffix(b"\r").and_then(|digits| integer(digits).ok());
    let length = number.and_then(|number| usize::try_from(number).ok()).ok_or_else(invalid)?;
    Ok(Some((length, at + end + 1)))
}

/// A word can be in quotes, but has no escapes.
fn parse_line(input: &[u8], bytes_max: usize) -> Result<Option<Parsed>, Error> {
    let Some(end) = memchr::memchr(b'\n', &input[..input.len().min(bytes_max)]) else {
        return if input.len() < bytes_max { Ok(None) } else { Err(too_large(bytes_max)) };
    };
    let (mut words, mut at) = (Vec::new(), 0);
    while let Some(start) = (at..end).find(|at| !input[*at].is_ascii_whitespace()) {
        let word = match input[start] {
            quote @ (b'"' | b'\'') => {
                let closing =
                    (start + 1..end).find(|at| input[*at] == quote || input[*at] == b'\\');
                let closing = closing.filter(|at| input[*at] == quote);
                start + 1..closing.ok_or_else(|| malformed("unbalanced quotes in request"))?
            }
            _ => start..(start..end).find(|at| input[*at].is_ascii_whitespace()).unwrap_or(end),
        };
        at = word.end + 1;
        words.push(word);
    }
    if words.len() > WORDS_MAX {
        Err(too_many_words(WORDS_MAX))
    } else {
        Ok(Some((end + 1, words)))
    }
}

fn malformed(why: &str) -> Error {
    Error::usual(format_args!("Protocol error: {why}"))
}

fn too_large(bytes_max: usize) -> Error {
    Error::limit(format_args!("it must not have more than {} KiB", bytes_max / 1024))
}

fn too_many_words(max: usize) -> Error {
    Error::limit(format_args!("it must not have more than {max} arguments"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::Fuzzer;

    const BYTES_MAX: usize = 1024;
    const PIPELINE: &[u8] =
        b"*2\r\n$3\r\nGET\r\n$4\r\na\r\nb\r\n SET  k 'a b' \"\"\r\n\n*0\r\n*1\r\n$0\r\n\r\n";

    /// The commands and the error, if the input arrives in parts of this size.
    fn read(input: &[u8], part_bytes: usize) -> (Vec<Vec<Bytes>>, Option<Error>) {
        let (mut buffer, mut commands) = (BytesMut::new(), Vec::new());
        let mut parser = Parser::default();
        for part in input.chunks(part_bytes) {
            buffer.extend_from_slice(part);
            loop {
                match parser.take(&mut buffer, BYTES_MAX) {
                    Ok(Some(command)) => commands.push(command),
                    Ok(None) => break,
                    Err(error) => return (commands, Some(error)),
                }
            }
            assert!(buffer.len() < BYTES_MAX, "an incomplete command is within the limit");
        }
        (commands, None)
    }

    #[test]
    fn arrays_and_lines_are_commands() {
        let expected =
            [vec!["GET", "a\r\nb"], vec!["SET", "k", "a b", ""], vec![], vec![], vec![""]];
        let (commands, error) = read(PIPELINE, 1);
        assert_eq!(commands, expected);
        assert_eq!(error, None);
    }

    #[test]
    fn large_command_is_rejected_before_it_has_arrived() {
        for head in [&b"*1\r\n$1025\r\n"[..], b"*2049\r\n", &[b'x'; BYTES_MAX]] {
            assert!(matches!(read(head, 100).1, Some(Error::Rejected(..))));
        }
    }

    #[test]
    fn only_a_script_after_a_login_can_be_larger() {
        let is_read = |(name, words, bytes_max): (&str, usize, usize)| {
            let word = format!("$100\r\n{:100}\r\n", "");
            let command = format!("*{}\r\n$4\r\n{name}\r\n{}", words + 1, word.repeat(words));
            matches!(Parser::default().take(&mut command[..].into(), bytes_max), Ok(Some(_)))
        };
        let full = COMMAND_BYTES_MAX;
        let cases = [
            ("eval", 65_535, full),
            ("EVAL", 65_536, full),
            ("MGET", 2_048, full),
            ("EVAL", 10, BYTES_MAX),
        ];
        assert_eq!(cases.map(is_read), [true, false, false, false]);
    }

    #[test]
    fn fuzzed_input_gives_the_same_commands_in_parts_of_any_size() {
        for (mut fuzzer, _seed) in Fuzzer::all() {
            let input = fuzzer.mutate(PIPELINE);
            assert_eq!(read(&input, fuzzer.pick(&[1, 2, 7, 64])), read(&input, usize::MAX));
        }
    }
}
