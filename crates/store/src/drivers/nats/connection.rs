//! The connection. The client library reconnects by itself and sends buffered requests afterwards. Therefore this
//! driver sends nothing while there is no connection, and the outcome of requests in flight when one breaks is
//! unknown.
//!
//! The server reports missing permissions outside of the request, which then gets no answer. These reports are
//! matched with the requests in flight.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::context::{self, PublishErrorKind};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::{self, Context, ErrorCode};
use async_nats::{
    Client, ConnectError, ConnectErrorKind, ConnectOptions, Event, Request, RequestErrorKind,
    ServerError,
};
use bytes::Bytes;
use tokio::sync::{broadcast, watch};

use super::super::crypto_provider;
use super::super::options::{self, jittered};
use super::super::silence::SilenceDetector;
use super::super::version::Version;
use super::setup::PORT;
use super::subjects;
use crate::{BadUrl, OpenError, StoreError, StoreUrl};

/// Concurrent writes.
const WRITES_MAX: usize = 1_024;
/// Attempts of one write while another write of the same subject is in flight.
const BUSY_RETRIES_MAX: u32 = 16;
/// Delay between these attempts, multiplied by their number.
const RETRY_DELAY: Duration = Duration::from_millis(2);
/// Reports of missing permissions that are buffered for requests.
const DENIALS_MAX: usize = 256;

/// Whether there is a connection, and how many have broken.
#[derive(Clone, Copy, Debug, Default)]
struct ConnectionStatus {
    is_up: bool,
    /// Also incremented when messages were dropped because this client was too slow.
    disconnects: u64,
}

/// A connection that reconnects by itself.
pub(super) struct NatsConnection {
    pub(super) client: Client,
    pub(super) streams: Context,
    url: StoreUrl,
    silence: SilenceDetector,
    status: watch::Receiver<ConnectionStatus>,
    /// The server's reports of missing permissions.
    denials: broadcast::Sender<Arc<str>>,
    /// Time limit of one request.
    pub(super) timeout: Duration,
}

/// Why a message was not stored.
#[derive(Debug)]
pub(super) enum PutError {
    /// Another message is the last one of the subject.
    Conflict,
    Error(StoreError),
}

impl NatsConnection {
    pub(super) async fn open(url: &StoreUrl, timeout: Duration) -> Result<Self, OpenError> {
        let changes =
            Arc::new(watch::Sender::new(ConnectionStatus { is_up: true, disconnects: 0 }));
        let status = changes.subscribe();
        let denials = broadcast::Sender::new(DENIALS_MAX);
        let permission_denied = denials.clone();
        let connecting = connect_options(url, timeout).await?.event_callback(move |event| {
            if let Event::ServerError(ServerError::Other(reported)) = &event {
                // There is no receiver while no request is in flight.
                let _ = permission_denied.send(reported.as_str().into());
            }
            update_status(&changes, &event);
            std::future::ready(())
        });
        let connecting = connecting.connect(url.addresses(PORT));
        let client = match tokio::time::timeout(timeout, connecting).await {
            Ok(connected) => connected.map_err(|error| cannot_connect(url, &error))?,
            Err(_) => {
                let why = timeout_message(timeout);
                return Err(OpenError::Unavailable { url: url.to_string(), why });
            }
        };
        let streams = jetstream::ContextBuilder::new()
            .timeout(timeout)
            .ack_timeout(timeout)
            .max_ack_inflight(WRITES_MAX)
            .build(client.clone());
        let silence = SilenceDetector::new(timeout);
        Ok(NatsConnection { client, streams, url: url.clone(), silence, status, denials, timeout })
    }

    /// Reconnects if the connection is silent. The pings of the client library would also give up a slow one.
    pub(super) async fn check(&self, unused: String) {
        let ping = self.run_read(&unused, self.flush(unused.clone()));
        let connect = Box::pin(Self::open(&self.url, self.timeout));
        // It fails only if the client has stopped.
        let replace = async |_| drop(self.client.force_reconnect().await);
        self.silence.check(ping, connect, replace).await;
    }

    /// The version of the connected server.
    pub(super) fn version(&self) -> Version {
        Version::read(&self.client.server_info().version).unwrap_or_default()
    }

    /// The number of connections that have broken so far.
    pub(super) fn disconnects(&self) -> u64 {
        self.status.borrow().disconnects
    }

    /// Waits until more connections have broken than this number.
    pub(super) async fn disconnected_since(&self, disconnects: u64) {
        let mut status = self.status.clone();
        let broken = status.wait_for(|status| status.disconnects != disconnects).await.is_ok();
        if !broken {
            // No more reports will come; the time limit ends the request.
            std::future::pending().await
        }
    }

    /// Waits for a connection and returns the number of broken ones before it. Nothing was sent if this fails.
    async fn wait_until_connected(&self) -> Result<u64, StoreError> {
        let mut status = self.status.clone();
        let wait_until_connected = status.wait_for(|status| status.is_up);
        match tokio::time::timeout(self.timeout, wait_until_connected).await {
            Ok(Ok(status)) => Ok(status.disconnects),
            Ok(Err(_)) => {
                Err(StoreError::Unavailable("the connection to NATS has been closed".into()))
            }
            Err(_) => Err(StoreError::Unavailable(timeout_message(self.timeout))),
        }
    }

    /// Runs a read at a subject within the time limit. Errors mean that it had no effect.
    pub(super) async fn run_read<T>(
        &self,
        subject: &str,
        asking: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.run(subject, asking, StoreError::Unavailable).await
    }

    /// Runs a write at a subject within the time limit. Errors mean that it may have happened.
    pub(super) async fn run_write<T>(
        &self,
        subject: &str,
        telling: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.run(subject, telling, StoreError::Unknown).await
    }

    /// Waits until the server has read all earlier messages: it answers at once that the unused subject has no
    /// responders.
    pub(super) async fn flush(&self, unused: String) -> Result<(), StoreError> {
        let request = Request::new().timeout(Some(self.timeout));
        match self.client.send_request(unused, request).await {
            Err(error) if error.kind() != RequestErrorKind::NoResponders => {
                Err(StoreError::Unknown(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    async fn run<T>(
        &self,
        subject: &str,
        doing: impl Future<Output = Result<T, StoreError>>,
        failed: fn(String) -> StoreError,
    ) -> Result<T, StoreError> {
        let disconnects = self.wait_until_connected().await?;
        let denials = self.denials.subscribe();
        tokio::select! {
            done = doing => done,
            permission_denied = permission_denied(denials, subject, failed) => Err(permission_denied),
            () = self.disconnected_since(disconnects) => Err(failed("the connection to NATS broke".into())),
            () = tokio::time::sleep(self.timeout) => Err(failed(timeout_message(self.timeout))),
        }
    }

    /// Stores a message if the last one of its subject has this number (0: if there is none).
    pub(super) async fn put(
        &self,
        subject: &str,
        value: Option<&Bytes>,
        over: u64,
    ) -> Result<u64, PutError> {
        for attempt in 1..=BUSY_RETRIES_MAX {
            if let Some(settled) = self.put_once(subject, value, over).await {
                return settled;
            }
            // This may be our own previous write, which is acknowledged before the stream has finished it.
            tokio::time::sleep(jittered(RETRY_DELAY * attempt)).await;
        }
        let why = format!(
            "{BUSY_RETRIES_MAX} attempts conflicted with another write of `{subject}`; try again"
        );
        Err(PutError::Error(StoreError::Unavailable(why)))
    }

    /// One attempt of `put`; `None` if another write of the subject was in flight, so that nothing was compared.
    async fn put_once(
        &self,
        subject: &str,
        value: Option<&Bytes>,
        over: u64,
    ) -> Option<Result<u64, PutError>> {
        let message = PublishMessage::build()
            .payload(value.cloned().unwrap_or_default())
            .headers(subjects::headers(value, over));
        let storing = async {
            let sent = match self.streams.send_publish(subject.to_owned(), message).await {
                Ok(sent) => sent.await,
                Err(error) => Err(error),
            };
            Ok(match sent {
                Ok(stored) => Some(Ok(stored.sequence)),
                Err(error) => put_error(&error).map(Err),
            })
        };
        self.run_write(subject, storing)
            .await
            .unwrap_or_else(|error| Some(Err(PutError::Error(error))))
    }
}

fn update_status(changes: &watch::Sender<ConnectionStatus>, event: &Event) {
    changes.send_if_modified(|status| {
        match event {
            Event::Connected => status.is_up = true,
            Event::Disconnected | Event::Closed => {
                *status = ConnectionStatus { is_up: false, disconnects: status.disconnects + 1 };
            }
            Event::SlowConsumer(_) => status.disconnects += 1,
            _ => return false,
        }
        true
    });
}

pub(super) fn timeout_message(timeout: Duration) -> String {
    format!("no answer within {} s", timeout.as_secs_f64())
}

/// Waits until the server reports that the user lacks this permission.
async fn permission_denied(
    mut denials: broadcast::Receiver<Arc<str>>,
    subject: &str,
    failed: fn(String) -> StoreError,
) -> StoreError {
    loop {
        match denials.recv().await {
            Ok(reported) => {
                if let Some(error) = parse_denial(&reported, subject, failed) {
                    return error;
                }
            }
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            // The client has stopped: the time limit ends the request.
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}

/// What a report such as `Permissions Violation for Publish to "SUBJECT"` means for a request at this subject.
fn parse_denial(
    reported: &str,
    subject: &str,
    failed: fn(String) -> StoreError,
) -> Option<StoreError> {
    let what = reported.strip_prefix("Permissions Violation for ")?;
    if what.starts_with("Subscription to \"_INBOX.") {
        // The request itself is allowed, so the message may have been stored.
        let why = "the user may not subscribe to `_INBOX.>`, which receives the answers: grant \
            that permission in NATS"
            .to_owned();
        return Some(match failed(why) {
            StoreError::Unavailable(why) => StoreError::Refused(why),
            unknown => unknown,
        });
    }
    let action = ["Publish", "Subscription"]
        .into_iter()
        .find(|action| what.starts_with(&format!("{action} to \"{subject}\"")))?;
    let action = if action == "Publish" { "publish" } else { "subscribe" };
    Some(StoreError::Refused(format!(
        "the user may not {action} to `{subject}`: grant that permission in NATS"
    )))
}

/// The meaning of an error of the client library for a message; `None` if another write is in flight.
fn put_error(error: &context::PublishError) -> Option<PutError> {
    let why = error.to_string();
    let reported = std::error::Error::source(&error)
        .and_then(|source| source.downcast_ref::<jetstream::Error>());
    if let Some(reported) = reported {
        return classify_response(reported.code(), reported.error_code(), why);
    }
    Some(PutError::Error(match error.kind() {
        PublishErrorKind::StreamNotFound | PublishErrorKind::MaxAckPending => {
            StoreError::Unavailable(why)
        }
        PublishErrorKind::MaxPayloadExceeded => StoreError::Refused(why),
        _ => StoreError::Unknown(why),
    }))
}

/// The meaning of the stream's error; `None` if another write is in flight. A write certainly did not happen only if
/// the error comes before the message is proposed to the replicas, or if all replicas decide alike.
fn classify_response(status: usize, code: ErrorCode, why: String) -> Option<PutError> {
    Some(PutError::Error(match code {
        ErrorCode::STREAM_WRONG_LAST_SEQUENCE => return Some(PutError::Conflict),
        ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT => return None,
        // The stream's queue is full.
        ErrorCode::STREAM_TOO_MANY_REQUESTS => StoreError::Unavailable(why),
        // No specific error code: the leader could not propose the message.
        ErrorCode(0) if status == 503 => StoreError::Unavailable(why),
        ErrorCode::ACCOUNT_RESOURCES_EXCEEDED => StoreError::Full { why, is_unknown: false },
        ErrorCode::INSUFFICIENT_RESOURCES | ErrorCode::STORAGE_RESOURCES_EXCEEDED => {
            StoreError::Full { why, is_unknown: true }
        }
        // The code stands for any failure of the stream's storage.
        ErrorCode::STREAM_STORE_FAILED
            if why.contains("maximum bytes exceeded") || why.contains("no space left") =>
        {
            StoreError::Full { why, is_unknown: true }
        }
        ErrorCode::NO_LIMITS
        | ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM
        | ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM
        | ErrorCode::STREAM_NOT_MATCH
        | ErrorCode::STREAM_SEALED => StoreError::Refused(why),
        _ => StoreError::Unknown(why),
    }))
}

/// The error of a failed read.
pub(super) fn unavailable(error: impl std::fmt::Display) -> StoreError {
    StoreError::Unavailable(error.to_string())
}

/// Whether an error says that JetStream is not enabled.
pub(super) fn is_jetstream_disabled(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut source = Some(error);
    while let Some(error) = source {
        let request = error.downcast_ref::<context::RequestError>();
        let reported = error.downcast_ref::<jetstream::Error>().map(jetstream::Error::error_code);
        if request.is_some_and(|request| request.kind() == context::RequestErrorKind::NoResponders)
            || reported == Some(ErrorCode::JETSTREAM_NOT_ENABLED)
            || reported == Some(ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT)
        {
            return true;
        }
        source = error.source();
    }
    false
}

/// Whether the driver also uses the addresses that the servers report of each other.
pub(super) fn discovers(url: &StoreUrl) -> Result<bool, BadUrl> {
    match url.option("discover") {
        None | Some("on") => Ok(true),
        Some("off") => Ok(false),
        Some(other) => {
            let why = format!("must be `on` or `off`, not `{other}`");
            Err(BadUrl::Part { part: "the option `discover`", why })
        }
    }
}

async fn connect_options(url: &StoreUrl, timeout: Duration) -> Result<ConnectOptions, OpenError> {
    // Servers are tried one after the other; a silent one must leave time for the next.
    let servers = u32::try_from(url.hosts.len().max(1)).unwrap_or(1);
    let mut connecting = ConnectOptions::new()
        .name("tenure")
        .connection_timeout(timeout / (servers + 1))
        .request_timeout(Some(timeout))
        .ping_interval(timeout);
    if !discovers(url)? {
        connecting = connecting.ignore_discovered_servers();
    }
    if let Some(user) = &url.user {
        let password = url.password.clone().unwrap_or_default();
        connecting = connecting.user_and_password(user.clone(), password);
    }
    if let Some(token) = url.token() {
        // A server has either users or a token, and ignores the other.
        connecting = connecting.token(token.into());
    }
    let part = "the option `credentials`";
    if let Some(text) = options::file(url, "credentials", part)? {
        let read = connecting.credentials(&String::from_utf8_lossy(&text));
        let why = |error| format!("names a file that cannot be used: {error}");
        connecting = read.map_err(|error| BadUrl::Part { part, why: why(error) })?;
    }
    // The client library reads the files itself; reading them here first gives better error messages.
    if options::tls(url)?.is_some() {
        crypto_provider::install_default();
        connecting = connecting.require_tls(true);
        if let Some(authority) = url.option("ca") {
            connecting = connecting.add_root_certificates(PathBuf::from(authority));
        }
        if let (Some(certificate), Some(key)) = (url.option("cert"), url.option("key")) {
            connecting = connecting.add_client_certificate(certificate.into(), key.into());
        }
    }
    Ok(connecting)
}

fn cannot_connect(url: &StoreUrl, error: &ConnectError) -> OpenError {
    let (url, why) = (url.to_string(), error.to_string());
    match error.kind() {
        ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
            OpenError::Credentials { url, why }
        }
        ConnectErrorKind::Tls => OpenError::Unfit { url, why },
        _ => OpenError::Unavailable { url, why },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_error_is_matched_by_subject() {
        let reported = "Permissions Violation for Publish to \"$KV.t.a\"";
        let told = |subject, failed| parse_denial(reported, subject, failed);
        let refused = told("$KV.t.a", StoreError::Unknown);
        assert!(matches!(&refused, Some(StoreError::Refused(why)) if why.contains("$KV.t.a")));
        assert_eq!(told("$KV.t", StoreError::Unknown), None);
        assert_eq!(told("$KV.t.a.b", StoreError::Unknown), None);
        assert_eq!(
            parse_denial("maximum connections exceeded", "$KV.t.a", StoreError::Unknown),
            None
        );
    }

    #[test]
    fn only_writes_that_were_never_proposed_are_unavailable() {
        let classify_response =
            |status, code| classify_response(status, ErrorCode(code), "as told".into());
        assert!(matches!(classify_response(400, 10_071), Some(PutError::Conflict)));
        assert!(classify_response(400, 10_164).is_none());
        // Too many requests; no leader.
        for (status, code) in [(429, 10_167), (503, 0)] {
            let told = classify_response(status, code);
            assert!(
                matches!(told, Some(PutError::Error(StoreError::Unavailable(_)))),
                "{code}: {told:?}"
            );
        }
        let full = classify_response(503, 10_023);
        assert!(matches!(full, Some(PutError::Error(StoreError::Full { is_unknown: true, .. }))));
        // An unexpected position in the log; a failed store; a code of a later version.
        for (status, code) in [(503, 10_063), (503, 10_077), (400, 10_999)] {
            let told = classify_response(status, code);
            assert!(
                matches!(told, Some(PutError::Error(StoreError::Unknown(_)))),
                "{code}: {told:?}"
            );
        }
        assert!(matches!(
            classify_response(400, 10_054),
            Some(PutError::Error(StoreError::Refused(_)))
        ));
    }

    #[test]
    fn without_inbox_permission_writes_are_unknown_and_reads_refused() {
        let reported = "Permissions Violation for Subscription to \"_INBOX.abc.*\"";
        let write = parse_denial(reported, "$KV.t.a", StoreError::Unknown);
        assert!(matches!(write, Some(StoreError::Unknown(_))), "{write:?}");
        let read = parse_denial(reported, "$JS.API.INFO", StoreError::Unavailable);
        assert!(matches!(read, Some(StoreError::Refused(_))), "{read:?}");
    }
}
