//! Reads keys. The latest write of a bucket may be only in its head, so the head is read before the row.

use super::cluster::TableSession;
use super::error::RequestError;
use super::layout::{BucketHead, BucketId, KEY_BUCKETS, parse_row_name, row_name};
use crate::{Found, Key, Listed, PAGE_ROWS_MAX, Page, Prefix};

/// Reads a key. The result is current as long as the returned head is.
pub(super) async fn read(
    session: &mut TableSession<'_>,
    key: &Key,
) -> Result<(BucketHead, Found), RequestError> {
    let bucket = BucketId::of(key);
    loop {
        let names = vec![bucket.head_name(), row_name(key), bucket.head_name()];
        let mut objects = session.master().read(names).await?.into_iter();
        let head = BucketHead::of(objects.next().flatten(), session.identity())?;
        if let Some(row) = head.resolve(key, objects.next().flatten())? {
            return Ok((head, Found::Row(row)));
        }
        // A deletion between the first two reads would be above the floor.
        let floor = head.number;
        if BucketHead::of(objects.next().flatten(), session.identity())?.number == floor {
            return Ok((head, Found::Absent { floor }));
        }
    }
}

pub(super) async fn read_head(
    session: &mut TableSession<'_>,
    bucket: BucketId,
) -> Result<BucketHead, RequestError> {
    let object = session.master().read_one(&bucket.head_name()).await?;
    BucketHead::of(object, session.identity())
}

pub(super) async fn read_key_heads(
    session: &mut TableSession<'_>,
) -> Result<Vec<BucketHead>, RequestError> {
    let names = (0..KEY_BUCKETS).map(|index| BucketId(index).head_name()).collect();
    let heads = session.master().read(names).await?.into_iter();
    heads.map(|head| BucketHead::of(head, session.identity())).collect()
}

pub(super) async fn list(
    session: &mut TableSession<'_>,
    prefix: &Prefix,
    page: &Page,
) -> Result<Listed, RequestError> {
    let (identity, limit) = (session.identity(), page.limit.clamp(1, PAGE_ROWS_MAX));
    let heads = read_key_heads(session).await?;
    // A row exists before its creation is committed, so no key is only in a head.
    let names = session.master().enumerate().await?;
    let mut keys: Vec<Key> = names.iter().filter_map(|name| parse_row_name(name)).collect();
    keys.retain(|key| key.has(prefix) && Some(key) > page.after.as_ref());
    keys.sort_unstable();
    let mut rows = Vec::new();
    for keys in keys.chunks(limit + 1) {
        let objects = session.master().read(keys.iter().map(row_name).collect()).await?;
        for (key, object) in keys.iter().zip(objects) {
            let row = heads[BucketId::of(key).0].resolve(key, object)?;
            rows.extend(row.map(|row| (key.clone(), row)));
        }
        if rows.len() > limit {
            break;
        }
    }
    let more = rows.len() > limit;
    rows.truncate(limit);
    Ok(Listed { rows, more, cursor: identity.cursor(heads.iter().map(|head| head.number)) })
}
