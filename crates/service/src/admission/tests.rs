//! The limits that only a log has, or that take many requests to reach. The server tests the others on both backends.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tenure_api::{IncidentsQuery, StartJobRequest, today};
use tenure_core::resource::Name;
use tenure_core::{
    Action, Cancel, Change, Command, Condition, KeyName, LockChange, LockName, Owner, Put,
    RequestId, Revision, Role, RowKey, RowName, RowValue, TableName, limits,
};
use tenure_log::{Log, Options};

use super::request_ids::RESERVED_IDS;
use crate::key_prefixes::tests::prefixes_of;
use crate::shares::{Demand, SharedLimit};
use crate::{Error, Host, Identity, IncidentRecorder, KeyPrefixes, Service};

macro_rules! request {
    ($($fields:tt)*) => {
        serde_json::from_str(&json!({$($fields)*}).to_string()).unwrap()
    };
}

const HALF_MIB: usize = 1 << 19;

struct Teams(Arc<KeyPrefixes>);

impl Host for Teams {
    fn has_several_keys(&self) -> bool {
        true
    }

    fn key_prefixes(&self) -> Arc<KeyPrefixes> {
        self.0.clone()
    }
}

async fn with_one_key() -> Service {
    Service::in_process(Arc::new(Log::open(Options::memory()).await.unwrap()))
}

async fn with_teams() -> Service {
    let prefixes = prefixes_of(&[("a", &["a", "both/a"]), ("b", &["b", "both/b"])]);
    Service::new(with_one_key().await.backend, Arc::new(Teams(Arc::new(prefixes))))
}

fn key(name: &str) -> Identity {
    Identity {
        name: KeyName::new(name).unwrap(),
        roles: vec![Role::Write],
        prefixes: tenure_core::Prefixes::default(),
        ttl_max: None,
        quota: None,
        sha256: None,
        operators_elsewhere: false,
    }
}

fn table(name: &str) -> TableName {
    TableName::new(name).unwrap()
}

fn value(bytes: usize) -> Put {
    Put::Value { value: RowValue::new("1".repeat(bytes)).unwrap(), topic: None, session: None }
}

async fn write(
    service: &Service,
    row: String,
    condition: Condition,
    put: &Put,
) -> Result<(), Error> {
    let name = RowName::new(table("both"), RowKey::new(row).unwrap()).unwrap();
    let id = RequestId::new(format!("request-{condition:?}")).ok();
    service.write_row(&key("a"), name, condition, put.clone(), id).await.map(drop)
}

/// Writes rows until one is refused. Returns their number.
async fn fill(service: &Service, prefix: &str, bytes: usize) -> (usize, Error) {
    let (put, mut count) = (value(bytes), 0);
    loop {
        match write(service, format!("{prefix}{count}"), Condition::Absent, &put).await {
            Ok(()) => count += 1,
            Err(error) => return (count, error),
        }
    }
}

#[track_caller]
fn assert_is_share(error: &Error, limit: &str, max: usize) {
    assert_eq!(
        (error.status, error.limit.as_deref(), error.max),
        (429, Some(limit), Some(max as u64))
    );
    assert!(error.detail.as_ref().unwrap().contains("its share"), "{error:?}");
}

#[tokio::test]
async fn bytes_of_rows_are_shared_also_within_a_table() {
    let (service, put) = (with_teams().await, value(HALF_MIB));
    let (count, error) = fill(&service, "a", HALF_MIB).await;
    assert_eq!(count, 448);
    assert_is_share(&error, "row_bytes", limits::ROWS_BYTES_MAX);
    let writes = (0..64).map(|it| write(&service, format!("b{it}"), Condition::Absent, &put));
    assert!((1..=56).contains(&join_all(writes).await.iter().flatten().count()));
    // A retry, a value of the same length and a deletion add nothing.
    write(&service, "a0".into(), Condition::Absent, &put).await.unwrap();
    write(&service, "a1".into(), Condition::Present, &put).await.unwrap();
    write(&service, "a2".into(), Condition::Present, &Put::Nothing).await.unwrap();
    service.drop_table(&key("a"), table("both")).await.unwrap();
    write(&service, "a0".into(), Condition::Absent, &put).await.unwrap();
}

#[tokio::test]
async fn tables_are_shared() {
    let (service, a) = (with_teams().await, key("a"));
    let commands = (1..8_750).map(|it| Command::MakeTable { table: table(&format!("a{it}")) });
    submit_all(&service, commands).await;
    for is_new in [true, false] {
        assert_eq!(service.create_table(&a, table("a")).await, Ok(is_new));
    }
    let error = service.create_table(&a, table("a0")).await.unwrap_err();
    assert_is_share(&error, "tables", limits::TABLES_MAX);
    assert_eq!(service.take_ids(&a, table("a0"), request!()).await, Err(error));
    assert_eq!(service.create_table(&key("b"), table("b")).await, Ok(true));
}

#[tokio::test]
async fn work_on_a_resource_ends_although_the_tables_are_full() {
    let (service, a) = (with_one_key().await, key("a"));
    let name = |id| Name::new(table("vm"), RowKey::new(id).unwrap()).unwrap();
    let opened = service.open_session(&a, request!("ttl": 3600)).await.unwrap();
    let session = &json!(opened)["session"];
    let begin = || request!("session": session, "op": "create", "request_id": "request-1");
    let token = service.begin_work(&a, &name("1"), begin()).await.unwrap().token;
    for bytes in [HALF_MIB, 1 << 13, 1 << 6, 1] {
        fill(&service, &format!("{bytes}-"), bytes).await;
    }
    assert_eq!(service.begin_work(&a, &name("2"), begin()).await.unwrap_err().status, 429);
    assert_eq!(service.begin_work(&a, &name("1"), begin()).await.unwrap().token, token);
    let commit = request!("session": session, "token": token, "value": "x".repeat(200_000));
    service.commit_work(&a, &name("1"), commit).await.unwrap();
    let deletion = request!("session": session, "op": "delete");
    service.begin_work(&a, &name("1"), deletion).await.unwrap();
}

#[tokio::test]
async fn one_key_gets_all_bytes_and_incidents_wait_in_memory() {
    let (service, a) = (with_one_key().await, key("a"));
    assert_eq!(fill(&service, "a", HALF_MIB).await.0, 512);
    let recorder = IncidentRecorder::new(Duration::from_secs(3600), Duration::ZERO);
    let mut change = LockChange::new(Revision(1), LockName::new("a").unwrap(), Action::Broken);
    (change.at, change.owner) = (Some(today()), Owner::new("ann").ok());
    recorder.observe(&[Change::Lock(change)]);
    let count =
        async || service.incidents(&a, IncidentsQuery::default()).await.unwrap().incidents.len();
    let listed = async {
        while count().await == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = recorder.run(&service) => {}
        ended = tokio::time::timeout(Duration::from_secs(60), listed) => ended.unwrap(),
    }
    service.drop_table(&a, table("both")).await.unwrap();
    recorder.store_unstored(&service).await;
    assert!(service.unstored_incidents.lock().is_empty());
    assert_eq!(count().await, 1);
}

#[tokio::test]
async fn new_requests_leave_request_ids_for_releases() {
    let (service, a) = (with_one_key().await, key("a"));
    let cancel = |number| {
        let (caller, names) = (a.caller(), vec![LockName::new("x").unwrap()]);
        let request = RequestId::new(format!("request-{number}")).unwrap();
        Command::Cancel(Box::new(Cancel {
            caller,
            names,
            session: None,
            request,
            attributes: Default::default(),
        }))
    };
    submit_all(&service, (RESERVED_IDS..limits::REQUEST_IDS_PER_KEY_MAX).map(cancel)).await;
    let named = |name| request!("name": name, "ttl": 3600, "request_id": "request-a");
    let first = service.acquire(&a, named("first")).await.unwrap();
    let error = service.acquire(&a, named("second")).await.unwrap_err();
    assert_eq!((error.limit.as_deref(), error.max), (Some("request_ids"), Some(500_000)));
    assert_eq!(service.acquire(&a, named("first")).await.unwrap().token, first.token);
    let both =
        service.acquire(&a, request!("locks": [{"name": "1"}, {"name": "2"}])).await.unwrap();
    let part = request!("lease": json!(both)["lease"], "names": ["1"], "request_id": "request-b");
    service.release(&a, part).await.unwrap();
}

#[tokio::test]
async fn jobs_are_shared() {
    let (service, a) = (with_teams().await, key("a"));
    let opened = service.open_session(&a, request!("ttl": 3600)).await.unwrap();
    let session = &json!(opened)["session"];
    let request: StartJobRequest =
        request!("session": session, "request_id": "request-1", "every": "1d");
    let start = |name| service.start_job(&a, LockName::new(name).unwrap(), request.clone());
    // Open requests count like stored jobs, of which so many would take long to make.
    let all_but_one =
        Demand { amount: 174_999, ..Demand::one(SharedLimit::Jobs, limits::JOBS_MAX, 0) };
    let _reserved = service.shares.reserve(Some(&a.name), all_but_one).unwrap();
    start("a1").await.unwrap();
    assert_is_share(&start("a2").await.unwrap_err(), "jobs", limits::JOBS_MAX);
    start("a1").await.unwrap();
    start("b1").await.unwrap();
}

async fn submit_all(service: &Service, commands: impl Iterator<Item = Command>) {
    for batch in Vec::from_iter(commands).chunks(500) {
        service.backend.submit_all(batch.to_vec()).await.unwrap();
    }
}
