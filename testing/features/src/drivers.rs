//! Drivers whose client library needs the default provider of rustls. It asks for it before its first message of TLS, so
//! a listener can stand in for the database.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The first byte of a handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// The length of the message with which a client of PostgreSQL asks for TLS.
const TLS_REQUEST_BYTES: usize = 8;

pub(crate) async fn connect_to_postgres() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://user@{}/db?sslmode=verify-full", listener.local_addr().unwrap());
    let database = async {
        let (mut client, _) = listener.accept().await.unwrap();
        client.read_exact(&mut [0; TLS_REQUEST_BYTES]).await.unwrap();
        client.write_all(b"S").await.unwrap();
        expect_handshake(&mut client).await;
    };
    tokio::select! {
        () = database => {}
        ended = tenure_rowlock::Database::connect(&url) => panic!("{:?}", ended.err()),
    }
}

pub(crate) async fn connect_to_redis() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("rediss://{}", listener.local_addr().unwrap());
    let database = async {
        let (mut client, _) = listener.accept().await.unwrap();
        expect_handshake(&mut client).await;
    };
    tokio::select! {
        () = database => {}
        ended = tenure_guard::redis::load(&url) => panic!("{ended:?}"),
    }
}

async fn expect_handshake(client: &mut TcpStream) {
    assert_eq!(client.read_u8().await.unwrap(), TLS_HANDSHAKE);
}
