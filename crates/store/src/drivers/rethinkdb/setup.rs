//! Checks the settings and the format of the table.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::creation::{FAILOVER_REPLICAS, create_missing_table};
use super::error::ReqlError;
use super::queries::TABLE_NAME;
use crate::Survives;

const FORMAT_VERSION: u64 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns what writes to the table survive. Waits for a table that elects its primary replica.
pub(super) async fn prepare_table(client: &Arc<Client>) -> Result<Survives, ReqlError> {
    create_missing_table(client).await?;
    let deadline = Instant::now() + client.timeout;
    loop {
        match check_table(client).await {
            Err(ReqlError::Failed(_)) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            checked => return checked,
        }
    }
}

async fn check_table(client: &Arc<Client>) -> Result<Survives, ReqlError> {
    let queries = &client.queries;
    let survives = check_config(&client.run(&queries.table_config()).await?)?;
    if client.run(&queries.is_table_empty()).await? {
        client.write(&queries.create_format(FORMAT_VERSION)).await?;
    }
    let why = match client.run::<Value>(&queries.read_format()).await?["version"].as_u64() {
        Some(FORMAT_VERSION) => return Ok(survives),
        Some(other) => format!(
            "has the format {other}, but this program needs {FORMAT_VERSION}: use the \
             version of Tenure that created it, or another database"
        ),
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
                "the table `{TABLE_NAME}` has `{setting}: {}`, but must have \"{needed}\"",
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
