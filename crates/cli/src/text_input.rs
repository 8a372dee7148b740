//! Text from files and from standard input.

use std::io::{self, Read};

use encoding_rs::UTF_8;

/// Reads UTF-8, or UTF-16 with a byte order mark, as the editors and shells of Windows write it.
pub(crate) fn read(mut input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    match UTF_8.decode(&bytes) {
        (text, _, false) => Ok(text.into_owned()),
        _ => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "it is not in UTF-8: save it as UTF-8"))
        }
    }
}
