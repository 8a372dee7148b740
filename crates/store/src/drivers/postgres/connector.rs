//! Connects to the primary among several hosts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::try_join;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sqlx::error::DatabaseError;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, Row, raw_sql};
use tokio::net::lookup_host;

use super::{login, losses, pooler, statements, warnings};
use crate::drivers::sql::{
    Connect, ConnectError, Host, HostSettings, Hosts, LowMarks, apply_settings, connect_for_guard,
};
use crate::encryption::Encryption;
use crate::url::StoreUrl;

const PORT: u16 = 5432;

/// One server, which must be the primary.
#[derive(Clone)]
pub(super) struct PgHost {
    pub(super) options: PgConnectOptions,
    /// Set when it is known that each connection has its own session.
    has_own_sessions: Arc<AtomicBool>,
}

/// The hosts of the URL.
pub(super) type PgHosts = Hosts<PgHost>;

/// Connects to the primary among the hosts of a URL, without the driver's settings and time limit.
pub async fn connect_to_postgres(url: &StoreUrl) -> sqlx::Result<PgConnection> {
    connect_for_guard::<PgHost>(url).await
}

/// The client library reads the password file, and takes `options` unchanged, only when it parses a URL.
fn library_options(url: &StoreUrl, settings: &HostSettings<'_>) -> PgConnectOptions {
    let mut text = format!("postgres://?port={}", settings.port.unwrap_or(PORT));
    for (name, value) in [
        // The password file has this name for a Unix socket.
        ("host", Some(if settings.host.starts_with('/') { "localhost" } else { settings.host })),
        ("user", Some(settings.user)),
        ("password", settings.password),
        ("dbname", Some(settings.database)),
        ("options", url.option("options")),
    ] {
        let encoded = value.map(|value| utf8_percent_encode(value, NON_ALPHANUMERIC));
        text.extend(encoded.map(|value| format!("&{name}={value}")));
    }
    text.parse().expect("these options can have any value")
}

#[async_trait]
impl Host for PgHost {
    type Connection = PgConnection;

    fn new(url: &StoreUrl, settings: &HostSettings<'_>) -> Self {
        let mode = match settings.encryption {
            Encryption::Verified | Encryption::VerifiedAuthority => PgSslMode::VerifyFull,
            Encryption::Required => PgSslMode::Require,
            Encryption::Preferred => PgSslMode::Prefer,
            Encryption::Disabled => PgSslMode::Disable,
        };
        let mut options = library_options(url, settings)
            .application_name(url.option("application_name").unwrap_or("tenure"))
            .ssl_mode(mode)
            // PgBouncer rejects this startup parameter. It affects only the text format of numbers.
            .extra_float_digits(None);
        if std::env::var("PGSSLROOTCERT").is_ok_and(|file| file == "system") {
            // The client library would look for a file of that name.
            options = options.ssl_root_cert_from_pem(Vec::new());
        }
        let options = apply_settings!(options, settings, ssl_root_cert_from_pem);
        PgHost { options, has_own_sessions: Arc::default() }
    }

    async fn log_in(&self) -> Result<PgConnection, sqlx::Error> {
        let options = &self.options;
        if std::env::var_os("PGHOSTADDR").is_none() || options.get_socket().is_some() {
            return login::log_in(options.clone()).await;
        }
        // The client library would connect to the address in that variable, whatever the URL says. Only another
        // address overrides it.
        let mut last = Err(std::io::Error::other("the host has no address").into());
        for address in lookup_host((options.get_host(), options.get_port())).await? {
            last = login::log_in(options.clone().hostaddr(address.ip())).await;
            if !matches!(last, Err(sqlx::Error::Io(_))) {
                break;
            }
        }
        last
    }

    async fn check_role(&self, connection: &mut PgConnection) -> Result<(), ConnectError> {
        // Not a prepared statement: a pooler that shares sessions would confuse it with that of another client.
        let role = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only')";
        let role = connection.fetch_one(raw_sql(role)).await?;
        let (is_replica, read_only): (bool, String) = (role.try_get(0)?, role.try_get(1)?);
        if is_replica {
            let why =
                format!("{} is a replica: the URL must name the primary", self.options.get_host());
            return Err(ConnectError::Unsuitable(why));
        }
        if read_only == "on" {
            let why = format!(
                "{} accepts no writes: default_transaction_read_only is on for the server or \
                 this user; turn it off",
                self.options.get_host()
            );
            return Err(ConnectError::Unsuitable(why));
        }
        Ok(())
    }

    /// The server's time limits are shorter than ours: a statement that takes too long certainly fails, and is not
    /// executed after the client has given up.
    async fn connect(&self, timeout: Duration) -> Result<PgConnection, ConnectError> {
        let mut connection = if self.has_own_sessions.load(Ordering::Relaxed) {
            self.log_in().await?
        } else {
            let (mut one, two) = try_join(self.log_in(), self.log_in()).await?;
            pooler::check(&mut one, two).await?;
            self.has_own_sessions.store(true, Ordering::Relaxed);
            one
        };
        self.check_role(&mut connection).await?;
        let settings = format!(
            "SET statement_timeout = {}; SET lock_timeout = {}; \
             SET default_transaction_isolation = 'read committed'; SET client_min_messages = warning; \
             SET quote_all_identifiers = off; SELECT current_setting('synchronous_standby_names') <> ''",
            (timeout * 4 / 5).as_millis(),
            (timeout / 4).as_millis(),
        );
        let has_standbys: bool =
            connection.fetch_one(raw_sql(AssertSqlSafe(settings))).await?.try_get(0)?;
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

/// Creates the pooled connections. Each looks for a [loss](losses) of writes.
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
        losses::notice(&mut connection, &self.low_marks).await??;
        Ok(connection)
    }

    fn target(&self) -> Option<(u64, u64)> {
        Some(self.low_marks.target())
    }

    fn is_not_primary(error: &sqlx::Error) -> bool {
        PgHost::is_not_primary(error)
    }

    /// `lock_timeout` and `statement_timeout`. The only explicit transaction, the barrier, reports its errors otherwise.
    fn is_wait_timeout(error: &dyn DatabaseError) -> bool {
        matches!(error.code().as_deref(), Some("55P03" | "57014"))
    }
}
