//! Creates the database and the table, and checks the settings and the format of the table.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::document::random_id;
use super::error::ReqlError;
use super::queries::TABLE_NAME;
use crate::Survives;

const FORMAT_VERSION: u64 = 1;
/// The voting replicas that an automatic failover needs.
const FAILOVER_REPLICAS: usize = 3;
/// The first part of the name of a table while it is created.
const CANDIDATE_PREFIX: &str = "tenure_new_";
/// Time limit for another process to create the table, as a multiple of that of a request.
const CREATION_TIMEOUTS: u32 = 6;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns what writes to the table survive. Waits for a table that elects its primary replica.
pub(super) async fn prepare_table(client: &Arc<Client>) -> Result<Survives, ReqlError> {
    create_table(client).await?;
    let deadline = Instant::now() + client.timeout;
    loop {
        match check_table(client).await {
            Err(ReqlError::Failed(_)) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            checked => return checked,
        }
    }
}

/// Creates the table if it is missing.
///
/// Concurrent `table_create` queries all succeed, and make their name ambiguous. So each process creates a candidate
/// with a random name. It drops it if it sees a smaller name, and renames it if it sees no other.
async fn create_table(client: &Arc<Client>) -> Result<(), ReqlError> {
    let own = format!("{CANDIDATE_PREFIX}{}", random_id()?);
    let deadline = Instant::now() + client.timeout * CREATION_TIMEOUTS;
    loop {
        let names = table_names(client).await?;
        // The final name is smaller than that of any candidate.
        let rivals = names.iter().filter(|name| **name != own).map(String::as_str);
        let rival = rivals.filter(|name| *name == TABLE_NAME || name.starts_with(CANDIDATE_PREFIX));
        let (rival, is_late) = (rival.min(), Instant::now() > deadline);
        match (names.contains(&own), rival) {
            (false, Some(TABLE_NAME)) => return Ok(()),
            (true, None) => {
                return client.write(&client.queries.rename_table(&own)).await.map(drop);
            }
            (true, Some(rival)) if rival < own.as_str() || is_late => {
                change_schema(client, &client.queries.drop_table(&own)).await?;
            }
            (false, rival) if is_late => {
                return Err(ReqlError::Refused(format!(
                    "the creation of the table was interrupted: drop the empty table `{}`",
                    rival.unwrap_or(&own)
                )));
            }
            (false, None) => create_candidate(client, &own).await?,
            (_, Some(_)) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Creates the database if it is missing.
async fn table_names(client: &Arc<Client>) -> Result<Vec<String>, ReqlError> {
    match client.run(&client.queries.table_names()).await {
        Err(error) if error.is_failure_with("does not exist") => {}
        names => return names,
    }
    match change_schema(client, &client.queries.create_database()).await {
        Err(error) if !error.is_failure_with("already exists") => Err(error),
        _ => Ok(Vec::new()),
    }
}

async fn create_candidate(client: &Arc<Client>, name: &str) -> Result<(), ReqlError> {
    match change_schema(client, &client.queries.create_table(name, FAILOVER_REPLICAS)).await {
        Err(error) if error.is_failure_with("more replicas of the data than there are servers") => {
            change_schema(client, &client.queries.create_table(name, 1)).await
        }
        created => created,
    }
}

/// Runs a query that can take longer than a request may.
async fn change_schema(client: &Arc<Client>, query: &Value) -> Result<(), ReqlError> {
    let mut results = client.start(query, &json!({})).await?;
    let limit = client.timeout * CREATION_TIMEOUTS;
    let late = |_| ReqlError::Unknown(format!("the table was not created within {limit:?}"));
    tokio::time::timeout(limit, results.wait_for_batch::<Value>()).await.map_err(late)?.map(drop)
}

async fn check_table(client: &Arc<Client>) -> Result<Survives, ReqlError> {
    let queries = &client.queries;
    let survives = check_config(&client.run(&queries.table_config()).await?)?;
    if client.run(&queries.is_table_empty()).await? {
        client.write(&queries.create_format(FORMAT_VERSION)).await?;
    }
    let why = match client.run::<Value>(&queries.read_format()).await?["version"].as_u64() {
        Some(FORMAT_VERSION) => return Ok(survives),
        Some(other) => format!("has the format {other}, and this program knows {FORMAT_VERSION}"),
        None => "contains documents of another program: use another database".to_owned(),
    };
    Err(ReqlError::Refused(format!("the table `{TABLE_NAME}` {why}")))
}

fn check_config(config: &Value) -> Result<Survives, ReqlError> {
    for (setting, needed) in
        [("durability", "hard"), ("write_acks", "majority"), ("primary_key", "id")]
    {
        if config[setting] != needed {
            return Err(ReqlError::Refused(format!(
                "the table `{TABLE_NAME}` has `{setting}: {}`, and needs \"{needed}\"",
                config[setting]
            )));
        }
    }
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let voters = |shard: &Value| {
        count(&shard["replicas"]).saturating_sub(count(&shard["nonvoting_replicas"]))
    };
    let fewest = config["shards"].as_array().into_iter().flatten().map(voters).min();
    Ok(if fewest >= Some(FAILOVER_REPLICAS) { Survives::Failover } else { Survives::Restart })
}
