//! Backups of the whole state.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::stream;
use http::{HeaderValue, header};
use tenure_api::Problem;
use tenure_core::Role;
use tenure_log::Backup;
use tokio::sync::OwnedSemaphorePermit;

use super::call::Call;
use super::reply::typed;
use crate::app::BACKUPS_MAX;
use crate::error::Error;
use crate::identity::Limited;

/// When to retry while another backup is in progress.
const RETRY_BUSY: Duration = Duration::from_secs(5);
/// Bytes given to a connection at once.
const CHUNK_BYTES: usize = 256 * 1024;

/// The whole state at one moment, with everything that was acknowledged before; it contains leases. `tenure cluster
/// restore` makes a new data directory of it.
#[utoipa::path(
    get, path = "/v1/cluster/backup", tag = "cluster",
    responses(
        (status = 200, description = "The backup, with its length", body = Vec<u8>, content_type = "application/octet-stream"),
        (status = "default", body = Problem))
)]
pub(super) async fn get(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Operator)?;
    call.log_action(&caller)?;
    caller.must_cover_all()?;
    call.no_query()?;
    let Some(log) = call.app.backend.downcast_ref::<tenure_log::Log>() else {
        let mut error = Error::not_supported("backup");
        error.backend = Some("database".to_owned());
        error.detail =
            Some("all data is in the database: back that up with its own tools".to_owned());
        return Err(error);
    };
    let max = BACKUPS_MAX as u64;
    let busy = Limited { limit: "backups", max, retry_after: RETRY_BUSY };
    let place = call.app.backups.clone().try_acquire_owned().map_err(|_| busy)?;
    // A client that disconnects keeps the permit until the backup is made.
    let log = log.clone();
    let making = tokio::spawn(async move { (log.backup().await, place) });
    let (backup, place) = making.await.map_err(|error| Error::bug(&error.to_string()))?;
    let backup = backup?;
    let bytes = backup.bytes();
    tracing::info!(event = "backup_taken", bytes, by = %caller.name);
    let kind = HeaderValue::from_static("application/octet-stream");
    let mut response = typed(kind, body(backup, place));
    // A reader that loses the connection sees by the length that something is missing.
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
    Ok(response)
}

/// Sends the bytes in chunks. The permit is free again when the reader has all of them, or disconnects.
fn body(backup: Backup, place: OwnedSemaphorePermit) -> Body {
    let pieces = backup.into_pieces().map(Bytes::from);
    Body::from_stream(stream::unfold((pieces, place), |([mut head, mut rest], place)| async move {
        let from = if head.is_empty() { &mut rest } else { &mut head };
        let piece = from.split_to(from.len().min(CHUNK_BYTES));
        let piece = (!piece.is_empty()).then_some(Ok::<_, Infallible>(piece));
        piece.map(|piece| (piece, ([head, rest], place)))
    }))
}
