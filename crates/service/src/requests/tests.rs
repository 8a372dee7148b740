//! Defaults and checks of requests, which are the same with and without a server.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{
    AcquireRequest, BreakRequest, Code, EndSessionRequest, LocksQuery, Mode, OpenSessionRequest,
    ReleaseRequest, ResourcesQuery, Seconds, StatusName, Wanted,
};
use tenure_core::{
    Ended, FirstHolder, KeyName, Lease, LockName, Occupancy, Reason, Role, TableName,
};
use tenure_log::{Log, Options};

use crate::{Error, Freshness, Identity, NamedGrant, NamedValue, NewTtl, Service};

async fn service() -> Service {
    let log = Log::open(Options::memory()).await.expect("memory needs no disk");
    Service::in_process(Arc::new(log))
}

pub(super) fn operator() -> Identity {
    Identity {
        name: KeyName::new("ops").expect("it is a key's name"),
        roles: vec![Role::Operator],
        prefixes: tenure_core::Prefixes::default(),
        ttl_max: None,
        quota: None,
        sha256: None,
        operators_elsewhere: false,
    }
}

pub(super) fn acquire(name: &str) -> AcquireRequest {
    let name = LockName::new(name).expect("it is a lock's name");
    with(AcquireRequest::default(), |it| it.name = Some(name))
}

pub(super) fn release(lease: Option<Lease>) -> ReleaseRequest {
    with(ReleaseRequest::default(), |it| it.lease = lease)
}

fn with<T>(mut request: T, change: impl FnOnce(&mut T)) -> T {
    change(&mut request);
    request
}

fn wrong_field<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    let error = result.expect_err("the request is wrong");
    assert_eq!(error.code, Code::BadRequest);
    error.field.clone().expect("a wrong request names its field")
}

#[tokio::test]
async fn a_session_lives_15_seconds_by_default_and_a_grant_30() {
    let (service, ops) = (service().await, operator());
    let opened = service.open_session(&ops, OpenSessionRequest::default()).await.unwrap();
    assert_eq!(opened.ttl, Seconds::from_secs(15));
    assert_eq!(service.acquire(&ops, acquire("a")).await.unwrap().ttl, Seconds::from_secs(30));
}

#[tokio::test]
async fn fields_of_one_lock_are_rejected_beside_a_list_of_locks() {
    let (service, ops) = (service().await, operator());
    let name = LockName::new("a").unwrap();
    let list = with(AcquireRequest::default(), |it| it.locks = Some(vec![Wanted::new(name)]));
    for (request, field) in [
        (with(list.clone(), |it| it.mode = Some(Mode::Shared)), "mode"),
        (with(list.clone(), |it| it.permits = Some(3)), "permits"),
        (with(list.clone(), |it| it.weight = Some(1)), "weight"),
        (with(list.clone(), |it| it.name = acquire("b").name), "name"),
    ] {
        assert_eq!(wrong_field(service.acquire(&ops, request).await), field);
    }
    assert!(service.acquire(&ops, list).await.is_ok());
}

#[tokio::test]
async fn each_lost_lease_of_a_list_has_its_reason_and_its_operator() {
    let (service, ops) = (service().await, operator());
    let broken = service.acquire(&ops, acquire("a")).await.unwrap();
    let kept = service.acquire(&ops, acquire("b")).await.unwrap();
    let reason = Reason::new("host died").unwrap();
    let end = with(BreakRequest::new(reason.clone()), |it| it.token = broken.token);
    service.break_grant(&ops, LockName::new("a").unwrap(), end).await.unwrap();
    let leases = vec![broken.lease.unwrap(), kept.lease.unwrap()];
    let request = with(ReleaseRequest::default(), |it| it.leases = leases);
    let results = service.release_many(&ops, request).await.unwrap().results;
    assert_eq!((results[0].code, results[0].reason.as_deref()), (Some(Code::Lost), Some("broken")));
    assert_eq!((&results[0].by, &results[0].why), (&Some(ops.name.clone()), &Some(reason)));
    assert_eq!((results[1].code, results[1].released), (None, Some(true)));
}

#[tokio::test]
async fn release_names_no_more_locks_than_a_request_can_have() {
    let service = service().await;
    let ops = operator();
    let lease = service.acquire(&ops, acquire("a")).await.unwrap().lease;
    let names: Vec<LockName> = (0..257).filter_map(|at| acquire(&at.to_string()).name).collect();
    let request_id = tenure_core::RequestId::new("request-1").ok();
    for lease in [lease, None] {
        let mut request = release(lease);
        (request.names, request.request_id) = (names.clone(), request_id.clone());
        assert_eq!(wrong_field(service.release(&ops, request).await), "names");
    }
    let names = vec![LockName::new("a").unwrap(); 257];
    let repeated = with(release(lease), |it| it.names = names);
    assert!(service.release(&ops, repeated).await.unwrap().released);
}

/// Gives each of these locks so many shared holders.
async fn share(service: &Service, names: &[LockName], holders: usize) {
    let wanted = |name| with(Wanted::new(name), |it| it.mode = Some(Mode::Shared));
    let locks = Some(names.iter().cloned().map(wanted).collect());
    let request = with(AcquireRequest::default(), |it| it.locks = locks);
    for _ in 0..holders {
        service.acquire(&operator(), request.clone()).await.expect("it is granted");
    }
}

#[tokio::test]
async fn pages_and_scans_end_early_at_many_holders() {
    let service = service().await;
    let ops = operator();
    let names: Vec<LockName> =
        (0..201).filter_map(|at| acquire(&format!("a{at:03}")).name).collect();
    share(&service, &names, 50).await;
    service.acquire(&ops, acquire("b")).await.unwrap();
    let prefixes = ["a", "b"].into_iter().map(|it| tenure_core::Prefix::new(it).unwrap()).collect();
    let limit = Some(1_000);
    for key in [&ops, &Identity { prefixes, ..operator() }] {
        let query = with(LocksQuery::default(), |it| it.limit = limit);
        let page = |after| service.locks(key, with(query.clone(), |it| it.after = after));
        let first = page(None).await.unwrap();
        assert_eq!((first.locks.len(), first.next.as_ref()), (200, Some(&names[199])));
        let rest = page(first.next).await.unwrap();
        assert_eq!((rest.locks.len(), rest.next), (2, None));
        let query = with(tenure_api::FoldersQuery::default(), |it| it.limit = limit);
        let folders = service.folders(key, query).await.unwrap();
        assert_eq!((folders.entries.len(), folders.next.as_ref()), (200, Some(&names[199])));
    }
    let part = service.backend().scan_part("", "", None).unwrap();
    assert_eq!((part.found.len(), part.next.as_ref()), (40, Some(&names[39])));
}

#[tokio::test]
async fn recall_is_found_for_a_holder_that_no_view_shows() {
    let service = service().await;
    let name = LockName::new("a").unwrap();
    share(&service, std::slice::from_ref(&name), 1_001).await;
    let token = service.backend().lock(&name).await.unwrap().latest_token.unwrap();
    let reason = Reason::new("r").unwrap();
    let recall = tenure_api::RecallRequest::new(Seconds::from_secs(60), reason);
    service.recall(&operator(), name.clone(), recall).await.unwrap();
    assert!(service.backend().recall_of(&name, token).await.is_some());
}

#[tokio::test]
async fn bounds_are_checked_and_never_corrected() {
    let (service, ops) = (service().await, operator());
    let too_long = Some(Seconds::from_secs(367 * 24 * 3600));
    for (request, field) in [
        (with(acquire("a"), |it| it.ttl = too_long), "ttl"),
        (with(acquire("a"), |it| it.wait = too_long), "wait"),
        (with(acquire("a"), |it| it.lock_delay = too_long), "lock_delay"),
        (with(acquire("a"), |it| it.at_least = too_long), "at_least"),
        (with(acquire("a"), |it| it.weight = Some(1)), "permits"),
    ] {
        assert_eq!(wrong_field(service.acquire(&ops, request).await), field);
    }
    let page = with(LocksQuery::default(), |it| it.limit = Some(0));
    assert_eq!(wrong_field(service.locks(&ops, page).await), "limit");
    let gone = with(ResourcesQuery::default(), |it| it.status = Some(StatusName::Gone));
    let kind = TableName::new("network").unwrap();
    assert_eq!(wrong_field(service.resources(&ops, &kind, gone).await), "status");
}

#[tokio::test]
async fn a_session_is_ended_by_its_client_or_by_an_operator_and_not_by_both() {
    let (service, ops) = (service().await, operator());
    let opened = service.open_session(&ops, OpenSessionRequest::default()).await.unwrap();
    let reason = Some(Reason::new("r").unwrap());
    let mut both = EndSessionRequest::default();
    (both.session, both.reason) = (Some(opened.session), reason);
    assert_eq!(wrong_field(service.end_session(&ops, opened.id, both).await), "reason");
}

#[tokio::test]
async fn a_single_node_that_is_not_ready_has_no_outage() {
    let service = service().await;
    service.backend().stop().await;
    assert!(!service.backend().status().ready);
    assert_eq!(service.outage(), None);
}

async fn read_key(service: &Service, name: &LockName) -> (FirstHolder, NamedGrant) {
    let names = vec![name.clone()];
    let (mut read, _) =
        service.occupancies(&names, Freshness::CurrentTimes).await.expect("it is ready");
    let Some(Occupancy::Held(holder)) = read.pop() else { panic!("it is free") };
    let lease = holder.hashed_lease.expect("it is a Redis key");
    (holder, NamedGrant { names, lease })
}

#[tokio::test]
async fn new_holders_get_a_token_and_releases_a_receipt() {
    let (service, ops, a) = (service().await, operator(), LockName::new("a").unwrap());
    let value =
        |holder, count| NamedValue { value: [holder].into(), details: Some([count].into()) };
    let ttl = Duration::from_secs(3600);
    service.acquire_by_name(&ops, a.clone(), value(1, 1), ttl).await.unwrap().unwrap();
    for (next, has_new_token) in [(value(1, 2), false), (value(2, 1), true)] {
        let (before, grant) = read_key(&service, &a).await;
        assert!(service.amend_by_name(&ops, grant, next.clone(), NewTtl::Keep).await.unwrap());
        let (after, _) = read_key(&service, &a).await;
        assert_eq!(
            (after.token > before.token, after.expires_at),
            (has_new_token, before.expires_at)
        );
        assert_eq!(
            after.redis_key.map(|it| (it.value, it.details)),
            Some((next.value, next.details))
        );
    }
    let history = service.backend().lock(&a).await.unwrap().history;
    assert_eq!(history.first().map(|it| it.ended), Some(Ended::HandedOver));
    let (_, grant) = read_key(&service, &a).await;
    for (request, is_kept) in [([1; 32], true), ([2; 32], false)] {
        service.release_by_name(&ops, grant.clone(), Some(request)).await.unwrap();
        assert_eq!(service.was_released_by(&ops, &a, request).await.unwrap(), is_kept);
    }
}

#[tokio::test]
async fn service_knows_its_own_leases_and_a_single_node_its_time() {
    let (one, ops, ttl) = (service().await, operator(), Duration::from_secs(3600));
    let other = Service::in_process(one.backend().clone());
    for (maker, reader, name) in [(&one, &other, "a"), (&other, &one, "b"), (&one, &other, "c")] {
        let (name, value) =
            (LockName::new(name).unwrap(), NamedValue { value: [].into(), details: None });
        maker.clone().acquire_by_name(&ops, name.clone(), value, ttl).await.unwrap().unwrap();
        let (holder, NamedGrant { names, lease }) = read_key(reader, &name).await;
        assert!(maker.has_made_lease(&lease) && !reader.has_made_lease(&lease));
        assert!(holder.expires_in < ttl);
        assert_eq!(reader.local_occupancies(&names).unwrap().1, Freshness::CurrentTimes);
    }
}
