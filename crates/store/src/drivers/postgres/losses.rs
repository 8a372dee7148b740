//! Notices a server that may lack acknowledged writes.
//!
//! The tables store which start of a server has used them. Any other start may have lost writes, unless it followed a clean stop on
//! the same timeline. A promoted standby, a crash and a base backup all begin with a replay of the WAL, and a restored dump has a new
//! OID. A start never changes under an open connection, so each connection checks once.

use sqlx::postgres::PgConnection;
use sqlx::{query, query_as};

use crate::drivers::sql::{ConnectError, LowMarks};

/// The row `start` of `tenure.meta`: the three fields, separated by spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Start {
    /// See [`LowMarks::loss`].
    loss: i64,
    table_oid: String,
    time: String,
}

impl Start {
    fn parse(text: &str) -> Option<Self> {
        let [loss, table_oid, time] = Vec::from_iter(text.split(' '))[..] else { return None };
        Some(Start { loss: loss.parse().ok()?, table_oid: table_oid.into(), time: time.into() })
    }

    fn text(&self) -> String {
        format!("{} {} {}", self.loss, self.table_oid, self.time)
    }
}

/// What a server says about its WAL. A managed service may hide it.
#[derive(Clone, Debug)]
pub(super) struct Wal {
    pub(super) timeline: String,
    was_replayed: bool,
}

/// What the tables and the server say.
struct Markers {
    /// The row `start` as it is stored.
    row: Option<String>,
    timeline: Option<String>,
    /// Of this server, with the stored mark.
    present: Start,
    wal: Option<Wal>,
    can_write: bool,
    lows: Vec<i64>,
    highest_counter: i64,
}

impl Markers {
    async fn read(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let wal = read_wal(connection).await?;
        let (row, timeline, table_oid, time, can_write, lows, highest_counter): (Option<String>, _, _, _, _, _, _) = query_as(
            "SELECT (SELECT value FROM tenure.meta WHERE name = 'start'), \
             (SELECT value FROM tenure.meta WHERE name = 'timeline'), \
             'tenure.kv'::regclass::oid::text, extract(epoch FROM pg_postmaster_start_time())::text, \
             has_table_privilege('tenure.kv', 'INSERT'), \
             ARRAY(SELECT low FROM tenure.feed ORDER BY p), (SELECT coalesce(max(n), 0) FROM tenure.feed)",
        )
        .fetch_one(connection)
        .await?;
        let loss = row.as_deref().and_then(Start::parse).map_or(0, |stored| stored.loss);
        let present = Start { loss, table_oid, time };
        Ok(Markers { row, timeline, present, wal, can_write, lows, highest_counter })
    }

    /// Whether another start has used the tables, and this one may lack its writes.
    fn show_loss(&self) -> bool {
        let wal = self.wal.as_ref();
        let has_timeline = wal.map(|wal| &wal.timeline) == self.timeline.as_ref();
        let Some(stored) = self.row.as_deref().and_then(Start::parse) else {
            return self.timeline.is_some() && !has_timeline;
        };
        let is_clean_restart = has_timeline && wal.is_some_and(|wal| !wal.was_replayed);
        stored.table_oid != self.present.table_oid
            || (stored.time != self.present.time && !is_clean_restart)
    }
}

pub(super) async fn read_wal(connection: &mut PgConnection) -> Result<Option<Wal>, sqlx::Error> {
    let wal = query_as(
        "SELECT left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_last_wal_replay_lsn() IS NOT NULL",
    );
    match wal.fetch_one(connection).await {
        Ok((timeline, was_replayed)) => Ok(Some(Wal { timeline, was_replayed })),
        Err(sqlx::Error::Database(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Marks a loss, unless another connection has, and reads the marks. A user who may only read marks nothing.
pub(super) async fn notice(
    connection: &mut PgConnection,
    marks: &LowMarks,
) -> Result<Result<(), ConnectError>, sqlx::Error> {
    let known = marks.loss();
    let mut markers = Markers::read(connection).await?;
    let is_loss = markers.show_loss() || markers.present.loss < known;
    if markers.can_write && (is_loss || markers.row.is_none()) {
        let mark = is_loss.then(|| marks.next_loss(markers.highest_counter));
        take_over(connection, &markers, mark).await?;
        markers = Markers::read(connection).await?;
    }
    Ok(marks.update(markers.lows, markers.present.loss))
}

/// Stores this start. With a mark, the counters jump over the lost revisions, and watches resynchronise. Concurrent calls wait for
/// the first one, and then find nothing to do.
async fn take_over(
    connection: &mut PgConnection,
    markers: &Markers,
    mark: Option<i64>,
) -> Result<(), sqlx::Error> {
    let start = Start { loss: mark.unwrap_or_default(), ..markers.present.clone() };
    query(
        "WITH taken AS (INSERT INTO tenure.meta AS m VALUES ('start', $1) \
           ON CONFLICT (name) DO UPDATE SET value = $1 WHERE m.value = $2 RETURNING 1), \
         timeline AS (INSERT INTO tenure.meta SELECT 'timeline', $3 FROM taken WHERE $3 IS NOT NULL \
           ON CONFLICT (name) DO UPDATE SET value = $3) \
         UPDATE tenure.feed SET n = greatest(n, $4), low = greatest(n, $4) \
         WHERE $4 IS NOT NULL AND EXISTS (SELECT FROM taken)",
    )
    .bind(start.text())
    .bind(&markers.row)
    .bind(markers.wal.as_ref().map(|wal| &wal.timeline))
    .bind(mark)
    .execute(connection)
    .await
    .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tables were last used by the start at time 1, on timeline 1.
    fn shows_loss(table_oid: &str, time: &str, wal: Option<(&str, bool)>) -> bool {
        let markers = Markers {
            row: Some("0 7 1".into()),
            timeline: Some("1".into()),
            present: Start { loss: 0, table_oid: table_oid.into(), time: time.into() },
            wal: wal
                .map(|(timeline, was_replayed)| Wal { timeline: timeline.into(), was_replayed }),
            can_write: true,
            lows: Vec::new(),
            highest_counter: 0,
        };
        markers.show_loss()
    }

    #[test]
    fn only_a_clean_restart_on_the_same_timeline_is_no_loss() {
        assert!(!shows_loss("7", "1", Some(("1", true))));
        assert!(!shows_loss("7", "1", None));
        assert!(!shows_loss("7", "2", Some(("1", false))));
        assert!(shows_loss("7", "2", Some(("1", true))));
        assert!(shows_loss("7", "2", Some(("2", false))));
        assert!(shows_loss("7", "2", None));
        assert!(shows_loss("8", "1", Some(("1", false))));
    }
}
