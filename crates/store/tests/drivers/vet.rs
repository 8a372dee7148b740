//! `vet` on real servers, with drivers that report unknown outcomes wrongly.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_store::vet::{Fault, Options, Report, Subject, Verdict, run};
use tenure_store::{Interceptor, OpenError, Request, Store, StoreError, StoreUrl, intercept};
use tenure_test_databases::redis::Redis;

/// How the driver misreports an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    /// It reports that the write did not happen.
    ReportsUnknownAsUnavailable,
    /// It repeats the write and reports the second outcome.
    RepeatsWrites,
}

impl Interceptor for Defect {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let why = match (send().await, request) {
            (Err(StoreError::Unknown(why)), Request::Write { .. }) => why,
            (reported, _) => return reported,
        };
        match self {
            Defect::ReportsUnknownAsUnavailable => Err(StoreError::Unavailable(why)),
            Defect::RepeatsWrites => loop {
                if let Ok(written) = send().await {
                    return Ok(written);
                }
                // Real time: the driver's own delay between two attempts.
                tokio::time::sleep(Duration::from_millis(20)).await;
            },
        }
    }
}

async fn vet(defect: Defect, faults: &[Fault]) -> Report {
    let redis = Redis::start(&[]).unwrap();
    let open = move |url: StoreUrl| -> BoxFuture<'static, Result<Arc<dyn Store>, OpenError>> {
        Box::pin(async move { Ok(intercept(tenure_store::open(&url).await?, Arc::new(defect))) })
    };
    let url = format!("redis://127.0.0.1:{}", redis.port).parse().unwrap();
    let options = Options {
        faults: faults.into(),
        faults_max: Duration::from_secs(60),
        restart_within: None,
    };
    let subject = Subject::opened_by(url, Arc::new(open));
    let report = run(subject, &options, &|_| {}, std::future::pending()).await.unwrap();
    assert_eq!(report.left_behind, None);
    report
}

fn broken(report: &Report) -> Vec<&'static str> {
    let findings = report.promises.iter().chain(&report.faults);
    let broken = findings.filter(|finding| matches!(finding.verdict, Verdict::Broken(_)));
    broken.map(|finding| finding.name).collect()
}

#[tokio::test]
async fn a_driver_that_reports_unknown_as_unavailable_is_detected() {
    let broken = broken(&vet(Defect::ReportsUnknownAsUnavailable, &[Fault::Answer]).await);
    assert_eq!(broken, ["a_write_with_a_lost_response_reports_its_true_outcome"]);
}

#[tokio::test]
async fn a_driver_that_repeats_writes_is_detected() {
    let broken = broken(&vet(Defect::RepeatsWrites, &[Fault::Cut]).await);
    let name = "an_interrupted_write_reports_its_true_outcome";
    assert!(broken.contains(&name), "{broken:?}");
}
