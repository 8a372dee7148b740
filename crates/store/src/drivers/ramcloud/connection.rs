//! Connections to the coordinator and to a master, with one request at a time.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::error::RequestError;
use super::protocol::{self, Condition, Object, ObjectVersion, TableId};

/// RAMCloud's own limit.
const RESPONSE_BYTES_MAX: u32 = (8 << 20) + 200;

pub(super) struct Connection {
    address: String,
    stream: BufReader<TcpStream>,
    requests: u64,
    /// The end of the present operation. It also bounds the loops of the callers.
    pub(super) deadline: Instant,
    /// The last request was neither cancelled nor did it fail.
    pub(super) is_reusable: bool,
}

impl Connection {
    pub(super) async fn open(address: &str, deadline: Instant) -> Result<Self, RequestError> {
        let connecting = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(BufReader::new(stream))
        };
        let stream = run_until(deadline, address, connecting).await?;
        Ok(Connection { address: address.into(), stream, requests: 0, deadline, is_reusable: true })
    }

    pub(super) async fn call<T>(
        &mut self,
        request: &[u8],
        parse: fn(Bytes) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        if Instant::now() >= self.deadline {
            return Err(RequestError::NotReady(
                "the operation took longer than the URL option `timeout` allows".into(),
            ));
        }
        self.is_reusable = false;
        self.requests += 1;
        let exchanging = exchange(&mut self.stream, self.requests, request);
        let parsed = parse(run_until(self.deadline, &self.address, exchanging).await?)?;
        self.is_reusable = true;
        Ok(parsed)
    }
}

/// The objects of a table.
pub(super) struct Master {
    pub(super) connection: Connection,
    pub(super) table: TableId,
}

impl Master {
    pub(super) async fn read_one(&mut self, name: &str) -> Result<Option<Object>, RequestError> {
        Ok(self.read(vec![name.into()]).await?.pop().flatten())
    }

    /// The master reads the objects in this order, but not atomically.
    pub(super) async fn read(
        &mut self,
        names: Vec<String>,
    ) -> Result<Vec<Option<Object>>, RequestError> {
        let wanted: Vec<_> = names.into_iter().map(|name| (name, Condition::Always)).collect();
        self.read_if(&wanted).await
    }

    pub(super) async fn read_if(
        &mut self,
        wanted: &[(String, Condition)],
    ) -> Result<Vec<Option<Object>>, RequestError> {
        let mut objects = Vec::new();
        // The master omits the objects that do not fit into its response.
        while objects.len() < wanted.len() {
            let rest = &wanted[objects.len()..];
            let request = protocol::read(self.table, rest);
            let read = self.connection.call(&request, protocol::parse_read).await?;
            if !(1..=rest.len()).contains(&read.len()) {
                return Err(RequestError::invalid_response());
            }
            objects.extend(read);
        }
        Ok(objects)
    }

    /// Returns `None` if the condition does not hold.
    pub(super) async fn write(
        &mut self,
        name: &str,
        value: &[u8],
        condition: Condition,
    ) -> Result<Option<ObjectVersion>, RequestError> {
        let request = protocol::write(self.table, name, value, condition);
        self.connection.call(&request, protocol::parse_write).await
    }

    pub(super) async fn remove(
        &mut self,
        name: &str,
        condition: Condition,
    ) -> Result<(), RequestError> {
        let request = protocol::remove(self.table, name, condition);
        self.connection.call(&request, protocol::parse_write).await.map(drop)
    }

    /// The names of all objects, in no order.
    pub(super) async fn enumerate(&mut self) -> Result<Vec<Bytes>, RequestError> {
        let (mut all, mut iterator) = (Vec::new(), Bytes::new());
        loop {
            let request = protocol::enumerate(self.table, &iterator);
            let (names, next) = self.connection.call(&request, protocol::parse_enumeration).await?;
            if names.is_empty() {
                return Ok(all);
            }
            all.extend(names);
            iterator = next;
        }
    }
}

async fn exchange(
    stream: &mut BufReader<TcpStream>,
    number: u64,
    request: &[u8],
) -> io::Result<Bytes> {
    let frame = [&number.to_le_bytes()[..], &protocol::length(request.len()), request].concat();
    stream.write_all(&frame).await?;
    let (answered, response_bytes) = (stream.read_u64_le().await?, stream.read_u32_le().await?);
    if answered != number || response_bytes > RESPONSE_BYTES_MAX {
        return Err(io::Error::other(RequestError::invalid_response()));
    }
    let mut response = vec![0; response_bytes as usize];
    stream.read_exact(&mut response).await?;
    Ok(response.into())
}

async fn run_until<T>(
    deadline: Instant,
    address: &str,
    step: impl Future<Output = io::Result<T>>,
) -> Result<T, RequestError> {
    let why = match timeout_at(deadline, step).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the connection was closed by RAMCloud".into()
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no response within the time of the URL option `timeout`".into(),
    };
    Err(RequestError::Unanswered(format!("{address}: {why}")))
}
