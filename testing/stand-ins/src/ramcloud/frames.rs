//! RAMCloud's transport `tcp`: each message follows the number of its request and its length.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(super) const MESSAGE_BYTES_MAX: usize = (8 << 20) + 200;

/// Responds to the requests of all connections. `None` closes the connection.
pub(super) async fn serve<F: Future<Output = Option<Bytes>> + Send + 'static>(
    listener: TcpListener,
    respond: impl Fn(Bytes) -> F + Clone + Send + Sync + 'static,
) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(serve_connection(stream, respond.clone()));
    }
}

pub(super) async fn call(stream: &mut TcpStream, request: &[u8]) -> io::Result<Bytes> {
    send(stream, 1, request).await?;
    Ok(receive(stream).await?.1)
}

/// The bytes after their length.
pub(super) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

async fn serve_connection<F: Future<Output = Option<Bytes>>>(
    mut stream: TcpStream,
    respond: impl Fn(Bytes) -> F,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let (number, request) = receive(&mut stream).await?;
        let Some(response) = respond(request).await else { return Ok(()) };
        send(&mut stream, number, &response).await?;
    }
}

async fn send(stream: &mut TcpStream, number: u64, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&number.to_le_bytes()[..], &sized(message)].concat()).await
}

async fn receive(stream: &mut TcpStream) -> io::Result<(u64, Bytes)> {
    let (number, bytes) = (stream.read_u64_le().await?, stream.read_u32_le().await? as usize);
    if bytes > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(format!("a message of {bytes} bytes is too long")));
    }
    let mut message = vec![0; bytes];
    stream.read_exact(&mut message).await?;
    Ok((number, message.into()))
}
