//! The server's side of the handshake.

use std::io;

use aws_lc_rs::{digest, hmac};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;
use tokio::io::{AsyncBufRead, AsyncReadExt, AsyncWrite};

use super::wire::{read_message, write_message};

const V1_0: u32 = 0x34c2_bdc3;
const SALT: &str = "stand-in";

/// Fails unless the client proves that it knows the password.
pub(super) async fn authenticate(
    socket: &mut (impl AsyncBufRead + AsyncWrite + Unpin),
    password: &str,
) -> io::Result<()> {
    let invalid = || io::Error::from(io::ErrorKind::InvalidData);
    if socket.read_u32_le().await? != V1_0 {
        return Err(invalid());
    }
    write_message(socket, &json!({ "success": true })).await?;
    let first = read_message(socket).await?;
    let first = first["authentication"].as_str().and_then(|text| text.strip_prefix("n,,"));
    let first = first.ok_or_else(invalid)?;
    let (_, nonce) = first.split_once(",r=").ok_or_else(invalid)?;
    let challenge = format!("r={nonce}server,s={},i=1", BASE64_STANDARD.encode(SALT));
    write_message(socket, &json!({ "success": true, "authentication": challenge })).await?;

    // PBKDF2 with one iteration.
    let salted = sign(password.as_bytes(), &format!("{SALT}\0\0\0\x01"));
    let transcript = format!("{first},{challenge},c=biws,r={nonce}server");
    let mut proof = sign(&salted, "Client Key");
    let signature = sign(digest::digest(&digest::SHA256, &proof).as_ref(), &transcript);
    proof.iter_mut().zip(signature).for_each(|(byte, mask)| *byte ^= mask);
    let expected = format!("c=biws,r={nonce}server,p={}", BASE64_STANDARD.encode(proof));
    if read_message(socket).await?["authentication"] != expected {
        let rejection = json!({ "success": false, "error": "Wrong password", "error_code": 12 });
        write_message(socket, &rejection).await?;
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let signature = BASE64_STANDARD.encode(sign(&sign(&salted, "Server Key"), &transcript));
    let success = json!({ "success": true, "authentication": format!("v={signature}") });
    write_message(socket, &success).await
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}
