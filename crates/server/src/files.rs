//! Small files that operators write: configuration, keys, certificates.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;

/// Bytes that are read of a file; the rest is ignored.
const BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Whether a file certainly does not exist. One that cannot be accessed may exist, and reading it returns the reason.
pub(crate) fn is_absent(path: &Path) -> bool {
    let looked = fs::symlink_metadata(path);
    looked.is_err_and(|error| {
        matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
    })
}

/// Reads a text file: UTF-8, or UTF-16 with a byte order mark.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    match UTF_8.decode(&read_bytes(path)?) {
        (text, _, false) => Ok(text.into_owned()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8: save it as UTF-8")),
    }
}

/// As [`read_text`], but the comments around the blocks of PEM may have any encoding.
pub(crate) fn read_pem(path: &Path) -> io::Result<String> {
    Ok(UTF_8.decode(&read_bytes(path)?).0.into_owned())
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn an_inaccessible_file_is_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("there"), "").unwrap();
        // Even for root a directory that leads to itself cannot be entered.
        symlink(path("loop"), path("loop")).unwrap();
        symlink(path("nowhere"), path("dangling")).unwrap();
        assert!(is_absent(&path("nothing")) && is_absent(&path("there/nothing")));
        for name in ["there", "loop/file", "dangling"] {
            assert!(!is_absent(&path(name)), "{name}");
        }
        assert!(read_text(&path("loop/file")).is_err());
    }

    #[test]
    fn a_byte_order_mark_gives_the_encoding() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for bytes in ["\u{feff}ä".as_bytes(), b"\xff\xfe\xe4\0", b"\xfe\xff\0\xe4"] {
            fs::write(&path, bytes).unwrap();
            assert_eq!([read_text(&path).unwrap(), read_pem(&path).unwrap()], ["ä", "ä"]);
        }
    }

    #[test]
    fn only_pem_may_have_invalid_text() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, b"M\xfcller\n-----").unwrap();
        assert!(read_text(&path).unwrap_err().to_string().contains("save it as UTF-8"));
        assert!(read_pem(&path).unwrap().ends_with("\n-----"));
    }
}
