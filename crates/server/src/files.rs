//! Small files that operators write: configuration, keys, certificates.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

/// Bytes that are read of a file; the rest is ignored.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The byte order mark, which some editors write before UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Whether a file certainly does not exist. One that cannot be accessed may exist, and reading it returns the reason.
pub(crate) fn is_absent(path: &Path) -> bool {
    let looked = fs::symlink_metadata(path);
    looked.is_err_and(|error| {
        matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
    })
}

/// Reads a file, without a byte order mark.
pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is UTF-16: save it as UTF-8"));
    }
    Ok(without_byte_order_mark(&bytes).to_vec())
}

/// Reads a text file, without a byte order mark.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let not_utf8 =
        |_| io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8: save it as UTF-8");
    String::from_utf8(read_bytes(path)?).map_err(not_utf8)
}

/// The bytes after the byte order mark, if there is one.
pub(crate) fn without_byte_order_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes)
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
    fn a_byte_order_mark_is_skipped_and_utf_16_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "\u{feff}name = 1").unwrap();
        assert_eq!(read_text(&path).unwrap(), "name = 1");
        fs::write(&path, b"\xff\xfen\0").unwrap();
        assert!(read_text(&path).unwrap_err().to_string().contains("UTF-16"));
    }
}
