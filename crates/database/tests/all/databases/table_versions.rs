//! When PostgreSQL's tables are altered.

use tenure_core::FormatVersion;
use tenure_test_databases::postgres::{Postgres, TABLES_TO_VERSION_1};

use super::servers::{open_store, real_coordinator};
use crate::format_versions::start_with;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_setting_upgrades_the_tables() {
    let server = Postgres::start(&[]).unwrap();
    let url = format!("postgres://{}@127.0.0.1:{}/postgres", server.login(), server.port);
    let store = open_store(&url).await;
    server.sql("postgres", TABLES_TO_VERSION_1).unwrap();
    let version = || server.sql("postgres", "SELECT value FROM tenure.meta WHERE name = 'version'");
    real_coordinator(&store).await;
    assert_eq!(version().unwrap().trim(), "1");
    start_with(&store, FormatVersion::LATEST).await.unwrap();
    assert_eq!(version().unwrap().trim(), "2");
}
