//! Compares the stand-in with a real cluster. The driver runs the conformance suite through a proxy, which sends each
//! request to both, one at a time.

use std::error::Error;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::{Buf, Bytes};
use prost::Message;
use tenure_store::conformance::{Fixture, PROMISES};
use tenure_store::{Expected, Key, Page, Prefix, Store, StoreUrl, find_driver};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::frames::{self, sized};
use super::tables::{
    CREATE_TABLE, DROP_TABLE, ENUMERATE, GET_TABLE_CONFIG, MULTI_OP, OK, TableConfig, Tables, take,
    take_sized,
};
use crate::Comparison;

const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(30);
const SHOWN_BYTES_MAX: usize = 80;
/// More of the largest values than fit into one response.
const LARGE_VALUES: usize = 30;

/// Compares the responses in a new table, and drops it. The first host of the URL must be the coordinator.
pub async fn compare(url: &StoreUrl) -> Result<Comparison, String> {
    compare_in_new_table(url).await.map_err(|error| format!("{url}: {error}"))
}

async fn compare_in_new_table(url: &StoreUrl) -> Result<Comparison, Box<dyn Error>> {
    let proxy = Arc::new(Mutex::new(ComparingProxy::connect(url).await?));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let table = format!("tenure-comparison-{}", UNIX_EPOCH.elapsed()?.as_nanos());
    let url = format!("ramcloud://{}/{table}?discover=off&timeout=60", listener.local_addr()?);
    let (mut serving, served) = (JoinSet::new(), proxy.clone());
    serving.spawn(frames::serve(listener, move |request| {
        let proxy = served.clone();
        async move { proxy.lock().await.forward(request).await }
    }));
    let store = run_driver(&url.parse()?).await;
    let drop_table = [DROP_TABLE, &sized(format!("{table}\0").as_bytes())].concat();
    let dropped = proxy.lock().await.forward(drop_table.into()).await;
    if !dropped.is_some_and(|response| response.starts_with(&OK.to_le_bytes())) {
        let why = store.err().map_or(String::new(), |error| format!(" after this error: {error}"));
        return Err(format!("the first host did not drop the table {table}{why}").into());
    }
    let (store, key) = (store?, Key::new("dropped")?);
    // The first read goes to the master, the second to the coordinator.
    if store.get(&key).await.is_ok() || store.get(&key).await.is_ok() {
        return Err(format!("the dropped table {table} can still be read").into());
    }
    Ok(std::mem::take(&mut proxy.lock().await.comparison))
}

async fn run_driver(url: &StoreUrl) -> Result<Arc<dyn Store>, Box<dyn Error>> {
    let (store, other) = (tenure_store::open(url).await?, tenure_store::open(url).await?);
    for promise in PROMISES {
        let fixture = Fixture::new(store.clone(), other.clone(), promise.name);
        (promise.run)(&fixture).await.map_err(|why| format!("{}: {why}", promise.name))?;
    }
    let value = Bytes::from(vec![7; store.capabilities().value_bytes_max]);
    for number in 0..LARGE_VALUES {
        let key = Key::new(&format!("large/{number}"))?;
        store.write_if(&key, Some(value.clone()), Expected::Absent).await?;
    }
    let page = Page { after: None, limit: LARGE_VALUES };
    match store.list(&Prefix::new("large/")?, page).await?.rows.len() {
        LARGE_VALUES => Ok(store),
        rows => Err(format!("{rows} of {LARGE_VALUES} large values are listed").into()),
    }
}

struct ComparingProxy {
    coordinator: TcpStream,
    master: Option<TcpStream>,
    tables: Tables,
    comparison: Comparison,
}

impl ComparingProxy {
    async fn connect(url: &StoreUrl) -> Result<Self, Box<dyn Error>> {
        let port = find_driver("ramcloud").and_then(|info| info.port).expect("it is built in");
        let address = url.addresses(port).into_iter().next().ok_or("the host is missing")?;
        let coordinator = timeout(RESPONSE_WAIT_MAX, TcpStream::connect(address)).await??;
        let (tables, comparison) = (Tables::new(String::new()), Comparison::default());
        Ok(ComparingProxy { coordinator, master: None, tables, comparison })
    }

    /// Returns the response of the real cluster.
    async fn forward(&mut self, request: Bytes) -> Option<Bytes> {
        let real = timeout(RESPONSE_WAIT_MAX, self.call(&request)).await.ok().and_then(Result::ok);
        if let Some(real) = &real {
            self.adopt_choices(&request, real);
        }
        let [expected, found] =
            [real.clone(), self.tables.execute(request.clone())].map(|response| {
                response.map(|bytes| normalize(&request, bytes.clone()).unwrap_or(bytes))
            });
        self.comparison.responses += 1;
        if expected != found {
            let [request, expected, found] = [Some(request), expected, found].map(describe);
            let difference = format!("request: {request}; RAMCloud: {expected}; stand-in: {found}");
            self.comparison.differences.push(difference);
        }
        real
    }

    async fn call(&mut self, request: &[u8]) -> io::Result<Bytes> {
        if !request.starts_with(MULTI_OP) && !request.starts_with(ENUMERATE) {
            return frames::call(&mut self.coordinator, request).await;
        }
        let mut master = match self.master.take() {
            Some(master) => master,
            None => {
                let address =
                    tcp_address(&self.tables.locator).ok_or(io::ErrorKind::InvalidData)?;
                TcpStream::connect(address).await?
            }
        };
        let response = frames::call(&mut master, request).await?;
        self.master = Some(master);
        Ok(response)
    }

    /// Copies what a cluster is free to choose: the id of the table, its master, and a higher version of a new object.
    fn adopt_choices(&mut self, request: &Bytes, response: &[u8]) -> Option<()> {
        let (tables, mut body) = (&mut self.tables, response.strip_prefix(&OK.to_le_bytes())?);
        match request.get(..4)? {
            CREATE_TABLE => tables.next_table = body.try_get_u64_le().ok()?,
            GET_TABLE_CONFIG => {
                tables.locator = TableConfig::decode(body.get(4..)?).ok()?.tablets.pop()?.locator;
            }
            MULTI_OP if tables.is_write_of_new_object(request) => {
                let version = body.get(8..)?.try_get_u64_le().ok()?;
                tables.next_version = tables.next_version.max(version);
            }
            _ => {}
        }
        Some(())
    }
}

/// Removes what the driver does not interpret. Returns `None` if all bytes must be equal.
fn normalize(request: &[u8], mut response: Bytes) -> Option<Bytes> {
    response.try_get_u32_le().ok().filter(|status| *status == OK)?;
    match request.get(..4)? {
        GET_TABLE_CONFIG => {
            Some(TableConfig::decode(take_sized(&mut response)?).ok()?.encode_to_vec().into())
        }
        ENUMERATE => {
            let mut parts = vec![take(&mut response, 8)?];
            let rows_bytes = response.try_get_u32_le().ok()?;
            let _iterator_bytes = take(&mut response, 4)?;
            let mut rows = take(&mut response, rows_bytes as usize)?;
            while !rows.is_empty() {
                let mut row = take_sized(&mut rows)?;
                let _checksum_and_time = take(&mut row, 8)?;
                parts.push(row);
            }
            parts[1..].sort_unstable();
            Some(parts.concat().into())
        }
        _ => None,
    }
}

fn tcp_address(locator: &str) -> Option<String> {
    let options = locator.split(';').find_map(|transport| transport.trim().strip_prefix("tcp:"))?;
    let option = |name| options.split(',').find_map(|option| option.trim().strip_prefix(name));
    Some(format!("{}:{}", option("host=")?, option("port=")?))
}

fn describe(message: Option<Bytes>) -> String {
    let Some(bytes) = message else { return "no response".into() };
    format!("{} bytes, {:?}", bytes.len(), bytes.slice(..bytes.len().min(SHOWN_BYTES_MAX)))
}
