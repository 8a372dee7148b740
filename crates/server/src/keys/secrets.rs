//! API keys in plain text: creates, reads and checks them.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use tenure_core::Lease;

use crate::files::read_text;

/// The file in the data directory with the key that the server created.
const FILE_NAME: &str = "api-key";
/// Shortest key that is accepted.
const KEY_BYTES_MIN: usize = 16;
/// Keys from the examples of DoubleDutch and others.
const SAMPLES: [&str; 4] =
    ["change this api key", "change_this_api_key", "change-this-api-key", "myRandomApiKeyString"];

/// The key of a data directory.
pub(crate) struct StoredSecret {
    /// The secret.
    pub(crate) secret: String,
    /// Its file.
    pub(crate) path: PathBuf,
    /// Whether this call created it.
    pub(crate) new: bool,
}

/// Creates a secret: `tenure-`, by which scanners for leaked secrets can recognise it, and about 190 random bits.
pub fn new_secret() -> Result<String, getrandom::Error> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)?;
    Ok(format!("tenure-{}", Lease::from_random(random).as_str()))
}

/// Reads the key of a data directory, or creates it. No other process may use the directory meanwhile.
pub(crate) fn read_or_create(data: &Path) -> io::Result<StoredSecret> {
    let path = data.join(FILE_NAME);
    match read_first_line(&path) {
        Ok(secret) if !secret.is_empty() => return Ok(StoredSecret { secret, path, new: false }),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        // An empty file is left by a crash between its creation and the write.
        Ok(_) | Err(_) => {}
    }
    tenure_log::create_directory(data)?;
    let secret = new_secret().map_err(|error| io::Error::other(error.to_string()))?;
    let fresh = data.join("api-key.new");
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
    writeln!(file, "{secret}")?;
    file.sync_all()?;
    fs::rename(&fresh, &path)?;
    File::open(data)?.sync_all()?;
    Ok(StoredSecret { secret, path, new: true })
}

/// The [`first_line`] of a file.
pub(crate) fn read_first_line(path: &Path) -> io::Result<String> {
    Ok(first_line(&read_text(path)?).to_owned())
}

/// The first line that is not empty, without the white space around it.
pub(crate) fn first_line(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_start().lines().next().unwrap_or_default().trim_end()
}

/// Whether a key begins and ends with a quote. Quotes are never removed: a key may have them.
pub(crate) fn is_quoted(secret: &[u8]) -> bool {
    matches!(secret, [b'"', .., b'"'] | [b'\'', .., b'\''])
}

/// Why a key is too weak to protect anything; `None` if it is not.
pub fn weakness(secret: &str) -> Option<String> {
    if SAMPLES.contains(&secret) {
        return Some("is a publicly known example".to_owned());
    }
    if secret.len() < KEY_BYTES_MIN {
        let bytes = secret.len();
        return Some(format!("has {bytes} characters, at least {KEY_BYTES_MIN} are needed"));
    }
    if secret.starts_with(['“', '„', '‘', '«']) {
        return Some("is in typographic quotes: remove them".to_owned());
    }
    if secret.bytes().any(|byte| !(0x21..0x7f).contains(&byte)) {
        return Some("has a blank or a character that does not fit into an HTTP header".to_owned());
    }
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_key_is_created_once_and_only_its_owner_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let first = read_or_create(dir.path()).unwrap();
        assert!(first.new && weakness(&first.secret).is_none());
        assert_eq!(fs::metadata(&first.path).unwrap().permissions().mode() & 0o777, 0o600);
        let second = read_or_create(dir.path()).unwrap();
        assert!(!second.new);
        assert_eq!(second.secret, first.secret);
    }

    #[test]
    fn an_empty_key_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), "").unwrap();
        assert!(read_or_create(dir.path()).unwrap().new);
    }

    #[test]
    fn empty_lines_before_a_key_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), "\r\n \n secret \r\nother").unwrap();
        assert_eq!(read_or_create(dir.path()).unwrap().secret, "secret");
    }

    #[test]
    fn short_and_sample_keys_are_weak() {
        assert!(weakness("secret").is_some());
        assert!(weakness("change this api key").is_some());
        assert!(weakness("sixteen characters long").is_some());
        assert!(weakness("0123456789abcdef").is_none());
    }
}
