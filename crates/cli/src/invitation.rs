//! All that a client needs to connect: `tenure keys add --invite` prints it, and `tenure login` reads it.
//!
//! It is JSON in Base64 between two marks. No shell or chat gives these characters a meaning, so the reader can drop all others.

use std::fs::File;
use std::io::{BufRead, Read};
use std::mem::take;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use tenure_store::redaction::shown_path;

use crate::connection::Connection;
use crate::failure::Failure;
use crate::text_input;

/// Enough for all certificate authorities of a system.
const BYTES_MAX: u64 = 8 << 20;
const BEGINNING: &str = "tenure-invitation-";
const END: &str = "-end";
/// Terminals and mail programs cut or refuse lines of about a thousand bytes.
const LINE_BYTES_MAX: usize = 900;
pub(crate) const DAMAGED: &str =
    "the invitation is damaged (copy it again, or send it as a file: tenure login - < FILE)";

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

    pub(crate) fn lines(&self) -> Vec<String> {
        let text =
            format!("{BEGINNING}{}{END}", BASE64.encode(serde_json::json!(self).to_string()));
        text.as_bytes()
            .chunks(LINE_BYTES_MAX)
            .map(|it| String::from_utf8_lossy(it).into())
            .collect()
    }

    /// The form for `--json`. Readers drop all whitespace.
    pub(crate) fn json(&self) -> String {
        serde_json::json!(self).to_string().replace(' ', "\\u0020")
    }

    /// Finds either form in any text. Reads only to its end, so that it can be pasted into a terminal.
    pub(crate) fn read(input: impl BufRead) -> Result<Self, Failure> {
        let (mut encoded, mut json) = (String::new(), Vec::new());
        for byte in input.take(BYTES_MAX).bytes() {
            let byte = byte
                .map_err(|error| Failure::usage(format!("cannot read standard input: {error}")))?;
            json.extend((!byte.is_ascii_whitespace()).then_some(byte));
            match byte {
                b'{' => json = vec![byte],
                b'}' if let Ok(invitation) = serde_json::from_slice(&take(&mut json)) => {
                    return Ok(invitation);
                }
                _ if byte.is_ascii_alphanumeric() || b"+/-".contains(&byte) => {
                    encoded.push(byte.into())
                }
                _ => {}
            }
            if encoded.ends_with(END)
                && let Some((_, rest)) = take(&mut encoded).rsplit_once(BEGINNING)
            {
                let decoded = BASE64.decode(rest.trim_end_matches(END)).unwrap_or_default();
                // The parser's message could quote a key.
                return serde_json::from_slice(&decoded).map_err(|_| Failure::usage(DAMAGED));
            }
        }
        Err(Failure::usage(
            "standard input has no complete invitation (to create one: tenure keys add NAME --role lock --invite; \
             for an existing key: tenure keys rotate NAME --invite)",
        ))
    }
}

fn read_certificates(path: &Path) -> Result<String, Failure> {
    let shown = shown_path(path);
    let shown = shown.display();
    let text = File::open(path).and_then(text_input::read).map_err(|error| {
        Failure::usage(format!("cannot read {shown}: {error} (check --ca or TENURE_CA)"))
    })?;
    if text.contains("PRIVATE KEY") {
        return Err(Failure::usage(format!(
            "{shown} contains a private key: give --ca a file with only the certificate"
        )));
    }
    Ok(text)
}
