//! One connection to one server. Broken connections are replaced, not repaired, so that nothing is sent twice and
//! every new connection reads the server's run id.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::io::tcp::TcpSettings;
use ::redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, IntoConnectionInfo,
    ProtocolVersion, PushInfo, PushKind, RedisConnectionInfo, RedisError, TlsCertificates, Value,
    cmd,
};
use tokio::time::{Instant, timeout_at};

use super::error::CommandError;
use super::scripts;
use crate::drivers::crypto_provider;
use crate::drivers::options::Tls;
use crate::drivers::silence::{SILENT, SilenceDetector};

/// Connections that may be tried within the time limit of one request: to a sentinel and to its master, each twice.
const CONNECTS_IN_REQUEST: u32 = 4;

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// User, password, TLS settings and time limits.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) database: i64,
    pub(super) tls: Option<Tls>,
    pub(super) timeout: Duration,
    /// Of all connections with this login.
    pub(super) silence: Arc<SilenceDetector>,
}

impl Login {
    pub(super) fn client(
        &self,
        address: &Address,
        protocol: ProtocolVersion,
    ) -> Result<Client, RedisError> {
        let (host, port) = (address.host.clone(), address.port);
        let server_address = match self.tls {
            None => ConnectionAddr::Tcp(host, port),
            Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
        };
        let mut login_settings =
            RedisConnectionInfo::default().set_protocol(protocol).set_db(self.database);
        if let Some(user) = &self.user {
            login_settings = login_settings.set_username(user);
        }
        if let Some(password) = &self.password {
            login_settings = login_settings.set_password(password);
        }
        let settings = TcpSettings::default().set_nodelay(true);
        let info = server_address
            .into_connection_info()?
            .set_redis_settings(login_settings)
            .set_tcp_settings(settings);
        let Some(tls) = &self.tls else { return Client::open(info) };
        crypto_provider::install_default();
        let client_tls = tls
            .identity
            .clone()
            .map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key });
        let certificates = TlsCertificates { client_tls, root_cert: tls.authority.clone() };
        Client::build_with_tls(info, certificates)
    }

    /// Connects. `on_push` receives push messages and must not block.
    pub(super) async fn connect(
        &self,
        address: &Address,
        on_push: impl Fn(PushInfo) + Send + Sync + 'static,
    ) -> Result<MultiplexedConnection, CommandError> {
        let failed = |error: RedisError| CommandError::connecting(address, &error);
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(self.timeout / CONNECTS_IN_REQUEST))
            .set_response_timeout(None)
            .set_push_sender(move |info| {
                on_push(info);
                Ok::<(), ()>(())
            });
        let client = self.client(address, ProtocolVersion::RESP3).map_err(failed)?;
        client.get_multiplexed_async_connection_with_config(&config).await.map_err(failed)
    }
}

/// A connection for requests.
pub(super) struct RedisConnection {
    connection: MultiplexedConnection,
    broken: Arc<AtomicBool>,
    silence: Arc<SilenceDetector>,
    timeout: Duration,
    /// The server's run id, which changes with every start.
    pub(super) run: String,
    /// The server's `INFO` at the time of connecting.
    pub(super) info: String,
}

impl RedisConnection {
    /// Connects, reads the server's `INFO`, and loads the scripts.
    pub(super) async fn open(
        login: &Login,
        address: &Address,
    ) -> Result<RedisConnection, CommandError> {
        let broken = Arc::new(AtomicBool::new(false));
        let closed = broken.clone();
        let on_push = move |info: PushInfo| {
            if info.kind == PushKind::Disconnection {
                closed.store(true, Ordering::Release);
            }
        };
        let connection = login.connect(address, on_push).await?;
        let mut connection = RedisConnection {
            connection,
            broken,
            silence: login.silence.clone(),
            timeout: login.timeout,
            run: String::new(),
            info: String::new(),
        };
        // Nothing here changes stored data, so no failure is ambiguous.
        connection.initialize().await.map_err(|failure| match failure {
            CommandError::OutcomeUnknown(why) => CommandError::NotExecuted(why),
            CommandError::Refused(why) => CommandError::Credentials(why),
            other => other,
        })?;
        Ok(connection)
    }

    async fn initialize(&mut self) -> Result<(), CommandError> {
        let deadline = Instant::now() + self.timeout;
        let info = self.send(&cmd("INFO"), deadline).await?;
        self.info = text_of(&info).unwrap_or_default().to_owned();
        self.run = required_field(&self.info, "run_id")?.to_owned();
        if info_field(&self.info, "loading") == Some("1") {
            return Err(CommandError::NotExecuted("Redis is loading its data; try again".into()));
        }
        if !self.is_master() {
            return Ok(());
        }
        for script in scripts::all() {
            self.send(&script.load(), deadline).await?;
        }
        Ok(())
    }

    pub(super) fn is_master(&self) -> bool {
        info_field(&self.info, "role") == Some("master")
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }

    /// Causes the next request to open a new connection.
    pub(super) fn discard(&self) {
        self.broken.store(true, Ordering::Release);
    }

    /// Like `send`, with the time limit of a request.
    pub(super) async fn send_in_time(&self, command: &Cmd) -> Result<Value, CommandError> {
        self.send(command, Instant::now() + self.timeout).await
    }

    /// Sends a command and waits for the answer.
    pub(super) async fn send(
        &self,
        command: &Cmd,
        deadline: Instant,
    ) -> Result<Value, CommandError> {
        let mut connection = self.connection.clone();
        let reply = self.silence.unless_silent(command.query_async::<Value>(&mut connection));
        match timeout_at(deadline, reply).await {
            Ok(Some(Ok(reply))) => Ok(reply),
            Ok(None) => Err(CommandError::OutcomeUnknown(SILENT.into())),
            Ok(Some(Err(error))) => {
                let failure = CommandError::after_sending(&error);
                if matches!(failure, CommandError::OutcomeUnknown(_) | CommandError::ScriptMissing)
                {
                    self.discard();
                }
                Err(failure)
            }
            Err(_) => {
                self.discard();
                let seconds = self.timeout.as_secs_f64();
                Err(CommandError::OutcomeUnknown(format!("no answer within {seconds} s")))
            }
        }
    }
}

/// A field of the server's `INFO`.
pub(super) fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Like `info_field`, for fields that guarantees depend on. Without a run id, a server that restarted with old data
/// would not be noticed.
pub(super) fn required_field<'a>(info: &'a str, name: &str) -> Result<&'a str, CommandError> {
    info_field(info, name).filter(|info_field| !info_field.is_empty()).ok_or_else(|| {
        CommandError::Unfit(format!(
            "its answer to `INFO` lacks `{name}`, which Redis and Valkey always report: use one of \
            them"
        ))
    })
}

/// A string in an answer.
pub(super) fn text_of(value: &Value) -> Option<&str> {
    match value {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text),
        _ => None,
    }
}

/// A number in an answer, which may be encoded as text.
pub(super) fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        other => text_of(other)?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_required_field_is_rejected() {
        let info = "# Server\r\nredis_version:7.4.0\r\nrun_id:\r\n";
        assert_eq!(required_field(info, "redis_version"), Ok("7.4.0"));
        for missing in ["run_id", "role"] {
            assert!(
                matches!(required_field(info, missing), Err(CommandError::Unfit(_))),
                "{missing}"
            );
        }
    }
}
