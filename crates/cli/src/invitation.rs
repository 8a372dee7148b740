//! All that a client needs to connect, as one line of JSON: `tenure keys add --invite` prints it, and `tenure login` reads it.

use std::io::BufRead;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::connection::Connection;
use crate::failure::Failure;

/// Enough for all certificate authorities of a system.
const BYTES_MAX: u64 = 4 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) url: String,
    pub(crate) api_key: String,
    /// Certificates in PEM; `None`: those of the system.
    pub(crate) ca: Option<String>,
}

impl Invitation {
    /// To the servers of a connection. The caller adds the key.
    pub(crate) fn to(connection: &Connection) -> Result<Self, Failure> {
        connection.require_server()?;
        let ca = connection.settings().ca.as_deref().map(read_certificates).transpose()?;
        Ok(Invitation { url: connection.url().to_owned(), api_key: String::new(), ca })
    }

    /// It has no whitespace, so that the reader can drop all that a mail, a chat or an editor has added.
    pub(crate) fn line(&self) -> String {
        serde_json::json!(self).to_string().replace(' ', "\\u0020")
    }

    /// Reads only to its end, so that it can be pasted into a terminal.
    pub(crate) fn read(input: impl BufRead) -> Result<Self, Failure> {
        let mut text = String::new();
        for line in input.take(BYTES_MAX).lines() {
            let line = line
                .map_err(|error| Failure::usage(format!("cannot read standard input: {error}")))?;
            text.extend(line.trim_start_matches('\u{feff}').split_whitespace());
            if line.contains('}') || text.starts_with(|first| first != '{') {
                break;
            }
        }
        // The parser's message could quote a key.
        serde_json::from_str(&text).map_err(|_| {
            Failure::usage("standard input has no complete invitation (to create one: tenure keys add NAME --role lock --invite; \
                 for an existing key: tenure keys rotate NAME --invite)")
        })
    }
}

fn read_certificates(path: &Path) -> Result<String, Failure> {
    let shown = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
    if text.contains("PRIVATE KEY") {
        return Err(Failure::usage(format!(
            "{shown} contains a private key: give --ca a file with only the certificate"
        )));
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
