//! Notices a server that may lack acknowledged writes.
//!
//! The tables store which server has used them. With the required settings, only another server can lack its writes. A proxy can
//! keep a connection open while the server changes, so each statement compares the server, too: see `role.rs`.

use md5::{Digest, Md5};
use sqlx::mysql::MySqlConnection;
use sqlx::{AssertSqlSafe, Connection, Executor, query, query_as, query_scalar};

use super::role::server;
use crate::drivers::sql::{ConnectError, LowMarks};

/// What the tables and the server say.
struct Markers {
    /// The server that wrote last, as a hash.
    stored_server: Option<Vec<u8>>,
    server: Vec<u8>,
    /// See [`LowMarks::loss`].
    loss: i64,
    lows: Vec<i64>,
    highest_counter: i64,
}

impl Markers {
    async fn read(connection: &mut MySqlConnection) -> Result<Self, sqlx::Error> {
        let rows: Vec<(Vec<u8>, _, Option<i64>, i64, i64)> = query_as(concat!(
            "SELECT ",
            server!(),
            ", (SELECT value FROM tenure_meta WHERE name = 'server'), \
             (SELECT CAST(value AS SIGNED) FROM tenure_meta WHERE name = 'loss'), n, low \
             FROM tenure_feed ORDER BY p"
        ))
        .fetch_all(connection)
        .await?;
        let (server, stored_server, loss, ..) =
            rows.first().cloned().ok_or(sqlx::Error::RowNotFound)?;
        Ok(Markers {
            stored_server,
            server,
            loss: loss.unwrap_or_default(),
            lows: rows.iter().map(|row| row.4).collect(),
            highest_counter: rows.iter().map(|row| row.3).max().unwrap_or_default(),
        })
    }

    /// `known` is the highest mark that this client has seen.
    fn show_loss(&self, known: i64) -> bool {
        let is_other = |stored: &Vec<u8>| *stored != hash(&self.server).as_bytes();
        self.stored_server.as_ref().is_some_and(is_other) || self.loss < known
    }
}

/// As `MD5()` gives it. MySQL lacks that function since 9.6, but tables have stored its results.
pub(super) fn hash(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// Records the server of new tables.
pub(super) async fn record_server(connection: &mut MySqlConnection) -> Result<(), sqlx::Error> {
    let server: Vec<u8> =
        query_scalar(concat!("SELECT ", server!())).fetch_one(&mut *connection).await?;
    let record = query("INSERT IGNORE INTO tenure_meta VALUES ('server', ?)");
    record.bind(hash(&server).as_bytes()).execute(connection).await.map(drop)
}

/// Marks a loss, unless another connection has, and reads the marks. Binds the connection to its present server.
pub(super) async fn notice(
    connection: &mut MySqlConnection,
    marks: &LowMarks,
) -> Result<Result<(), ConnectError>, sqlx::Error> {
    let known = marks.loss();
    let mut markers = Markers::read(connection).await?;
    // A literal, because a proxy repeats this statement at the next server.
    let bind = format!("SET @tenure_server = x'{}'", hex::encode(&markers.server));
    connection.execute(AssertSqlSafe(bind)).await?;
    if markers.show_loss(known) {
        take_over(connection, marks, known).await?;
        markers = Markers::read(connection).await?;
    }
    Ok(marks.update(markers.lows, markers.loss))
}

/// Reads the marks of a Galera cluster, whose nodes are all the same server for Tenure.
pub(super) async fn read_marks(
    connection: &mut MySqlConnection,
    marks: &LowMarks,
) -> Result<(), ConnectError> {
    let markers = Markers::read(connection).await?;
    marks.update(markers.lows, markers.loss)
}

/// The counters jump over the lost revisions, and watches resynchronise. Concurrent calls wait for the first one, and then find
/// nothing to do.
async fn take_over(
    connection: &mut MySqlConnection,
    marks: &LowMarks,
    known: i64,
) -> Result<(), sqlx::Error> {
    let mut transaction = connection.begin().await?;
    transaction.execute("SELECT name FROM tenure_meta WHERE name = 'version' FOR UPDATE").await?;
    let markers = Markers::read(&mut transaction).await?;
    if markers.show_loss(known) {
        let mark = marks.next_loss(markers.highest_counter);
        let jump = query("UPDATE tenure_feed SET low = GREATEST(n, ?), n = GREATEST(n, ?)");
        jump.bind(mark).bind(mark).execute(&mut *transaction).await?;
        query(
            "INSERT INTO tenure_meta VALUES ('server', ?), ('loss', ?) \
             ON DUPLICATE KEY UPDATE value = VALUES(value)",
        )
        .bind(hash(&markers.server).as_bytes())
        .bind(mark.to_string().as_bytes())
        .execute(&mut *transaction)
        .await?;
    }
    transaction.commit().await
}
