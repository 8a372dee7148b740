//! Reads, writes and lists rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;

use super::client::Client;
use super::document::{Document, head, row_id, row_ids};
use super::error::ReqlError;
use crate::{
    Cursor, Expected, Found, Key, Listed, PAGE_ROWS_MAX, Page, Prefix, Revision, StoreError,
    Written,
};

/// Each batch is a majority read, which waits for the disk. Smaller ones would make lists of long keys slow.
const BATCH_ROWS_MIN: usize = 100;

pub(super) async fn read(client: &Arc<Client>, key: &Key) -> Result<Found, StoreError> {
    let query = client.queries.read_or_floor(&row_id(key.as_str()));
    Ok(match client.run::<Option<Document>>(&query).await.map_err(ReqlError::of_read)? {
        Some(row) if !row.deleted => Found::Row(row.versioned()),
        tombstone => Found::Absent { floor: tombstone.map_or(0, |tombstone| tombstone.revision) },
    })
}

pub(super) async fn write(
    client: &Arc<Client>,
    key: &Key,
    value: Option<Bytes>,
    expected: Expected,
) -> Result<Written, StoreError> {
    let revision = 1 + match expected {
        Expected::Revision(revision) => revision.order(),
        Expected::Absent => match read(client, key).await? {
            Found::Absent { floor } => floor,
            Found::Row(_) => return Ok(Written::Conflict),
        },
    };
    let new = Document::new(row_id(key.as_str()), key.as_str(), revision, value)
        .map_err(ReqlError::of_write)?;
    let query = match expected {
        Expected::Revision(_) => client.queries.replace_row(&new),
        Expected::Absent => client.queries.replace_absent(&new),
    };
    let is_written = client.write(&query).await.map_err(ReqlError::of_write)?;
    Ok(if is_written { Written::At(Revision::new(revision)) } else { Written::Conflict })
}

/// Reads a page. Long keys with the same head arrive in the order of their hashes, so all of them are read.
pub(super) async fn list(
    client: &Arc<Client>,
    prefix: &Prefix,
    page: &Page,
    cursor: Cursor,
) -> Result<Listed, ReqlError> {
    let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
    let after = page.after.as_ref().map_or("", Key::as_str);
    // The page, the row before it and the row after it.
    let batch_rows = (limit + 2).max(BATCH_ROWS_MIN);
    let options = json!({ "max_batch_rows": batch_rows, "first_batch_scaledown_factor": 1 });
    let query = client.queries.rows(row_ids(prefix.as_str(), after));
    let mut results = client.start(&query, &options).await?;
    let (mut rows, mut more) = (BTreeMap::new(), false);
    'page: while !results.is_complete() {
        for document in results.next_batch::<Document>().await? {
            let key = document.key()?;
            if !key.has(prefix) || key.as_str() <= after {
                continue;
            }
            rows.insert(key.clone(), document.versioned());
            if rows.len() > limit {
                rows.pop_last();
                more = true;
                let last = rows.keys().next_back().map_or("", Key::as_str);
                if head(last) != head(key.as_str()) {
                    break 'page;
                }
            }
        }
    }
    Ok(Listed { rows: rows.into_iter().collect(), more, cursor })
}
