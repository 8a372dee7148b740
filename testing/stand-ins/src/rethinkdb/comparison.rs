//! Compares the stand-in with a real server. The driver runs the conformance suite through a proxy, which sends each
//! query to both, one query at a time.
//!
//! Not compared: the login, the sizes of batches, names of servers, and fields and words of errors that the stand-in omits.

use std::collections::HashMap;
use std::io;
use std::pin::pin;

use futures::StreamExt;
use futures::stream::BoxStream;
use serde_json::{Value, json};
use tenure_store::StoreUrl;
use tenure_store::conformance::{Fixture, PROMISES};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::engine::{DB, Engine, Output, TABLE, is_ordered};
use super::wire::{self, CONTINUE, PARTIAL, SEQUENCE, START};
use crate::Comparison;

const PORT: u16 = 28015;
/// Terms that only the proxy sends.
const COUNT: u64 = 43;
const DB_DROP: u64 = 58;
/// The token of the proxy's own queries.
const OWN_TOKEN: u64 = 1 << 62;

/// Works in a new database at the first host of the URL, and drops it. Needs the user `admin`, and no TLS.
pub async fn compare(url: &StoreUrl) -> Result<Comparison, String> {
    run(url).await.map_err(|error| format!("{url}: {error}"))
}

async fn run(url: &StoreUrl) -> io::Result<Comparison> {
    if ["tls", "ca", "cert"].iter().any(|option| url.option(option).is_some()) {
        return Err(io::Error::other("the comparison does not support TLS"));
    }
    let server = TcpStream::connect(url.addresses(PORT).first().map_or("", String::as_str)).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let path = format!("tenure_comparison_{}_{port}", std::process::id());
    let proxied = StoreUrl { hosts: vec![("127.0.0.1".into(), Some(port))], path, ..url.clone() };
    let mut suite = pin!(run_suite(&proxied));
    let mut proxy = tokio::select! {
        Err(error) = &mut suite => return Err(error),
        proxy = Proxy::accept(listener, server) => proxy?,
    };
    let (suite, comparison) = tokio::join!(suite, proxy.relay());
    proxy.server.query(json!([DB_DROP, [proxied.path]])).await?;
    suite.and(comparison)
}

async fn run_suite(url: &StoreUrl) -> io::Result<()> {
    let store = tenure_store::open(url).await.map_err(io::Error::other)?;
    for promise in PROMISES {
        eprintln!("{}", promise.name.replace('_', " "));
        let fixture = Fixture::new(store.clone(), store.clone(), promise.name);
        (promise.run)(&fixture).await.map_err(|why| io::Error::other(why.to_string()))?;
    }
    Ok(())
}

/// One side of the proxy.
struct Peer {
    frames: BoxStream<'static, (u64, Value)>,
    writer: WriteHalf<BufReader<TcpStream>>,
}

impl Peer {
    fn new(socket: BufReader<TcpStream>) -> io::Result<Self> {
        socket.get_ref().set_nodelay(true)?;
        let (reader, writer) = tokio::io::split(socket);
        Ok(Peer { frames: wire::frames(reader), writer })
    }

    async fn query(&mut self, term: Value) -> io::Result<Value> {
        wire::write_frame(&mut self.writer, OWN_TOKEN, &json!([START, term, {}])).await?;
        while let Some((token, mut response)) = self.frames.next().await {
            if token == OWN_TOKEN {
                return Ok(response["r"][0].take());
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

struct Proxy {
    driver: Peer,
    server: Peer,
    engine: Engine,
}

impl Proxy {
    /// Relays the handshake.
    async fn accept(listener: TcpListener, server: TcpStream) -> io::Result<Self> {
        let (mut driver, mut server) =
            (BufReader::new(listener.accept().await?.0), BufReader::new(server));
        server.write_u32(driver.read_u32().await?).await?;
        wire::write_message(&mut driver, &wire::read_message(&mut server).await?).await?;
        for _ in 0..2 {
            wire::write_message(&mut server, &wire::read_message(&mut driver).await?).await?;
            let response = wire::read_message(&mut server).await?;
            if let Some(why) = response["error"].as_str() {
                return Err(io::Error::other(why));
            }
            wire::write_message(&mut driver, &response).await?;
        }
        let (driver, mut server) = (Peer::new(driver)?, Peer::new(server)?);
        let servers = json!([COUNT, [[TABLE, [[DB, ["rethinkdb"]], "server_config"]]]]);
        let servers = server.query(servers).await?;
        let servers = servers.as_u64().ok_or_else(|| io::Error::other(servers.to_string()))?;
        Ok(Proxy { driver, server, engine: Engine::new(servers) })
    }

    /// Runs until the driver closes its connection.
    async fn relay(&mut self) -> io::Result<Comparison> {
        let mut comparison = Comparison::default();
        let (mut expectations, mut running) = (HashMap::new(), None);
        loop {
            tokio::select! {
                request = self.driver.frames.next(), if running.is_none() => {
                    let Some((token, mut request)) = request else { return Ok(comparison) };
                    wire::write_frame(&mut self.server.writer, token, &request).await?;
                    if request[0] == START {
                        let output = self.engine.run(&request[1]);
                        let term = request[1].take();
                        expectations.insert(token, Expectation { term, output, items: Vec::new() });
                        running = Some(token);
                    } else if request[0] != CONTINUE {
                        expectations.remove(&token);
                    }
                }
                response = self.server.frames.next() => {
                    let (token, response) = response.ok_or(io::ErrorKind::UnexpectedEof)?;
                    running.take_if(|running| *running == token);
                    if let Some(expectation) = expectations.get_mut(&token) {
                        comparison.responses += 1;
                        comparison.differences.extend(expectation.difference(&response));
                    }
                    // If the driver has left, the next read shows it.
                    let _ = wire::write_frame(&mut self.driver.writer, token, &response).await;
                }
            }
        }
    }
}

/// The stand-in's result for a query.
struct Expectation {
    term: Value,
    output: Output,
    /// Items of the output that the real server has not sent yet.
    items: Vec<Value>,
}

impl Expectation {
    fn difference(&mut self, real: &Value) -> Option<String> {
        let expected = match &mut self.output {
            Output::Response(response) if is_part_of(response, real) => return None,
            Output::Response(response) => response.clone(),
            Output::Sequence(items) => {
                self.items.extend(items);
                self.take_batch(real).err()?
            }
            Output::Changefeed(items) => {
                self.items.extend(std::iter::from_fn(|| items.try_recv().ok()));
                self.take_batch(real).err()?
            }
        };
        let [term, real, expected] = [&self.term, real, &expected].map(Value::to_string);
        Some(format!("query     {term:.400}\nserver    {real:.400}\nstand-in  {expected:.400}"))
    }

    /// Removes the items of a real response. Returns the remaining ones if it does not match them.
    fn take_batch(&mut self, real: &Value) -> Result<(), Value> {
        let is_ordered = is_ordered(&self.term);
        for item in real["r"].as_array().into_iter().flatten() {
            let index = self.items.iter().position(|expected| expected == item);
            let index = index.filter(|index| *index == 0 || !is_ordered);
            self.items.remove(index.ok_or_else(|| json!(self.items))?);
        }
        let is_equal = real["t"] == PARTIAL || real["t"] == SEQUENCE && self.items.is_empty();
        if is_equal { Ok(()) } else { Err(json!(self.items)) }
    }
}

/// Whether the real response has everything that the stand-in's has.
fn is_part_of(expected: &Value, real: &Value) -> bool {
    match (expected, real) {
        (Value::Object(fields), Value::Object(_)) => {
            fields.iter().all(|(name, field)| match (name.as_str(), field[0].as_str()) {
                ("replicas", _) => {
                    field.as_array().map(Vec::len) == real[name].as_array().map(Vec::len)
                }
                ("r", Some(error)) => {
                    real[name][0].as_str().is_some_and(|text| text.contains(error))
                }
                _ => is_part_of(field, &real[name]),
            })
        }
        (Value::Array(items), Value::Array(real)) => {
            items.len() == real.len() && items.iter().zip(real).all(|(a, b)| is_part_of(a, b))
        }
        _ => expected == real,
    }
}
