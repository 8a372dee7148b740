//! Rejects poolers that share a server session between clients: settings would affect other clients, and notifications
//! would be lost.

use sqlx::postgres::PgConnection;
use sqlx::{Connection, Executor, Row, raw_sql};

use crate::drivers::sql::ConnectError;

/// The reason and the remedy.
pub(super) const SHARED_SESSION: &str = "a connection pooler shares one session among several clients: set \
    `pool_mode = session` in PgBouncer for this database, or connect to PostgreSQL directly";

/// Fails if two connections use the same session, or one changes its session. It leaves nothing in a session.
pub(super) async fn check(
    one: &mut PgConnection,
    mut two: PgConnection,
) -> Result<(), ConnectError> {
    let (first, second) = (backend_pid(one).await?, backend_pid(&mut two).await?);
    // In the same order again, a pooler that uses two sessions in turn would pass.
    let again = (backend_pid(&mut two).await?, backend_pid(one).await?);
    // The connection is not needed any more, so errors do not matter.
    let _ = two.close().await;
    if first == second || again != (second, first) {
        return Err(ConnectError::Unsuitable(SHARED_SESSION.into()));
    }
    Ok(())
}

/// The process id of the server session behind a connection.
async fn backend_pid(connection: &mut PgConnection) -> Result<i32, sqlx::Error> {
    connection.fetch_one(raw_sql("SELECT pg_backend_pid()")).await?.try_get(0)
}
