//! Connects to the primary among several hosts.

use std::time::Duration;

use async_trait::async_trait;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, Row, raw_sql};

use super::{login, statements, warnings};
use crate::drivers::sql::{
    Connect, ConnectError, Encryption, Host, Hosts, LowMarks, apply_settings,
};
use crate::url::{BadUrl, StoreUrl};

const PORT: u16 = 5432;

/// One server, which must be the primary.
#[derive(Clone)]
pub(super) struct PgHost(pub(super) PgConnectOptions);

/// The hosts of the URL.
pub(super) type PgHosts = Hosts<PgHost>;

impl PgHosts {
    pub(super) fn of(url: &StoreUrl, timeout: Duration) -> Result<Self, BadUrl> {
        let example = "postgres://user:password@host:5432/database";
        Hosts::from_url(url, example, timeout, |settings| {
            let mode = match settings.encryption {
                Encryption::Verified => PgSslMode::VerifyFull,
                Encryption::Preferred => PgSslMode::Prefer,
                Encryption::Disabled => PgSslMode::Disable,
            };
            let options = PgConnectOptions::new_without_pgpass()
                .port(settings.port.unwrap_or(PORT))
                .application_name("tenure")
                .ssl_mode(mode)
                // PgBouncer rejects this startup parameter. It affects only the text format of numbers.
                .extra_float_digits(None);
            PgHost(apply_settings!(options, settings, ssl_root_cert_from_pem))
        })
    }
}

#[async_trait]
impl Host for PgHost {
    type Connection = PgConnection;

    /// The server's time limits are shorter than ours: a statement that takes too long certainly fails, and is not
    /// executed after the client has given up.
    async fn connect(&self, timeout: Duration) -> Result<PgConnection, ConnectError> {
        let mut connection = login::log_in(self.0.clone()).await?;
        let settings = format!(
            "SET statement_timeout = {}; SET lock_timeout = {}; \
             SET default_transaction_isolation = 'read committed'; SET client_min_messages = warning",
            (timeout * 4 / 5).as_millis(),
            (timeout / 4).as_millis(),
        );
        connection.execute(raw_sql(AssertSqlSafe(settings))).await?;
        // Not a prepared statement: a pooler that shares sessions would confuse it with that of another client.
        let role = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only'), \
                    current_setting('synchronous_standby_names') <> ''";
        let role = connection.fetch_one(raw_sql(role)).await?;
        let (is_replica, read_only): (bool, String) = (role.try_get(0)?, role.try_get(1)?);
        if is_replica {
            let why = format!("{} is a replica: name the primary", self.0.get_host());
            return Err(ConnectError::Unsuitable(why));
        }
        if read_only == "on" {
            let why = format!(
                "{} accepts no writes: default_transaction_read_only is on for the server or this \
                user",
                self.0.get_host()
            );
            return Err(ConnectError::Unsuitable(why));
        }
        let has_standbys: bool = role.try_get(2)?;
        if has_standbys {
            warnings::require();
        }
        statements::sync_commits(&mut connection).await?;
        Ok(connection)
    }

    /// The server rejects writes, as an old primary does after a switchover.
    fn is_not_primary(error: &sqlx::Error) -> bool {
        error.as_database_error().and_then(|error| error.code()).as_deref() == Some("25006")
    }
}

/// Creates the pooled connections. The first connection to a standby that took over advances the counters.
pub(super) struct PgConnector {
    pub(super) hosts: PgHosts,
    pub(super) low_marks: LowMarks,
}

#[async_trait]
impl Connect for PgConnector {
    type Connection = PgConnection;

    async fn connect(&self) -> Result<PgConnection, ConnectError> {
        let mut connection = self.hosts.connect().await?;
        statements::fix_plans(&mut connection).await?;
        if let Some(timeline) = statements::timeline(&mut connection).await?
            && statements::is_other_timeline(&mut connection, &timeline).await?
        {
            statements::skip_lost_revisions(&mut connection, &timeline).await?;
        }
        self.low_marks.update(statements::read_low_marks(&mut connection).await?);
        Ok(connection)
    }

    fn is_not_primary(error: &sqlx::Error) -> bool {
        PgHost::is_not_primary(error)
    }
}
