//! Creates the database and the table.
//!
//! Concurrent `table_create` queries all succeed, and make their name ambiguous. So a process first creates a marker:
//! an empty table with a random name. Only a process that then sees no other marker creates the table.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::client::Client;
use super::document::random_id;
use super::error::ReqlError;
use super::queries::TABLE_NAME;

/// The voting replicas that an automatic failover needs.
pub(super) const FAILOVER_REPLICAS: usize = 3;
const MARKER_PREFIX: &str = "tenure_new_";
/// If the tables stay the same for this long, markers count as abandoned. A slow process then starts again.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
const CREATION_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when the table exists. It may not be ready yet.
pub(super) async fn create_missing_table(client: &Arc<Client>) -> Result<(), ReqlError> {
    let late = |_| {
        ReqlError::Unknown(format!(
            "Tenure's table was not created within {CREATION_MAX:?}; try again when all servers of \
             RethinkDB are running"
        ))
    };
    timeout(CREATION_MAX, create_with_marker(client)).await.map_err(late)?
}

async fn create_with_marker(client: &Arc<Client>) -> Result<(), ReqlError> {
    let own = format!("{MARKER_PREFIX}{}", random_id()?);
    let (mut names, mut changed_at) = (Vec::new(), Instant::now());
    loop {
        let present = table_names(client).await?;
        if present != names {
            (names, changed_at) = (present, Instant::now());
        }
        // The name of the table is smaller than that of any marker.
        let smallest_other = names.iter().map(String::as_str).filter(|name| *name != own).min();
        match (names.contains(&own), smallest_other) {
            (false, Some(TABLE_NAME)) => return Ok(()),
            (false, None) => change_marker(client, &client.queries.create_table(&own, 1)).await?,
            (true, None) => create_table(client).await?,
            (true, Some(other)) if other < own.as_str() => {
                change_marker(client, &client.queries.drop_table(&own)).await?;
            }
            (_, Some(marker)) if changed_at.elapsed() > ABANDONED_AFTER => {
                change_marker(client, &client.queries.drop_table(marker)).await?;
            }
            (_, Some(_)) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// The names of the table and the markers, if they exist. Creates the database if it is missing.
async fn table_names(client: &Arc<Client>) -> Result<Vec<String>, ReqlError> {
    let is_ours = |name: &String| name == TABLE_NAME || name.starts_with(MARKER_PREFIX);
    match client.run::<Vec<String>>(&client.queries.table_names()).await {
        Err(error) if error.is_failure_with("does not exist") => {}
        names => return Ok(names?.into_iter().filter(is_ours).collect()),
    }
    match change_schema(client, &client.queries.create_database()).await {
        Err(error) if !error.is_failure_with("already exists") => Err(error),
        _ => Ok(Vec::new()),
    }
}

async fn create_table(client: &Arc<Client>) -> Result<(), ReqlError> {
    match change_schema(client, &client.queries.create_table(TABLE_NAME, FAILOVER_REPLICAS)).await {
        Err(error) if error.is_failure_with("more replicas of the data than there are servers") => {
            change_schema(client, &client.queries.create_table(TABLE_NAME, 1)).await
        }
        created => created,
    }
}

/// Creates or drops a marker, which another process may drop at the same time.
async fn change_marker(client: &Arc<Client>, query: &Value) -> Result<(), ReqlError> {
    match change_schema(client, query).await {
        Err(error) if error.is_failure_with("does not exist") => Ok(()),
        changed => changed,
    }
}

/// Runs a query that can take longer than a request may.
async fn change_schema(client: &Arc<Client>, query: &Value) -> Result<(), ReqlError> {
    client.start(query, &json!({})).await?.wait_for_batch::<Value>().await.map(drop)
}
