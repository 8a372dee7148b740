//! One busy lock in etcd, which stores every version of a record until it compacts them.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::Outcome;
use crate::client::{Client, RETRY_DELAY, Session, lock_path, require};
use crate::curves::{GROWTH_FACTOR_MAX, MEGABYTE};
use crate::run::Run;
use crate::storage::Storage;

const LOCK: &str = "shop/busy";
const HOLD_TIME: Duration = Duration::from_millis(10);
/// Longer than the phase.
const SESSION_TTL: Duration = Duration::from_secs(24 * 3600);
const WAIT_HOLD: Duration = Duration::from_secs(1);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The retention that the manual recommends.
const RETENTION: Duration = Duration::from_secs(300);
const DEFAULT_QUOTA_BYTES: f64 = (2_u64 << 30) as f64;
/// The grants a second for which that retention and quota must suffice.
const GRANT_RATE_MIN: f64 = 100.0;
/// etcd compacts once in each retention period, so it keeps a version for up to two.
const PERIODS_KEPT: u32 = 2;
/// The duration of each of the three parts of the phase.
const PERIODS_PER_PART: u32 = 3;

/// The most bytes that etcd had in use during one part.
#[derive(Clone, Copy, Default)]
struct Peak {
    bytes: f64,
    /// In the [`PERIODS_KEPT`] before it.
    grants: f64,
}

/// Lets the contenders take turns, and checks the bytes that etcd has in use.
pub(crate) async fn check(run: &Run) {
    run.begin_phase("contention");
    let (grants, is_over) = (RefCell::default(), Cell::new(false));
    let program = async |server| {
        let client = run.shop.at(server);
        let threads = (server..run.options.contenders.into()).step_by(run.servers.len()).count();
        let mut session = client.open_session(SESSION_TTL).await?;
        let outcome = contend(&client, &mut session, threads, &grants, &is_over).await;
        client.end_session(&session).await;
        outcome
    };
    let observer = async {
        run.check_in_phase("etcd levels off below its quota", check_size(run, &grants).await);
        is_over.set(true);
    };
    let (served, ()) = tokio::join!(try_join_all((0..run.servers.len()).map(program)), observer);
    run.check_in_phase("the contenders are served", served.map(drop));
}

async fn check_size(run: &Run, grants: &RefCell<Vec<Instant>>) -> Outcome {
    // The first part still has the versions of earlier phases.
    observe_part(run, grants).await?;
    let (earlier, later) = (observe_part(run, grants).await?, observe_part(run, grants).await?);
    let (minutes, rate) = (RETENTION.as_secs() / 60, later.grant_rate_max());
    run.print(format!(
        "  2 GiB and a retention of {minutes} minutes allow {rate:.0} grants a second"
    ));
    check_peaks(earlier, later)
}

/// The level follows the rate of grants, which depends on the machine.
fn check_peaks(earlier: Peak, later: Peak) -> Outcome {
    require(earlier.grants > 0.0, "no grants")?;
    let expected = earlier.bytes * (later.grants / earlier.grants).max(1.0);
    require(later.bytes <= expected * GROWTH_FACTOR_MAX, "it still grows")?;
    let failure = format!("{GRANT_RATE_MIN} grants a second would fill it");
    require(later.grant_rate_max() >= GRANT_RATE_MIN, failure)
}

impl Peak {
    /// The grants a second that fill the default quota with the manual's retention.
    fn grant_rate_max(self) -> f64 {
        DEFAULT_QUOTA_BYTES / self.bytes * self.grants / (RETENTION * PERIODS_KEPT).as_secs_f64()
    }
}

async fn observe_part(run: &Run, grants: &RefCell<Vec<Instant>>) -> Outcome<Peak> {
    let (began, period, mut peak) = (Instant::now(), run.options.etcd_retention(), Peak::default());
    while began.elapsed() < period * PERIODS_PER_PART {
        sleep(SAMPLE_INTERVAL).await;
        let bytes = run.query(Storage::measure_bytes_in_use).await?;
        grants.borrow_mut().retain(|at| at.elapsed() < period * PERIODS_KEPT);
        if bytes > peak.bytes {
            peak = Peak { bytes, grants: grants.borrow().len() as f64 };
        }
    }
    let rate = peak.grants / (period * PERIODS_KEPT).as_secs_f64();
    run.print(format!(
        "  at most {:.1} MB in use, at {rate:.0} grants a second",
        peak.bytes / MEGABYTE
    ));
    Ok(peak)
}

/// The threads of one program, which share the wait of its session.
async fn contend(
    client: &Client,
    session: &mut Session,
    threads: usize,
    grants: &RefCell<Vec<Instant>>,
    is_over: &Cell<bool>,
) -> Outcome {
    let mut requests = (1..).map(request);
    let mut open: Vec<Value> = requests.by_ref().take(threads).collect();
    let mut unsent: Vec<usize> = (0..threads).rev().collect();
    while !is_over.get() {
        let Some(thread) = unsent.pop() else {
            unsent = await_changes(client, session, &open).await;
            continue;
        };
        let body = json!({"session": session.secret, "requests": [open[thread]]});
        let result = client.call(&session.path("acquire"), body).await?["results"][0].take();
        if !result["grant"].is_object() {
            require(result["error"]["code"] == "waiting", &result["error"]["detail"])?;
            continue;
        }
        grants.borrow_mut().push(Instant::now());
        sleep(HOLD_TIME).await;
        let body = json!({"session": session.secret, "request_id": open[thread]["request_id"]});
        client.call(&lock_path(LOCK, "release"), body).await?;
        open[thread] = requests.next().expect("they are endless");
        unsent.push(thread);
    }
    Ok(())
}

/// Returns the indexes of the requests that must be sent again.
async fn await_changes(client: &Client, session: &mut Session, open: &[Value]) -> Vec<usize> {
    let response = client.wait(session, WAIT_HOLD).await;
    if !response.is_success() {
        sleep(RETRY_DELAY).await;
    }
    let has_changed = |index: &usize| {
        let mut changed = response.body["changed"].as_array().into_iter().flatten();
        response.body["resync"] == true || changed.any(|it| it["owner"] == open[*index]["owner"])
    };
    (0..open.len()).filter(has_changed).collect()
}

fn request(number: u64) -> Value {
    let (id, owner) = (format!("seq-{number:010}"), format!("thread-{number}"));
    json!({"name": LOCK, "request_id": id, "owner": owner, "wait": SESSION_TTL.as_secs()})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peak(megabytes: f64, grants: f64) -> Peak {
        Peak { bytes: megabytes * MEGABYTE, grants }
    }

    #[test]
    fn size_may_rise_only_with_the_rate() {
        assert!(check_peaks(peak(6.0, 1_000.0), peak(9.0, 1_500.0)).is_ok());
        assert!(check_peaks(peak(6.0, 1_000.0), peak(9.0, 1_000.0)).is_err());
    }

    #[test]
    fn level_that_would_exceed_the_quota_fails() {
        assert!(check_peaks(peak(35.0, 1_000.0), peak(35.0, 1_000.0)).is_ok());
        assert!(check_peaks(peak(37.0, 1_000.0), peak(37.0, 1_000.0)).is_err());
    }
}
