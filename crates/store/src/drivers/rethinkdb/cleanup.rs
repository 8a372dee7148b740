//! Removes tombstones that have not changed for a while. A key without a document continues above the floor of the
//! table, so the floor is raised first. Any number of processes can do this at once.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::try_join_all;
use serde_json::json;

use super::client::Client;
use super::document::{Document, DocumentVersion, FLOOR_ID};
use super::error::ReqlError;
use crate::drivers::options::jittered;

/// The time between finding a tombstone and removing it. As long as it exists, it rejects late creations.
const INTERVAL: Duration = Duration::from_secs(600);
/// Tombstones that are removed in one interval.
const TOMBSTONES_MAX: usize = 200_000;
const CONCURRENT_REMOVALS: usize = 32;

/// Runs until the store is dropped.
pub(super) async fn run(client: Weak<Client>) {
    let mut tombstones = Vec::new();
    loop {
        tokio::time::sleep(jittered(INTERVAL)).await;
        let Some(client) = client.upgrade() else { return };
        let round = async {
            remove(&client, &tombstones).await?;
            find(&client).await
        };
        match round.await {
            Ok(found) => tombstones = found,
            Err(error) => tracing::warn!(
                event = "tombstones_not_removed",
                why = %error,
                "cannot clean up deleted keys; retrying later"
            ),
        }
    }
}

async fn find(client: &Arc<Client>) -> Result<Vec<DocumentVersion>, ReqlError> {
    let mut results = client.start(&client.queries.tombstones(), &json!({})).await?;
    let mut tombstones = Vec::new();
    while !results.is_complete() && tombstones.len() < TOMBSTONES_MAX {
        // The server scans the table, which can take longer than a request may.
        tombstones.extend(results.wait_for_batch::<DocumentVersion>().await?);
    }
    Ok(tombstones)
}

async fn remove(client: &Arc<Client>, tombstones: &[DocumentVersion]) -> Result<(), ReqlError> {
    let Some(highest) = tombstones.iter().map(|tombstone| tombstone.revision).max() else {
        return Ok(());
    };
    let floor = Document::new(FLOOR_ID.to_owned(), "", highest, None)?;
    client.write(&client.queries.replace_absent(&floor)).await?;
    for some in tombstones.chunks(CONCURRENT_REMOVALS) {
        let queries: Vec<_> = some.iter().map(|version| client.queries.remove(version)).collect();
        try_join_all(queries.iter().map(|query| client.write(query))).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::super::document::random_id;
    use super::*;
    use crate::{Expected, Found, Key, Page, Prefix, Store, Written};

    /// Creates the key if it is absent, and deletes it otherwise. Returns the revision.
    async fn toggle(store: &dyn Store, name: &str) -> u64 {
        let key = Key::new(name).unwrap();
        let written = match store.get(&key).await.unwrap() {
            Found::Absent { .. } => store.write_if(&key, Some("v".into()), Expected::Absent).await,
            Found::Row(row) => store.write_if(&key, None, Expected::Revision(row.revision)).await,
        };
        let Ok(Written::At(revision)) = written else { panic!("{written:?}") };
        revision.order()
    }

    #[tokio::test]
    async fn removal_keeps_revisions_rising_and_spares_new_rows() {
        let url = tenure_stand_ins::rethinkdb::test_url().await.unwrap();
        let store = super::super::open(&url.parse().unwrap()).await.unwrap();
        let prefix = Prefix::new(&random_id().unwrap()).unwrap();
        let (removed, recreated) = (format!("{prefix}a"), format!("{prefix}b"));
        let mut deletion = 0;
        for name in [&recreated, &recreated, &removed, &removed, &removed, &removed] {
            deletion = toggle(&store, name).await;
        }
        let own_tombstones = async || {
            let mut tombstones = find(&store.client).await.unwrap();
            tombstones.retain(|tombstone| tombstone.id.contains(prefix.as_str()));
            tombstones.sort_by_key(|tombstone| tombstone.revision);
            tombstones
        };
        let tombstones = own_tombstones().await;
        assert_eq!(tombstones.len(), 2);
        toggle(&store, &recreated).await;
        let listed = store.list(&prefix, Page { after: None, limit: 1 }).await.unwrap();

        remove(&store.client, &tombstones).await.unwrap();
        // A process that knows only an older tombstone must not lower the floor.
        remove(&store.client, &tombstones[..1]).await.unwrap();

        assert!(own_tombstones().await.is_empty());
        assert!(matches!(store.get(&Key::new(&recreated).unwrap()).await, Ok(Found::Row(_))));
        let creation = toggle(&store, &removed).await;
        assert!(creation > deletion, "{creation} after {deletion}");
        let change = store.watch(prefix, listed.cursor).next().await.unwrap().unwrap();
        assert_eq!(change.revision.order(), creation, "a removal is not a change");
    }
}
