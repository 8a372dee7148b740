//! The handshake `V1_0`: SCRAM-SHA-256 (RFC 7677) in JSON messages that end with a zero byte.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};

use super::connection::Socket;
use super::document::random_id;
use super::error::ReqlError;

const V1_0: u32 = 0x34c2_bdc3;
const MESSAGE_BYTES_MAX: u64 = 4096;
/// Bounds the processor time of a login. The server's default is 4,096.
const ITERATIONS_MAX: u32 = 10_000_000;
/// The error codes for a rejected user or password.
const LOGIN_ERRORS: RangeInclusive<u64> = 10..=20;

/// Proves that the client knows the password, and checks that the server knows it.
pub(super) async fn log_in(
    socket: &mut Socket,
    user: &str,
    password: &str,
) -> Result<(), ReqlError> {
    exchange(socket, &V1_0.to_le_bytes()).await?;
    let nonce = random_id()?;
    let first = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
    let request = json!({
        "protocol_version": 0,
        "authentication_method": "SCRAM-SHA-256",
        "authentication": format!("n,,{first}"),
    });
    let challenge = exchange(socket, format!("{request}\0").as_bytes()).await?;
    let proof = Proof::new(password, &nonce, &first, &challenge).ok_or_else(|| {
        ReqlError::Login(
            "the server sent an invalid challenge before the password was checked: check that \
             the host and port in the URL are those of RethinkDB"
                .into(),
        )
    })?;
    let request = json!({ "authentication": proof.request });
    if exchange(socket, format!("{request}\0").as_bytes()).await? != proof.expected_response {
        return Err(ReqlError::Login(
            "the server could not prove that it knows the password: check the host and port \
             in the URL"
                .into(),
        ));
    }
    Ok(())
}

/// Sends a message, and returns the SCRAM text of the response.
async fn exchange(socket: &mut Socket, request: &[u8]) -> Result<String, ReqlError> {
    let mut response = Vec::new();
    let transfer = async {
        socket.write_all(request).await?;
        socket.flush().await?;
        socket.take(MESSAGE_BYTES_MAX).read_until(0, &mut response).await
    };
    transfer.await.map_err(ReqlError::from_handshake)?;
    parse_response(&response)
}

fn parse_response(response: &[u8]) -> Result<String, ReqlError> {
    if response.starts_with(b"ERROR: Received an unsupported protocol version") {
        return Err(ReqlError::Refused(
            "RethinkDB 2.3 or newer is required: upgrade the database".into(),
        ));
    }
    let json = response.strip_suffix(b"\0").and_then(|json| serde_json::from_slice(json).ok());
    let response: Value = json.ok_or_else(|| {
        ReqlError::NotSent("no RethinkDB handshake: check the port and the option `tls`".into())
    })?;
    let text = |field: &str| response[field].as_str().unwrap_or_default().to_owned();
    match response["error_code"].as_u64() {
        _ if response["success"] == true => Ok(text("authentication")),
        Some(code) if LOGIN_ERRORS.contains(&code) => Err(ReqlError::Login(text("error"))),
        _ => Err(ReqlError::NotSent(text("error"))),
    }
}

/// The final messages of SCRAM.
struct Proof {
    request: String,
    expected_response: String,
}

impl Proof {
    /// `first` is the client's first message without its header. Returns `None` if the challenge is invalid.
    fn new(password: &str, nonce: &str, first: &str, challenge: &str) -> Option<Self> {
        let attribute = |name: &str| challenge.split(',').find_map(|part| part.strip_prefix(name));
        let both_nonces = attribute("r=").filter(|both| both.starts_with(nonce))?;
        let salt = BASE64_STANDARD.decode(attribute("s=")?).ok()?;
        let iterations = attribute("i=")?.parse().ok().filter(|count| *count <= ITERATIONS_MAX);
        let iterations = NonZeroU32::new(iterations?)?;
        let (mut salted, algorithm) = ([0; 32], pbkdf2::PBKDF2_HMAC_SHA256);
        pbkdf2::derive(algorithm, iterations, &salt, password.as_bytes(), &mut salted);

        let without_proof = format!("c=biws,r={both_nonces}");
        let transcript = format!("{first},{challenge},{without_proof}");
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(&digest::SHA256, &client_key).as_ref(), &transcript);
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        let server_signature = sign(&sign(&salted, "Server Key"), &transcript);
        Some(Proof {
            request: format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)),
            expected_response: format!("v={}", BASE64_STANDARD.encode(server_signature)),
        })
    }
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(challenge: &str) -> bool {
        Proof::new("", "ab", "n=admin,r=ab", challenge).is_some()
    }

    #[test]
    fn invalid_challenges_are_rejected() {
        assert!(is_accepted("r=abcd,s=AAAA,i=1"));
        for challenge in
            ["r=cd,s=AAAA,i=1", "r=abcd,s=!,i=1", "r=abcd,s=,i=0", "r=abcd,s=,i=4000000000", ""]
        {
            assert!(!is_accepted(challenge), "{challenge}");
        }
    }

    #[test]
    fn no_changed_byte_causes_a_panic_and_no_truncated_response_is_accepted() {
        let valid = b"{\"success\":true,\"authentication\":\"r=abcd,s=AAAA,i=1\"}\0";
        assert!(is_accepted(&parse_response(valid).unwrap()));
        for index in 0..valid.len() {
            assert!(parse_response(&valid[..index]).is_err());
            for byte in 0..=u8::MAX {
                let mut changed = *valid;
                changed[index] = byte;
                if let Ok(challenge) = parse_response(&changed) {
                    assert!(!is_accepted(&challenge) || challenge.starts_with("r=ab"));
                }
            }
        }
    }
}
