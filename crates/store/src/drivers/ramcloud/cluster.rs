//! Finds the master of the table, and keeps connections to it.

use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

use super::connection::{Connection, Master};
use super::error::RequestError;
use super::layout::{FORMAT_NAME, TableIdentity};
use super::protocol::{self, Condition, TableId};
use super::{INFO, PORT};
use crate::drivers::options;
use crate::{BadUrl, OpenError, StoreUrl};

pub(super) const CONNECTIONS_MAX: usize = 16;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(100);
const TABLE_NAME_BYTES_MAX: usize = 128;

pub(super) struct Cluster {
    location: TableLocation,
    pub(super) identity: TableIdentity,
    timeout: Duration,
    idle: Mutex<Vec<Master>>,
    permits: Semaphore,
}

impl Cluster {
    pub(super) async fn open(url: &StoreUrl) -> Result<Self, OpenError> {
        let (location, timeout) = (TableLocation::parse(url)?, options::timeout(url)?);
        let deadline = Instant::now() + timeout;
        let identity = loop {
            match location.prepare_table(deadline).await {
                // The last attempt needs enough time to report the cause.
                Err(RequestError::NotReady(_)) if Instant::now() + timeout / 2 < deadline => {
                    sleep(OPEN_RETRY_DELAY).await;
                }
                prepared => break prepared.map_err(|error| error.into_open_error(url))?,
            }
        };
        let permits = Semaphore::new(CONNECTIONS_MAX);
        Ok(Cluster { location, identity, timeout, idle: Mutex::default(), permits })
    }

    /// The deadline of an operation that begins now.
    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    pub(super) async fn session(
        &self,
        deadline: Instant,
    ) -> Result<TableSession<'_>, RequestError> {
        let Ok(Ok(permit)) = timeout_at(deadline, self.permits.acquire()).await else {
            return Err(RequestError::NotReady(format!(
                "all {CONNECTIONS_MAX} connections are busy with other requests to RAMCloud; \
                 try again"
            )));
        };
        let idle = self.idle.lock().pop();
        let mut master = match idle {
            Some(master) => master,
            None => self.connect(deadline).await?,
        };
        master.connection.deadline = deadline;
        Ok(TableSession { cluster: self, master: Some(master), _permit: permit })
    }

    async fn connect(&self, deadline: Instant) -> Result<Master, RequestError> {
        let lookup = protocol::get_table_id(&self.location.table);
        let mut master = self.location.find_master(&lookup, deadline).await?;
        // After an outage, a new table can have the same name and id.
        if read_identity(&mut master).await? != Some(self.identity) {
            return Err(RequestError::table_lost());
        }
        Ok(master)
    }
}

/// The connection for all requests of one operation, so that they reach the same table.
pub(super) struct TableSession<'a> {
    cluster: &'a Cluster,
    master: Option<Master>,
    _permit: SemaphorePermit<'a>,
}

impl TableSession<'_> {
    pub(super) fn master(&mut self) -> &mut Master {
        self.master.as_mut().expect("only `drop` takes it")
    }

    pub(super) fn identity(&self) -> TableIdentity {
        self.cluster.identity
    }
}

impl Drop for TableSession<'_> {
    fn drop(&mut self) {
        let mut idle = self.cluster.idle.lock();
        match self.master.take() {
            Some(master) if master.connection.is_reusable => idle.push(master),
            // The others lead to the same server, and each would fail one more operation.
            _ => idle.clear(),
        }
    }
}

struct TableLocation {
    addresses: Vec<String>,
    table: String,
    /// Connect to the address that the coordinator reports. Otherwise the master is one of `addresses`.
    is_discovering: bool,
}

impl TableLocation {
    fn parse(url: &StoreUrl) -> Result<Self, BadUrl> {
        let bad = |part, why| Err(BadUrl::Part { part, why });
        if url.hosts.is_empty() {
            return bad("the host", format!("is missing: write `{}`", INFO.examples[0]));
        }
        if url.user.is_some() {
            return bad(
                "the user",
                "cannot be used: RAMCloud has no login, so remove the user and password".into(),
            );
        }
        let table = match url.path.trim_end_matches('/') {
            "" => "tenure",
            table => table,
        };
        // The coordinator uses the name for a node in ZooKeeper.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if table.len() > TABLE_NAME_BYTES_MAX || !table.bytes().all(is_allowed) {
            let why =
                format!("must have at most {TABLE_NAME_BYTES_MAX} letters, digits, `-` and `_`");
            return bad("the table name", why);
        }
        let is_discovering = match url.option("discover") {
            None | Some("on") => true,
            Some("off") => false,
            Some(other) => {
                return bad(
                    "the option `discover`",
                    format!("must be `on` or `off`, not `{other}`"),
                );
            }
        };
        Ok(TableLocation { addresses: url.addresses(PORT), table: table.into(), is_discovering })
    }

    async fn prepare_table(&self, deadline: Instant) -> Result<TableIdentity, RequestError> {
        let mut master = self.find_master(&protocol::create_table(&self.table), deadline).await?;
        if read_identity(&mut master).await?.is_none() && master.enumerate().await?.is_empty() {
            let identity = TableIdentity::new(SystemTime::now());
            master.write(FORMAT_NAME, &identity.encode(), Condition::Absent).await?;
        }
        read_identity(&mut master).await?.ok_or_else(RequestError::foreign_table)
    }

    /// `lookup` is a request that returns the id of the table.
    async fn find_master(&self, lookup: &[u8], deadline: Instant) -> Result<Master, RequestError> {
        let attempts = self.addresses.iter().map(|host| look_up_table(host, lookup, deadline));
        let (mut coordinator, table) = first_success(attempts.collect()).await?;
        let request = protocol::get_table_config(table);
        let address = coordinator.call(&request, protocol::parse_table_config).await?;
        if self.is_discovering {
            return Ok(Master { connection: Connection::open(&address, deadline).await?, table });
        }
        let attempts = self.addresses.iter().map(|host| probe_master(host, table, deadline));
        first_success(attempts.collect()).await.map_err(|_| {
            RequestError::NotReady(format!(
                "no host of the URL responds as the master ({address}): with `discover=off`, \
                list the coordinator and all servers"
            ))
        })
    }
}

async fn look_up_table(
    address: &str,
    lookup: &[u8],
    deadline: Instant,
) -> Result<(Connection, TableId), RequestError> {
    let mut connection = Connection::open(address, deadline).await?;
    let table = connection.call(lookup, protocol::parse_table_id).await?;
    Ok((connection, table))
}

async fn probe_master(
    address: &str,
    table: TableId,
    deadline: Instant,
) -> Result<Master, RequestError> {
    let mut master = Master { connection: Connection::open(address, deadline).await?, table };
    master.read_one(FORMAT_NAME).await?;
    Ok(master)
}

/// The attempts run at once, because a standby coordinator accepts connections but does not respond.
async fn first_success<T>(
    mut attempts: FuturesUnordered<impl Future<Output = Result<T, RequestError>>>,
) -> Result<T, RequestError> {
    let mut greatest = RequestError::WrongService;
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(found) => return Ok(found),
            Err(error) => greatest = greatest.max(error),
        }
    }
    Err(greatest)
}

async fn read_identity(master: &mut Master) -> Result<Option<TableIdentity>, RequestError> {
    let object = master.read_one(FORMAT_NAME).await?;
    object.map(|object| TableIdentity::decode(&object.value)).transpose()
}
