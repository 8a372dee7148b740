//! Opens a bucket: checks the stream, or creates it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::context::{CreateStreamErrorKind, GetStreamErrorKind};
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, Info, LastRawMessageErrorKind, PersistenceMode, RetentionPolicy,
    StorageType, Stream,
};
use async_nats::jetstream::{self, ErrorCode};
use bytes::Bytes;
use parking_lot::Mutex;

use super::super::options;
use super::connection::{NatsConnection, PutError, discovers, is_jetstream_disabled, unavailable};
use super::server_versions::{self, ServerVersion};
use super::subjects::Subjects;
use super::{Nats, NatsBucket};
use crate::{BadUrl, OpenError, StoreError, StoreUrl, Survives, VALUE_BYTES_MAX};

/// The default port.
pub(super) const PORT: u16 = 4222;
/// The bucket if the URL names none.
const BUCKET: &str = "tenure";
/// Messages kept for each key: the maximum of a bucket.
const HISTORY_PER_KEY: i64 = 64;
/// The beginning of the message with the version; the time of creation follows.
const VERSION: &str = "tenure 1 ";
/// Part of the largest message that is reserved for headers.
const HEADERS_BYTES: usize = 4_096;
/// How often, and after which delay, a stream that is still being created is read again.
const CREATION_READS_MAX: usize = 100;
const CREATION_READ_DELAY: Duration = Duration::from_millis(20);

/// Opens the bucket of `nats://host:4222/bucket`.
pub(crate) async fn open(url: &StoreUrl) -> Result<Nats, OpenError> {
    let timeout = options::timeout(url)?;
    let subjects = Subjects { bucket: bucket(url)? };
    let replicas = replicas(url)?;
    let is_synced = is_synced(url)?;
    let accepts_lost_writes = options::accepts_lost_writes(url)?;
    let connection = NatsConnection::open(url, timeout).await?;
    let at = |refused: BucketError| refused.at(url);
    if is_synced && !connection.client.is_server_compatible(2, 10, 0) {
        let version = connection.client.server_info().version;
        let why = format!(
            "nats-server {version} has no `sync_interval`: upgrade it to 2.10 or newer, or \
             replace sync=always in the URL with lost_writes=accept"
        );
        return Err(at(BucketError::Unfit(why)));
    }
    if !is_synced && !accepts_lost_writes {
        let why = "NATS syncs every two minutes by default, and can then lose acknowledged writes without a sign, so that \
                   two clients hold one lock: give the servers `sync_interval: always` and add sync=always to the URL, or \
                   add lost_writes=accept";
        return Err(at(BucketError::Unfit(why.into())));
    }
    let (info, members) =
        find_or_create_stream(&connection, &subjects, url, replicas).await.map_err(at)?;
    check_config(&info.config).map_err(at)?;
    let stream = connection.streams.get_stream_no_info(subjects.stream()).await;
    let stream = stream.map_err(|error| at(BucketError::Unfit(error.to_string())))?;
    let read_again = || async {
        let info = find_stream(&connection, &subjects).await?;
        Ok(info.map(|info| info.created.unix_timestamp_nanos()))
    };
    let reported = info.created.unix_timestamp_nanos();
    let created = creation_time(reported, read_again).await.map_err(at)?;
    check_meta(&connection, &stream, &subjects, created).await.map_err(at)?;
    let room = connection.client.max_payload().saturating_sub(HEADERS_BYTES);
    let loses = server_versions::version_warning(&members);
    let mut warnings = warnings(is_synced, &info.config);
    let survives = match loses {
        Some(_) => Survives::Nothing,
        None => survives(is_synced, &info.config),
    };
    warnings.extend(loses);
    let bucket = NatsBucket {
        connection,
        subjects,
        stream,
        created,
        has_replicas: info.config.num_replicas > 1,
        survives,
        value_bytes_max: room.min(VALUE_BYTES_MAX),
        warnings,
        deleted: Mutex::new(HashMap::new()),
    };
    Ok(Nats(Arc::new(bucket)))
}

/// Why a stream cannot be used.
enum BucketError {
    Error(StoreError),
    Unfit(String),
}

impl BucketError {
    fn at(self, url: &StoreUrl) -> OpenError {
        let url = url.to_string();
        match self {
            BucketError::Unfit(why) | BucketError::Error(StoreError::Refused(why)) => {
                OpenError::Unfit { url, why }
            }
            BucketError::Error(error) => OpenError::Unavailable { url, why: error.to_string() },
        }
    }
}

impl From<StoreError> for BucketError {
    fn from(error: StoreError) -> Self {
        BucketError::Error(error)
    }
}

fn bucket(url: &StoreUrl) -> Result<String, BadUrl> {
    let bucket = if url.path.is_empty() { BUCKET } else { &url.path };
    let fits = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if bucket.chars().all(fits) {
        return Ok(bucket.into());
    }
    let why = format!("must consist of letters, digits, `-` and `_`, not `{bucket}`");
    Err(BadUrl::Part { part: "the path", why })
}

fn replicas(url: &StoreUrl) -> Result<Option<usize>, BadUrl> {
    match url.option("replicas") {
        None => Ok(None),
        Some("1") => Ok(Some(1)),
        Some("3") => Ok(Some(3)),
        Some("5") => Ok(Some(5)),
        Some(other) => {
            let why = format!("must be 1, 3 or 5, not `{other}`");
            Err(BadUrl::Part { part: "the option `replicas`", why })
        }
    }
}

/// Whether the URL says that the servers sync each message to disk. Clients cannot read this setting.
fn is_synced(url: &StoreUrl) -> Result<bool, BadUrl> {
    match url.option("sync") {
        None => Ok(false),
        Some("always") => Ok(true),
        Some(other) => {
            let why = format!("must be `always` or be left out, not `{other}`");
            Err(BadUrl::Part { part: "the option `sync`", why })
        }
    }
}

/// The stream, which is created if it does not exist, and the servers that may store its replicas, if it is
/// replicated. It is not created on unsuitable servers.
async fn find_or_create_stream(
    connection: &NatsConnection,
    subjects: &Subjects,
    url: &StoreUrl,
    replicas: Option<usize>,
) -> Result<(Info, Vec<ServerVersion>), BucketError> {
    let found = find_stream(connection, subjects).await?;
    let is_cluster = connection.client.server_info().cluster.is_some();
    let replicas = match &found {
        Some(info) => info.config.num_replicas,
        None => replicas.unwrap_or(if is_cluster { 3 } else { 1 }),
    };
    let members = if replicas > 1 { members(connection, url).await } else { Vec::new() };
    if let Some(why) = server_versions::unsupported(&members) {
        return Err(BucketError::Unfit(why));
    }
    let info = match found {
        Some(info) => info,
        None => create_stream(connection, subjects, replicas).await?,
    };
    Ok((info, members))
}

/// The visible servers of the cluster: the connected one, those in the URL, and those that these name.
async fn members(connection: &NatsConnection, url: &StoreUrl) -> Vec<ServerVersion> {
    let mut addresses: BTreeSet<String> = url.addresses(PORT).into_iter().collect();
    if discovers(url) == Ok(true) {
        addresses.extend(connection.client.server_info().connect_urls);
    }
    let mut members = server_versions::members(addresses).await;
    let version = connection.version();
    if !members.iter().any(|member| member.version == version) {
        // Behind a proxy, the server's address is not known.
        members.push(ServerVersion { address: "the connected server".into(), version });
    }
    members
}

fn jetstream_missing() -> BucketError {
    BucketError::Unfit(
        "JetStream is not enabled: configure `jetstream` in the server's settings".into(),
    )
}

/// The stream, if it exists.
async fn find_stream(
    connection: &NatsConnection,
    subjects: &Subjects,
) -> Result<Option<Info>, BucketError> {
    let asking = async { Ok(connection.streams.get_stream(subjects.stream()).await) };
    match connection.run_read(&subjects.api("STREAM.INFO"), asking).await? {
        Ok(stream) => Ok(Some(stream.cached_info().clone())),
        Err(error) if is_jetstream_disabled(&error) => Err(jetstream_missing()),
        Err(error) => match error.kind() {
            GetStreamErrorKind::JetStream(said)
                if said.error_code() == ErrorCode::STREAM_NOT_FOUND =>
            {
                Ok(None)
            }
            GetStreamErrorKind::JetStream(said) if is_jetstream_missing(&said) => {
                Err(jetstream_missing())
            }
            _ => Err(unavailable(error).into()),
        },
    }
}

/// Creates the stream.
async fn create_stream(
    connection: &NatsConnection,
    subjects: &Subjects,
    replicas: usize,
) -> Result<Info, BucketError> {
    let making = async { Ok(connection.streams.create_stream(config(subjects, replicas)).await) };
    let error = match connection.run_read(&subjects.api("STREAM.CREATE"), making).await? {
        Ok(stream) => return Ok(stream.cached_info().clone()),
        Err(error) => error,
    };
    let CreateStreamErrorKind::JetStream(said) = error.kind() else {
        return Err(unavailable(error).into());
    };
    match said.error_code() {
        _ if is_jetstream_missing(&said) => Err(jetstream_missing()),
        // Another process has created it concurrently with other settings; the existing stream is checked instead.
        ErrorCode::STREAM_NAME_EXIST => {
            let found = find_stream(connection, subjects).await?;
            found.ok_or_else(|| {
                unavailable(
                    "another process deleted Tenure's stream while it was being created; try again",
                )
                .into()
            })
        }
        ErrorCode::CLUSTER_NO_PEERS => Err(BucketError::Unfit(too_few(replicas, &said))),
        _ if said.code() < 500 => Err(BucketError::Unfit(said.to_string())),
        _ => Err(unavailable(error).into()),
    }
}

/// When the stream was created, in nanoseconds since 1970. While another process creates it, the server reports the year 1.
async fn creation_time<F: Future<Output = Result<Option<i128>, BucketError>>>(
    mut reported: i128,
    read_again: impl Fn() -> F,
) -> Result<i128, BucketError> {
    for _ in 0..CREATION_READS_MAX {
        if reported >= 0 {
            return Ok(reported);
        }
        tokio::time::sleep(CREATION_READ_DELAY).await;
        reported = read_again().await?.unwrap_or(reported);
    }
    Err(unavailable("Tenure's stream is still being created; try again").into())
}

fn too_few(replicas: usize, said: &jetstream::Error) -> String {
    format!(
        "the cluster does not have {replicas} servers with room for a copy of the bucket: start \
        more, or use `replicas=1` in the URL ({said})"
    )
}

fn is_jetstream_missing(said: &jetstream::Error) -> bool {
    [ErrorCode::JETSTREAM_NOT_ENABLED, ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT]
        .contains(&said.error_code())
}

/// The settings of a bucket of the NATS key-value store, except that only the leader of the stream answers reads.
fn config(subjects: &Subjects, replicas: usize) -> Config {
    Config {
        name: subjects.stream(),
        subjects: vec![subjects.all()],
        max_messages_per_subject: HISTORY_PER_KEY,
        max_messages: -1,
        max_bytes: -1,
        max_consumers: -1,
        discard: DiscardPolicy::New,
        retention: RetentionPolicy::Limits,
        storage: StorageType::File,
        num_replicas: replicas,
        allow_rollup: true,
        deny_delete: true,
        allow_direct: false,
        ..Config::default()
    }
}

/// Refuses settings that would lose data.
fn check_config(config: &Config) -> Result<(), BucketError> {
    let refuse = |why: &str| Err(BucketError::Unfit(format!("its stream {} {why}", config.name)));
    if !config.max_age.is_zero() {
        return refuse("deletes old messages: set max_age to 0");
    }
    if config.max_bytes > 0 || config.max_messages > 0 {
        return refuse(
            "has a limit that deletes or refuses messages: set max_bytes and max_msgs to -1",
        );
    }
    if config.retention != RetentionPolicy::Limits || config.no_ack {
        return refuse(
            "is not a key-value bucket, which must have the retention `limits` and no \
             `no_ack`: name another bucket in the URL",
        );
    }
    if config.mirror.is_some() || config.sources.as_ref().is_some_and(|from| !from.is_empty()) {
        return refuse("is a copy of another stream: name the original bucket in the URL");
    }
    if config.storage != StorageType::File {
        return refuse("is stored in memory: use file storage");
    }
    if config.persist_mode == Some(PersistenceMode::Async) {
        return refuse("acknowledges before it stores: use the default `persist_mode`");
    }
    Ok(())
}

/// Checks the stored version of the stream; writes it if there is none.
async fn check_meta(
    connection: &NatsConnection,
    stream: &Stream<()>,
    subjects: &Subjects,
    created: i128,
) -> Result<(), BucketError> {
    let expected = format!("{VERSION}{created}");
    // Of several concurrent writers one succeeds, and all write the same.
    match meta(connection, stream, subjects).await? {
        Some(said) => return check_identity(&said, &expected),
        None => {
            match connection.put(&subjects.meta(), Some(&Bytes::from(expected.clone())), 0).await {
                Ok(_) | Err(PutError::Conflict) => {}
                Err(PutError::Error(error)) => return Err(error.into()),
            }
        }
    }
    let said = meta(connection, stream, subjects).await?;
    check_identity(&said.unwrap_or_default(), &expected)
}

async fn meta(
    connection: &NatsConnection,
    stream: &Stream<()>,
    subjects: &Subjects,
) -> Result<Option<String>, StoreError> {
    let subject = subjects.meta();
    let reading = async {
        match stream.get_last_raw_message_by_subject(&subject).await {
            Ok(message) => Ok(Some(String::from_utf8_lossy(&message.payload).into_owned())),
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(unavailable(error)),
        }
    };
    connection.run_read(&subjects.api("STREAM.MSG.GET"), reading).await
}

fn check_identity(said: &str, expected: &str) -> Result<(), BucketError> {
    if said == expected {
        return Ok(());
    }
    let why = if said.starts_with(VERSION) {
        "the stream was copied or restored, so fencing tokens could repeat: to use it, \
         purge its subject `$KV.BUCKET.=meta`, and start `tenure serve \
         --format-version 11`"
    } else {
        "another version of Tenure created the bucket: use that version, or another bucket"
    };
    Err(BucketError::Unfit(format!("{why} (it contains `{said}` instead of `{expected}`)")))
}

fn survives(is_synced: bool, config: &Config) -> Survives {
    match (is_synced, config.num_replicas) {
        (false, _) => Survives::Nothing,
        (true, 0..=2) => Survives::Restart,
        (true, _) => Survives::Failover,
    }
}

fn warnings(is_synced: bool, config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    if !is_synced {
        let why = "acknowledged writes reach the disk up to two minutes later, unless the servers \
            have `sync_interval: always` (then add `sync=always` to the URL)";
        warnings.push(why.into());
    }
    if config.num_replicas == 2 {
        warnings.push("a stream with two replicas stops when one fails: use three".into());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit() -> Config {
        config(&Subjects { bucket: "t".into() }, 1)
    }

    #[test]
    fn a_bucket_that_drops_messages_is_unsupported() {
        assert!(check_config(&fit()).is_ok());
        let age = std::time::Duration::from_secs(1);
        for unfit in [
            Config { max_age: age, ..fit() },
            Config { max_bytes: 1, ..fit() },
            Config { max_messages: 1, ..fit() },
            Config { storage: StorageType::Memory, ..fit() },
            Config { persist_mode: Some(PersistenceMode::Async), ..fit() },
            Config { retention: RetentionPolicy::WorkQueue, ..fit() },
        ] {
            assert!(check_config(&unfit).is_err(), "{unfit:?}");
        }
    }

    #[test]
    fn unsynced_servers_guarantee_nothing() {
        assert_eq!(survives(false, &Config { num_replicas: 3, ..fit() }), Survives::Nothing);
        assert!(!warnings(false, &fit()).is_empty());
        assert_eq!(survives(true, &fit()), Survives::Restart);
        assert_eq!(survives(true, &Config { num_replicas: 3, ..fit() }), Survives::Failover);
        assert!(warnings(true, &fit()).is_empty());
    }

    #[test]
    fn another_version_and_a_copied_stream_have_different_errors() {
        assert!(check_identity("tenure 1 5", "tenure 1 5").is_ok());
        for (said, word) in [("tenure 1 4", "copied"), ("tenure 2 5", "version"), ("", "version")] {
            let Err(BucketError::Unfit(why)) = check_identity(said, "tenure 1 5") else {
                panic!("{said}")
            };
            assert!(why.contains(word), "{why}");
        }
    }

    #[tokio::test]
    async fn a_stream_that_is_being_created_is_read_again() {
        const YEAR_1: i128 = -62_135_596_800_000_000_000;
        let later = Mutex::new(vec![7, YEAR_1]);
        let read_again = || std::future::ready(Ok(later.lock().pop()));
        assert_eq!(creation_time(5, read_again).await.ok(), Some(5));
        assert_eq!(creation_time(YEAR_1, read_again).await.ok(), Some(7));
    }
}
