//! The reported outcome of a write is true when connections break.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use super::{Proxied, check_outcome, within_limit, write_directly};
use crate::conformance::{Violation, bytes, ensure};
use crate::{Expected, Found, StoreError, Written};

/// Writes that are interrupted.
const CUTS: u32 = 10;
/// Writes whose response is lost.
const LOST: u32 = 3;
/// Size of a write that takes long enough to be interrupted.
const LARGE_BYTES: usize = 256 * 1024;
/// Time after which a delayed request has arrived.
const ARRIVES_WITHIN: Duration = Duration::from_secs(1);

pub(super) async fn a_disconnected_client_gets_errors_and_recovers(
    proxied: &Proxied,
    _: Duration,
) -> Result<(), Violation> {
    let fixture = &proxied.fixture;
    let key = fixture.key("k");
    let first = write_directly(fixture, &key, "first", Expected::Absent).await?;
    proxied.restore_connection().await?;
    proxied.proxy.down();
    let read = within_limit(fixture.store.get(&key)).await?;
    let is_told = matches!(read, Err(StoreError::Unavailable(_)));
    ensure!(is_told, "without a connection, a read returned {read:?}");
    let write = fixture.store.write_if(&key, Some(bytes("cut off")), Expected::Revision(first));
    let written = within_limit(write).await?;
    ensure!(written.is_err(), "without a connection, a write returned {written:?}");
    proxied.restore_connection().await?;
    let over = Expected::Revision(first);
    let second = fixture.other.write_if(&key, Some(bytes("second")), over).await?;
    let is_free = matches!(second, Written::At(_));
    let may_have_happened = written.as_ref().is_err_and(StoreError::is_unknown);
    ensure!(is_free || may_have_happened, "a write returned {written:?}, but it happened");
    Ok(())
}

pub(super) async fn an_interrupted_write_reports_its_true_outcome(
    proxied: &Proxied,
    _: Duration,
) -> Result<(), Violation> {
    let fixture = &proxied.fixture;
    let value =
        Bytes::from(vec![b'x'; LARGE_BYTES.min(fixture.store.capabilities().value_bytes_max)]);
    for round in 0..CUTS {
        proxied.restore_connection().await?;
        let key = fixture.key(&format!("round-{round}"));
        let write = fixture.store.write_if(&key, Some(value.clone()), Expected::Absent);
        let cut = async {
            sleep(Duration::from_micros(400) * round).await;
            proxied.proxy.cut();
        };
        let (outcome, ()) = futures::future::join(within_limit(write), cut).await;
        check_outcome(fixture, &key, &outcome?).await?;
    }
    Ok(())
}

pub(super) async fn a_write_with_a_lost_response_reports_its_true_outcome(
    proxied: &Proxied,
    _: Duration,
) -> Result<(), Violation> {
    let fixture = &proxied.fixture;
    for round in 0..LOST {
        proxied.restore_connection().await?;
        let key = fixture.key(&format!("round-{round}"));
        proxied.proxy.hold_answers();
        let write = fixture.store.write_if(&key, Some(bytes("mine")), Expected::Absent);
        let outcome = within_limit(write).await;
        proxied.proxy.cut();
        proxied.proxy.let_go();
        check_outcome(fixture, &key, &outcome?).await?;
    }
    Ok(())
}

pub(super) async fn a_late_write_does_not_overwrite_a_newer_one(
    proxied: &Proxied,
    _: Duration,
) -> Result<(), Violation> {
    let fixture = &proxied.fixture;
    let key = fixture.key("k");
    let old = write_directly(fixture, &key, "old", Expected::Absent).await?;
    proxied.restore_connection().await?;
    proxied.proxy.hold_requests();
    let late = fixture.store.write_if(&key, Some(bytes("late")), Expected::Revision(old));
    let outcome = within_limit(late).await?;
    let new = write_directly(fixture, &key, "new", Expected::Revision(old)).await?;
    proxied.proxy.let_go();
    let won = matches!(outcome, Ok(Written::At(_)));
    ensure!(!won, "two writes that replace the same revision were acknowledged");
    sleep(ARRIVES_WITHIN).await;
    proxied.restore_connection().await?;
    let read = fixture.other.get(&key).await?;
    let is_kept = matches!(&read, Found::Row(row) if row.revision == new);
    ensure!(is_kept, "a late write changed {new:?} to {read:?}");
    Ok(())
}
