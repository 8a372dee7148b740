//! Commands to the Redis port whose reply is one line.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::Outcome;
use crate::client::{RESPONSE_TIME_MAX, require};

pub(crate) struct RedisClient(BufReader<TcpStream>);

impl RedisClient {
    pub(crate) async fn connect(address: SocketAddr, key: &str) -> Outcome<Self> {
        let mut client = RedisClient(BufReader::new(TcpStream::connect(address).await?));
        client.send(&["AUTH", key]).await?;
        Ok(client)
    }

    /// Returns the reply, such as `+OK`. After an error the connection must not be used.
    pub(crate) async fn send(&mut self, words: &[&str]) -> Outcome<String> {
        let encoded: String = words.iter().map(|it| format!("${}\r\n{it}\r\n", it.len())).collect();
        self.0.write_all(format!("*{}\r\n{encoded}", words.len()).as_bytes()).await?;
        let mut line = String::new();
        tokio::time::timeout(RESPONSE_TIME_MAX, self.0.read_line(&mut line)).await??;
        require(!line.is_empty(), "the connection is closed")?;
        require(!line.starts_with('-'), line.trim_end())?;
        Ok(line.trim_end().to_owned())
    }

    /// Waits until the server closes the connection.
    pub(crate) async fn closed(mut self) {
        drop(self.0.fill_buf().await);
    }
}
