//! The scripts that a node knows. They are stored in memory only: a client that gets `NOSCRIPT` sends its script again.

mod interpreter;
pub(crate) mod release;
#[cfg(test)]
mod tests;
mod values;

use std::sync::Arc;

use hashlink::LruCache;
use parking_lot::Mutex;
use sha1::{Digest, Sha1};

use crate::error::Error;

const SCRIPT_BYTES_MAX: usize = 16 * 1024;
const SCRIPTS_MAX: usize = 1_024;

/// SHA-1 of a script, in lower-case hexadecimal.
pub(crate) type ScriptHash = [u8; 40];

/// A script without syntax errors.
#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) hash: ScriptHash,
    /// Whether it only deletes its key, if that has the value of its argument.
    pub(crate) is_release: bool,
    source: Box<[u8]>,
}

pub(crate) struct Scripts(Mutex<LruCache<ScriptHash, Arc<Script>>>);

impl Default for Scripts {
    fn default() -> Self {
        Scripts(Mutex::new(LruCache::new(SCRIPTS_MAX)))
    }
}

impl Scripts {
    /// Stores a script, unless it is known.
    pub(crate) fn load(&self, source: &[u8]) -> Result<Arc<Script>, Error> {
        if source.len() > SCRIPT_BYTES_MAX {
            return Err(Error::script(format_args!(
                "its source must not have more than {} KiB",
                SCRIPT_BYTES_MAX / 1024
            )));
        }
        if source.starts_with(b"#!") {
            return Err(Error::script("a first line with #! is not supported; remove it"));
        }
        let hash = hash_of(source);
        if let Some(known) = self.find(&hash) {
            // Colliding hashes can be computed.
            return match *known.source == *source {
                true => Ok(known),
                false => Err(Error::script(
                    "another script has the same SHA-1; change its text, for example with a \
                     comment",
                )),
            };
        }
        let script = Arc::new(Script {
            hash,
            is_release: release::is_release(source),
            source: source.into(),
        });
        script.check_syntax()?;
        self.0.lock().insert(hash, script.clone());
        Ok(script)
    }

    /// The script with this hash, in upper or lower case.
    pub(crate) fn find(&self, hash: &[u8]) -> Option<Arc<Script>> {
        let mut hash = ScriptHash::try_from(hash).ok()?;
        hash.make_ascii_lowercase();
        self.0.lock().get(&hash).cloned()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

/// The largest result of a script with this many keys.
pub(crate) fn result_bytes_max(keys: usize) -> usize {
    16 * 1024 + 32 * keys
}

fn hash_of(source: &[u8]) -> ScriptHash {
    let mut hash = [0; 40];
    hex::encode_to_slice(Sha1::digest(source), &mut hash).expect("SHA-1 has 20 bytes");
    hash
}
