//! Creates the keyspace and its tables, checks whether the database is suitable, and determines what it guarantees
//! with its settings.

use std::collections::HashMap;
use std::time::Duration;

use scylla::client::session::Session;
use scylla::deserialize::row::DeserializeRow;
use scylla::errors::ExecutionError;
use scylla::policies::load_balancing::{NodeIdentifier, SingleTargetLoadBalancingPolicy};
use scylla::response::query_result::QueryResult;
use scylla::statement::{Consistency, Statement};

use super::error::of_preparation;
use super::replication::{NodesByDatacenter, Replicas, replication_options};
use super::statements::Values;
use crate::drivers::options::accepts_lost_writes;
use crate::{BadUrl, OpenError, StoreUrl, Survives};

/// The version of the tables below.
const VERSION: i32 = 1;
/// The keyspace if the URL names none.
const KEYSPACE: &str = "tenure";
/// The database's limit for names of keyspaces.
const KEYSPACE_BYTES_MAX: usize = 48;
/// Time limit for a schema change to reach all nodes.
const SCHEMA_MAX: Duration = Duration::from_secs(60);
/// The first version whose serial reads are linearizable without a special setting.
const CASSANDRA_MIN: (u32, u32) = (4, 0);

/// In `tenure_rows`, kind 0 is the head of a bucket, 1 a row, and 2 a change. All are in one table because a
/// conditional batch cannot span tables.
const TABLES: [&str; 3] = [
    "tenure_meta (one tinyint PRIMARY KEY, version int, id text)",
    "tenure_rows (bucket smallint, kind tinyint, id bigint, key text, next bigint, low bigint, \
     value blob, rev bigint, prev bigint, PRIMARY KEY (bucket, kind, id, key))",
    "tenure_news (feed tinyint, bucket smallint, next bigint, PRIMARY KEY (feed, bucket))",
];

/// The result of opening.
pub(super) struct Prepared {
    /// Identifies these tables; tables that are dropped and created again get another id.
    pub(super) id: String,
    pub(super) survives: Survives,
    pub(super) warnings: Vec<String>,
}

/// The keyspace in the URL.
pub(super) fn keyspace(url: &StoreUrl) -> Result<&str, BadUrl> {
    let name = if url.path.is_empty() { KEYSPACE } else { &url.path };
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if plain && name.len() <= KEYSPACE_BYTES_MAX {
        return Ok(name);
    }
    let why = format!(
        "must have at most {KEYSPACE_BYTES_MAX} characters of A-Z, a-z, 0-9 and _, not `{name}`"
    );
    Err(BadUrl::Part { part: "the keyspace", why })
}

/// Creates only what is missing. Tables of another version are not changed.
pub(super) async fn prepare(
    url: &StoreUrl,
    session: &Session,
    keyspace: &str,
) -> Result<Prepared, OpenError> {
    let setup = SchemaSetup { url, session, keyspace };
    let is_scylla = setup.has_table("system", "scylla_local").await?;
    let release = setup.release(is_scylla).await?;
    if !is_scylla && !is_new_enough(&release) {
        let (major, minor) = CASSANDRA_MIN;
        let why = format!("Cassandra {release} is too old: upgrade to {major}.{minor} or newer");
        return Err(setup.unfit(why));
    }
    let sync = if is_scylla { None } else { setup.sync_warning().await? };
    if let (Some(why), false) = (&sync, accepts_lost_writes(url)?) {
        return Err(setup.unfit(format!("{why}, or add lost_writes=accept to the URL")));
    }
    // Without enough live replicas, no statement on the keyspace can succeed.
    setup.replicas().await?;
    let id = setup.find_or_create().await.map_err(about_tablets)?;
    let survives = setup.replicas().await?.map_or(Survives::Restart, Replicas::survives);

    let warnings = sync.into_iter().chain(known_fault(is_scylla, &release)).collect();
    Ok(Prepared { id, survives, warnings })
}

struct SchemaSetup<'a> {
    url: &'a StoreUrl,
    session: &'a Session,
    keyspace: &'a str,
}

impl SchemaSetup<'_> {
    /// The server's version. ScyllaDB reports a Cassandra version in the usual column, and old versions of ScyllaDB
    /// do not report their own at all.
    async fn release(&self, is_scylla: bool) -> Result<String, OpenError> {
        let text = if !is_scylla {
            "SELECT release_version FROM system.local"
        } else if self.has_table("system", "versions").await? {
            "SELECT version FROM system.versions"
        } else {
            return Ok(String::new());
        };
        let release = self.ask::<(String,)>(text, &()).await?.into_iter().next();
        release.map(|(release,)| release).ok_or_else(|| {
            self.unfit("it reports no version: check that it is Cassandra or ScyllaDB".into())
        })
    }

    /// The id of the tables; `None` until their creation is complete.
    async fn found_id(&self) -> Result<Option<String>, OpenError> {
        let text =
            format!("SELECT version, id FROM \"{}\".tenure_meta WHERE one = 0", self.keyspace);
        let mut statement = Statement::new(text);
        statement.set_consistency(Consistency::Serial);
        match self.ask::<(i32, String)>(statement, &()).await?.into_iter().next() {
            None => Ok(None),
            Some((VERSION, id)) => Ok(Some(id)),
            Some((other, _)) => Err(self.unfit(format!(
                "the tables in keyspace {} have version {other}, but this program needs \
                 {VERSION}: use the version of Tenure that created them, or another \
                 keyspace",
                self.keyspace
            ))),
        }
    }

    /// Returns the id of the tables. The row with the version is written last, and only once: when it exists, all
    /// tables exist.
    async fn find_or_create(&self) -> Result<String, OpenError> {
        let [meta, rows, news] = TABLES;
        // A node lists a new table before it accepts statements on it, so only the next table proves that the first is
        // ready. A second `CREATE` waits for that of another process.
        let is_ready = self.has_table(self.keyspace, "tenure_meta").await?
            && self.has_table(self.keyspace, "tenure_rows").await?;
        if !is_ready {
            if self.ask::<(String,)>(FIND_KEYSPACE, &(self.keyspace,)).await?.is_empty() {
                self.create_keyspace().await?;
            }
            self.create_tables(&[meta]).await?;
        }
        if let Some(id) = self.found_id().await? {
            return Ok(id);
        }
        self.create_tables(&[rows, news]).await?;
        let text = format!(
            "INSERT INTO \"{}\".tenure_meta (one, version, id) VALUES (0, {VERSION}, ?) IF NOT EXISTS",
            self.keyspace
        );
        let written = self.execute(text, &(random_id(),)).await;
        written.map_err(|error| of_preparation(self.url, &error))?;
        self.found_id().await?.ok_or_else(|| OpenError::Unavailable {
            url: self.url.to_string(),
            why: "Tenure's new tables are not visible yet; try again".into(),
        })
    }

    /// ScyllaDB uses tablets for new keyspaces, and some versions do not support conditional writes with tablets. If
    /// an operator enforces tablets, ScyllaDB refuses to create a keyspace without them.
    async fn create_keyspace(&self) -> Result<(), OpenError> {
        let create = format!(
            "CREATE KEYSPACE IF NOT EXISTS \"{}\" WITH replication = {}",
            self.keyspace,
            replication_options(&self.nodes())
        );
        if self.has_table("system", "tablets").await? {
            let without = self.change(format!("{create} AND tablets = {{'enabled': false}}")).await;
            if !matches!(without, Err(OpenError::Unfit { .. })) {
                return without;
            }
        }
        self.change(create).await
    }

    fn nodes(&self) -> NodesByDatacenter {
        let mut nodes = NodesByDatacenter::new();
        for node in self.session.get_cluster_state().get_nodes_info() {
            // The name that the database uses for replicas without a datacenter.
            let anywhere = || "replication_factor".to_owned();
            *nodes.entry(node.datacenter.clone().unwrap_or_else(anywhere)).or_default() += 1;
        }
        nodes
    }

    /// All processes that open a new store send their schema changes to the same node, so that no two nodes create
    /// the same table with different ids.
    async fn change(&self, text: String) -> Result<(), OpenError> {
        let cluster = self.session.get_cluster_state();
        let connected = cluster.get_nodes_info().iter().filter(|node| node.is_connected());
        let first = connected.min_by_key(|node| node.host_id);
        let mut statement = Statement::new(text);
        statement.set_request_timeout(Some(SCHEMA_MAX));
        if let Some(node) = first {
            let node = NodeIdentifier::HostId(node.host_id);
            let policy = SingleTargetLoadBalancingPolicy::new(node, None);
            statement.set_load_balancing_policy(Some(policy));
        }
        let changed = self.execute(statement, &()).await;
        changed.map(drop).map_err(|error| of_preparation(self.url, &error))
    }

    /// Returns when all nodes have the tables.
    async fn create_tables(&self, tables: &[&str]) -> Result<(), OpenError> {
        let keyspace = self.keyspace;
        for table in tables {
            self.change(format!("CREATE TABLE IF NOT EXISTS \"{keyspace}\".{table}")).await?;
        }
        let agreed = self.session.await_schema_agreement().await;
        agreed.map(drop).map_err(|error| of_preparation(self.url, &error.into()))
    }

    /// The replicas of the keyspace, if it exists; an error if they can never form a majority.
    async fn replicas(&self) -> Result<Option<Replicas>, OpenError> {
        let found = self.ask::<(HashMap<String, String>,)>(FIND_COPIES, &(self.keyspace,)).await?;
        let Some((replication_options,)) = found.first() else { return Ok(None) };
        let nodes = self.nodes();
        let replicas = Replicas::of(replication_options, &nodes);
        match replicas.refusal(self.keyspace, &nodes) {
            Some(why) => Err(self.unfit(why)),
            None => Ok(Some(replicas)),
        }
    }

    /// Reads the setting of one node, because all nodes should have the same. ScyllaDB syncs every conditional write,
    /// whatever the setting.
    async fn sync_warning(&self) -> Result<Option<String>, OpenError> {
        let text = "SELECT value FROM system_views.settings WHERE name = 'commitlog_sync'";
        let read = match self.ask::<(String,)>(text, &()).await {
            Err(error @ OpenError::Unavailable { .. }) => return Err(error),
            read => read,
        };
        Ok(match read.as_deref() { Ok([(sync,)]) if !sync.contains("periodic") => None,
            Ok([_]) => Some(
                "a node that loses power can lose the acknowledged writes of the last seconds, \
                because `commitlog_sync` is `periodic`: set it to `batch` or `group`"
                    .into(),
            ),
            _ => Some(
                "`commitlog_sync` cannot be read, so a node that loses power may lose acknowledged \
                writes: allow the user to read system_views.settings".into(), ), })
    }

    async fn has_table(&self, keyspace: &str, table: &str) -> Result<bool, OpenError> {
        Ok(!self.ask::<(String,)>(FIND_TABLE, &(keyspace, table)).await?.is_empty())
    }

    async fn execute(
        &self,
        statement: impl Into<Statement>,
        values: Values<'_>,
    ) -> Result<QueryResult, ExecutionError> {
        self.session.query_unpaged(statement.into(), values).await
    }

    async fn ask<R: for<'a> DeserializeRow<'a, 'a>>(
        &self,
        statement: impl Into<Statement>,
        values: Values<'_>,
    ) -> Result<Vec<R>, OpenError> {
        let answer = self.execute(statement, values).await;
        let answer = answer.map_err(|error| of_preparation(self.url, &error))?;
        let unreadable = |error: &dyn std::fmt::Display| OpenError::Unavailable {
            url: self.url.to_string(),
            why: format!("unexpected answer from Cassandra: {error}"),
        };
        let rows = answer.into_rows_result().map_err(|error| unreadable(&error))?;
        let rows = rows.rows::<R>().map_err(|error| unreadable(&error))?;
        rows.collect::<Result<_, _>>().map_err(|error| unreadable(&error))
    }

    fn unfit(&self, why: String) -> OpenError {
        OpenError::Unfit { url: self.url.to_string(), why }
    }
}

const FIND_TABLE: &str =
    "SELECT table_name FROM system_schema.tables WHERE keyspace_name = ? AND table_name = ?";
const FIND_KEYSPACE: &str =
    "SELECT keyspace_name FROM system_schema.keyspaces WHERE keyspace_name = ?";
const FIND_COPIES: &str = "SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = ?";

fn random_id() -> String {
    let mut random = [0; 4];
    getrandom::fill(&mut random).expect("the system provides random numbers");
    format!("{:08x}", u32::from_le_bytes(random))
}

/// Accepts versions such as `4.1.3` and `5.0-rc1`.
fn is_new_enough(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= CASSANDRA_MIN,
        _ => false,
    }
}

/// Known faults of a version that affect conditional writes. `docs/design/store.md` names the sources.
fn known_fault(is_scylla: bool, release: &str) -> Option<String> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let major_minor = (numbers.next(), numbers.next());
    if !is_scylla {
        return None;
    }
    let is_fixed =
        matches!(major_minor, (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= (4, 3));
    (!is_fixed).then(|| {
        "ScyllaDB before 4.3 can apply two conflicting conditional writes: upgrade it".into()
    })
}

/// Explains the error of ScyllaDB versions that do not support conditional writes with tablets and report this only
/// at the first such write.
fn about_tablets(error: OpenError) -> OpenError {
    match error {
        OpenError::Unfit { url, why } if why.contains("not yet supported with tablets") => {
            let advice = "drop this keyspace so that it is created again, or create one with \
                `tablets = {'enabled': false}`";
            OpenError::Unfit { url, why: format!("{why}: {advice}") }
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_name_is_validated() {
        let url = |text: &str| text.parse::<StoreUrl>().unwrap();
        assert_eq!(keyspace(&url("cassandra://h")).unwrap(), "tenure");
        assert_eq!(keyspace(&url("cassandra://h/Locks_2")).unwrap(), "Locks_2");
        for wrong in ["a-b", "a\"; DROP", "ü", &"x".repeat(49)] {
            let url = url(&format!("cassandra://h/{wrong}"));
            assert!(keyspace(&url).unwrap_err().to_string().contains(wrong));
        }
    }

    #[test]
    fn releases_before_4_0_are_too_old() {
        assert!(["4.0", "4.0.11", "4.1-beta1", "5.0.8", "10.0"].into_iter().all(is_new_enough));
        assert!(!["3.11.19", "3.0.8", "", "x"].into_iter().any(is_new_enough));
    }

    #[test]
    fn old_versions_of_scylladb_cause_a_warning() {
        for (release, is_known) in
            [("4.2.1", true), ("4.3.0", false), ("2025.1.2-0.2025", false), ("", true)]
        {
            assert_eq!(known_fault(true, release).is_some(), is_known, "{release}");
        }
        assert_eq!(known_fault(false, "4.0.11"), None);
    }

    #[test]
    fn the_tablets_error_suggests_a_fix() {
        let why = "Database returned an error: The query is syntactically correct but invalid, Error message: Cannot use \
                   LightWeight Transactions for table tenure.tenure_meta: LWT is not yet supported with tablets";
        let error = OpenError::Unfit { url: "cassandra://h".into(), why: why.into() };
        let OpenError::Unfit { why, .. } = about_tablets(error) else { panic!("it stays unfit") };
        assert!(why.contains("'enabled': false"), "{why}");
    }
}
