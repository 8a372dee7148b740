//! Clusters: a ZooKeeper ensemble for the conformance suite, and `vet` on a NATS cluster.

use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_store::conformance::Fixture;
use tenure_store::vet::{Fault, Options, Report, Subject, Verdict, run};
use tenure_store::{OpenError, Store, StoreUrl};
use tenure_test_databases::nats::Nats;
use tenure_test_databases::zookeeper::ZooKeeper;

use crate::nats::open_when_ready;
use crate::operations::open;

/// Two stores that are connected to different members.
pub(crate) async fn zookeeper_fixture() -> Fixture {
    static SERVERS: OnceLock<ZooKeeper> = OnceLock::new();
    let servers = SERVERS.get_or_init(|| ZooKeeper::start(3).unwrap());
    let one = |member: usize| format!("zookeeper://127.0.0.1:{}", servers.members[member].port);
    crate::fixture(open(&one(0)).await, open(&one(1)).await)
}

type Opened = BoxFuture<'static, Result<Arc<dyn Store>, OpenError>>;

/// Runs `vet` with cut connections on a NATS cluster, with a driver opened by this function.
async fn vet_nats(opening: fn(StoreUrl) -> Opened) -> Report {
    let servers = Nats::start_cluster(3).unwrap();
    let url = format!("nats://127.0.0.1:{}?replicas=1", servers[0].port);
    drop(open_when_ready(&url).await);
    let url = tenure_test_databases::accepting_lost_writes(&url);
    let subject = Subject::opened_by(url.parse().unwrap(), Arc::new(opening));
    let options = Options {
        faults: vec![Fault::Cut],
        faults_max: Duration::from_secs(60),
        restart_within: None,
    };
    run(subject, &options, &|_| {}, std::future::pending()).await.unwrap()
}

fn verdicts(report: &Report) -> Vec<&Verdict> {
    report.faults.iter().map(|finding| &finding.verdict).collect()
}

#[tokio::test]
async fn servers_that_advertise_addresses_are_tested_through_the_proxy() {
    let report = vet_nats(|url| Box::pin(async move { tenure_store::open(&url).await })).await;
    assert!(report.holds(), "{report:#?}");
    assert_eq!(verdicts(&report), [&Verdict::Holds; 5]);
}

#[tokio::test]
async fn a_driver_that_bypasses_the_proxy_is_not_tested_with_disconnects() {
    let report = vet_nats(|mut url| {
        url.options.remove("discover");
        Box::pin(async move { tenure_store::open(&url).await })
    })
    .await;
    assert!(report.holds(), "{report:#?}");
    let is_told = |verdict: &&Verdict| matches!(verdict, Verdict::DoesNotApply(why) if why.contains("addresses"));
    assert!(verdicts(&report).iter().all(is_told), "{report:#?}");
}
