//! The members of a cluster, and the choice of the member that gets the requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::select_ok;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt, TryFutureExt};
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use super::error::EtcdError;
use super::protocol::{AuthenticateRequest, AuthenticateResponse, WatchRequest, WatchResponse};
use crate::drivers::options::{self, Tls, jittered};
use crate::drivers::silence::{SILENT, SilenceDetector};
use crate::drivers::single_flight::SingleFlight;
use crate::{BadUrl, StoreUrl};

pub(super) const PORT: u16 = 2379;
/// The HTTP/2 window of a connection. A watch that is not read takes 2 MiB of it, and a full window blocks all responses.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// Interval between keepalive pings. They are HTTP/2 pings, which etcd allows every 5 s, and are sent only while a
/// request or a watch is open: etcd closes connections that send pings while idle. Idle connections rely on TCP
/// keepalive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Rounds through all members for requests that were certainly not executed.
const ROUNDS_MAX: u32 = 4;
/// Delay before the second round; later ones wait longer. An election takes about a second.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// When all members are asked, the others get this much more time than the fastest one. A switch waits as long for one.
const SLOW_MEMBERS_MAX: Duration = Duration::from_millis(500);
/// The largest answer: a page of the largest values.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// Connections to the members. They are opened when needed and reopened by themselves.
pub(super) struct Members {
    endpoints: Vec<Endpoint>,
    /// One for each endpoint.
    channels: Mutex<Arc<[Channel]>>,
    silence: SilenceDetector,
    /// The member that gets the requests and the watches.
    current: watch::Sender<usize>,
    /// The latest term of Raft that a watch has seen; 0 before the first.
    term: watch::Sender<u64>,
    user: Option<User>,
    logins: SingleFlight<Token, EtcdError>,
    pub(super) timeout: Duration,
}

/// The token of a login, which every later request contains.
type Token = MetadataValue<Ascii>;

#[derive(Clone)]
struct User {
    name: String,
    password: String,
}

/// How far a request got, in case it times out.
struct RequestProgress {
    /// The member that gets the request.
    member: AtomicUsize,
    /// From here on, the request may be executed.
    is_sent: AtomicBool,
}

impl RequestProgress {
    fn at(member: usize) -> Self {
        RequestProgress { member: AtomicUsize::new(member), is_sent: AtomicBool::new(false) }
    }
}

impl Members {
    /// Reads the members from a URL. Opens no connection.
    pub(super) fn of(url: &StoreUrl) -> Result<Self, BadUrl> {
        let timeout = options::timeout(url)?;
        let tls = options::tls(url)?;
        let addresses = url.addresses(PORT);
        if addresses.is_empty() {
            let why = "is missing: write etcd://HOST".into();
            return Err(BadUrl::Part { part: "the host", why });
        }
        let endpoints: Vec<_> = addresses
            .iter()
            .map(|address| {
                endpoint(address, tls.as_ref(), timeout, time_slice(timeout, addresses.len()))
            })
            .collect::<Result<_, _>>()?;
        let user = url.user.clone().map(|name| {
            let password = url.password.clone().unwrap_or_default();
            User { name, password }
        });
        Ok(Members {
            channels: Mutex::new(channels(&endpoints)),
            endpoints,
            silence: SilenceDetector::new(timeout),
            current: watch::Sender::new(0),
            term: watch::Sender::new(0),
            user,
            logins: SingleFlight::new(),
            timeout,
        })
    }

    /// Sends a request to a member, and to others if that one certainly did not execute it.
    pub(super) async fn call<Q, A>(&self, path: &'static str, message: Q) -> Result<A, EtcdError>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let progress = RequestProgress::at(self.current());
        let result = self.silence.unless_silent(self.call_any(path, message, &progress));
        let mut elections = self.term.subscribe();
        let result = async {
            tokio::select! {
                biased;
                result = result => result.ok_or(SILENT),
                _ = elections.changed() => Err("etcd has elected another leader"),
            }
        };
        let why = match tokio::time::timeout(self.timeout, result).await {
            Ok(Ok(result)) => return result,
            Ok(Err(why)) => why.to_owned(),
            Err(_) => {
                // Compares with the member that was used: of many requests that time out together, only the first
                // changes the member.
                self.switch_from(progress.member.load(Ordering::Relaxed)).await;
                format!("no answer within {} s", self.timeout.as_secs_f64())
            }
        };
        let is_sent = progress.is_sent.load(Ordering::Relaxed);
        Err(if is_sent { EtcdError::OutcomeUnknown(why) } else { EtcdError::NotExecuted(why) })
    }

    /// A new term ends all requests in flight, because etcd does not answer those that it has passed to a dead leader. A busy
    /// server has too many of them to send a copy of each in time.
    pub(super) fn note_term(&self, term: u64) {
        self.term.send_if_modified(|known| {
            let is_new = *known != 0 && *known < term;
            *known = term.max(*known);
            is_new
        });
    }

    /// If the connection to the current member is silent, replaces all, and moves to the first member that answers.
    pub(super) async fn check_connections(&self) {
        let new = channels(&self.endpoints);
        let pings = new.iter().enumerate().map(|(member, channel)| {
            ping(channel.clone(), Request::new(())).map_ok(move |()| member).boxed()
        });
        let connect = tokio::time::timeout(self.timeout, select_ok(pings));
        let connect = async { connect.await.map_err(drop)?.map(|(member, _)| member) };
        let replace = async |member| {
            *self.channels.lock() = new.clone();
            self.prefer(member);
        };
        let ping = ping(self.channel(self.current()), Request::new(()));
        self.silence.check(ping, connect, replace).await;
    }

    async fn call_any<Q, A>(
        &self,
        path: &'static str,
        message: Q,
        progress: &RequestProgress,
    ) -> Result<A, EtcdError>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let mut last = EtcdError::NotExecuted("no member of etcd could be reached".into());
        for round in 0..ROUNDS_MAX {
            if round > 0 {
                tokio::time::sleep(jittered(RETRY_DELAY * (1 << round))).await;
            }
            for _ in 0..self.endpoints.len() {
                let member = self.current();
                progress.member.store(member, Ordering::Relaxed);
                last = match self.call_member(member, path, message.clone(), progress).await {
                    Ok(response) => return Ok(response),
                    // The next attempt uses a new token.
                    Err(failure @ EtcdError::InvalidToken(_)) if self.user.is_some() => failure,
                    Err(EtcdError::InvalidToken(_)) => return Err(credentials_required()),
                    Err(failure @ (EtcdError::TryNextMember(_) | EtcdError::OutcomeUnknown(_))) => {
                        self.switch_from(member).await;
                        failure
                    }
                    Err(failure) => return Err(failure),
                };
                if let EtcdError::OutcomeUnknown(_) = last {
                    return Err(last);
                }
            }
        }
        Err(last)
    }

    /// Sends a read to all members at once and returns the answers with the index of the member, the fastest first.
    /// The others get a moment longer than the fastest.
    pub(super) async fn call_all<Q, A>(
        &self,
        path: &'static str,
        message: Q,
    ) -> Result<Vec<(usize, A)>, EtcdError>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let late = |_| EtcdError::NotExecuted("etcd did not respond in time".into());
        // The login comes first, so that it takes none of the members' time.
        tokio::time::timeout(self.timeout, self.token()).await.map_err(late)??;
        let call = |member| {
            let message = message.clone();
            async move {
                (
                    member,
                    self.call_member(member, path, message, &RequestProgress::at(member)).await,
                )
            }
        };
        let mut asked: FuturesUnordered<_> = (0..self.endpoints.len()).map(call).collect();
        let mut until = Instant::now() + time_slice(self.timeout, self.endpoints.len());
        let (mut responses, mut last) =
            (Vec::new(), EtcdError::NotExecuted("etcd did not respond in time".into()));
        while let Ok(Some((member, response))) = tokio::time::timeout_at(until, asked.next()).await
        {
            match response {
                Ok(response) => {
                    responses.push((member, response));
                    until = until.min(Instant::now() + SLOW_MEMBERS_MAX);
                }
                Err(failure) => last = failure,
            }
        }
        if responses.is_empty() { Err(last) } else { Ok(responses) }
    }

    async fn call_member<Q, A>(
        &self,
        member: usize,
        path: &'static str,
        message: Q,
        progress: &RequestProgress,
    ) -> Result<A, EtcdError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        progress.is_sent.store(false, Ordering::Relaxed);
        let login = self.token().await?;
        let mut grpc = grpc(self.channel(member)).await?;
        let request = request(message, login.as_ref());
        let codec = ProstCodec::<Q, A>::default();
        progress.is_sent.store(true, Ordering::Relaxed);
        let response = grpc.unary(request, PathAndQuery::from_static(path), codec).await;
        let login = login.map(|(number, _)| number);
        let result = response.map(Response::into_inner).map_err(|it| self.classify(&it, login));
        // The call can still be ended while it looks for another member.
        let is_unknown = matches!(result, Err(EtcdError::OutcomeUnknown(_)));
        progress.is_sent.store(is_unknown, Ordering::Relaxed);
        result
    }

    /// What an error means for a request that was sent with this login, which may have expired.
    fn classify(&self, status: &Status, login: Option<u64>) -> EtcdError {
        let failure = EtcdError::of(status);
        if let (EtcdError::InvalidToken(_), Some(number)) = (&failure, login) {
            self.logins.invalidate(number);
        }
        failure
    }

    /// Opens a stream of watches at the current member and sends the first request with it: etcd does not answer
    /// before that.
    pub(super) async fn watch(&self, create: WatchRequest) -> Result<WatchResponses, EtcdError> {
        const PATH: &str = "/etcdserverpb.Watch/Watch";
        let (_requests, dropped) = oneshot::channel();
        let messages = stream::iter([create]).chain(stream::pending().take_until(dropped));
        let switches = self.current.subscribe();
        let member = *switches.borrow();
        let opening = async {
            let login = self.token().await?;
            let mut grpc = grpc(self.channel(member)).await?;
            let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
            let path = PathAndQuery::from_static(PATH);
            let opened = grpc.streaming(request(messages, login.as_ref()), path, codec).await;
            let login = login.map(|(number, _)| number);
            let stream = opened.map_err(|status| self.classify(&status, login))?.into_inner();
            Ok(WatchResponses { stream, switches, member, login, _requests })
        };
        let late = |_| EtcdError::NotExecuted("etcd did not open a watch in time".into());
        let opened = self.silence.unless_silent(tokio::time::timeout(self.timeout, opening)).await;
        let opened = opened.ok_or_else(|| EtcdError::NotExecuted(SILENT.into()))?;
        let opened = opened.map_err(late).and_then(|opened| opened);
        if opened.as_ref().is_err_and(|failure| !matches!(failure, EtcdError::InvalidToken(_))) {
            self.switch_from(member).await;
        }
        opened
    }

    /// Reacts to a cancelled watch: the next one uses another member or a new login.
    pub(super) async fn handle_cancellation(&self, responses: WatchResponses, why: &str) {
        if !matches!(
            self.classify(&Status::unavailable(why), responses.login),
            EtcdError::InvalidToken(_)
        ) {
            self.switch_from(responses.member).await;
        }
    }

    /// See [`switch_from`].
    pub(super) async fn switch_from(&self, member: usize) {
        let channels = self.channels.lock().clone();
        switch_from(&self.current, member, &channels).await;
    }

    /// The next request uses this member, and all watches are opened again.
    pub(super) fn prefer(&self, member: usize) {
        self.current.send_replace(member);
    }

    fn current(&self) -> usize {
        *self.current.borrow()
    }

    fn channel(&self, member: usize) -> Channel {
        self.channels.lock()[member].clone()
    }

    /// The current token and the number of its login; `None` without a user.
    async fn token(&self) -> Result<Option<(u64, Token)>, EtcdError> {
        let Some(user) = &self.user else { return Ok(None) };
        let limit = time_slice(self.timeout, self.endpoints.len());
        let login =
            || log_in(self.channels.lock().clone(), self.current.clone(), user.clone(), limit);
        self.logins.get(login).await.map(Some)
    }
}

/// The answers to a watch.
pub(super) struct WatchResponses {
    pub(super) stream: Streaming<WatchResponse>,
    /// Changes when requests move to another connection. Only theirs is checked, so the watch must follow them.
    pub(super) switches: watch::Receiver<usize>,
    pub(super) member: usize,
    /// The number of the login that the watch was opened with.
    login: Option<u64>,
    /// Its drop ends the request stream. The call is cancelled, and etcd ends the watch, only when both streams are gone.
    _requests: oneshot::Sender<()>,
}

fn credentials_required() -> EtcdError {
    EtcdError::Credentials(
        "it requires a user and a password: write etcd://USER:PASSWORD@HOST".into(),
    )
}

/// Moves to the first other member that responds and has a leader, unless a concurrent request has moved already. Without
/// such a member, as during an election, the requests stay: the next one in the URL may be the one that has died.
async fn switch_from(current: &watch::Sender<usize>, member: usize, channels: &[Channel]) {
    if channels.len() == 1 || *current.borrow() != member {
        return;
    }
    let others = channels.iter().enumerate().filter(|(other, _)| *other != member);
    let pings = others.map(|(other, channel)| {
        ping(channel.clone(), request((), None)).map_ok(move |()| other).boxed()
    });
    if let Ok(Ok((next, _))) = tokio::time::timeout(SLOW_MEMBERS_MAX, select_ok(pings)).await {
        current.send_if_modified(|current| {
            let is_unchanged = *current == member;
            if is_unchanged {
                *current = next;
            }
            is_unchanged
        });
    }
}

/// gRPC's health check, which needs neither a login nor the disk. etcd limits the pings of HTTP/2.
async fn ping(channel: Channel, request: Request<()>) -> Result<(), ()> {
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let mut grpc = grpc(channel).await.map_err(drop)?;
    match grpc.unary(request, path, ProstCodec::<(), ()>::default()).await {
        // A proxy may lack this service, but has responded.
        Err(status) if status.code() != Code::Unimplemented => Err(()),
        _ => Ok(()),
    }
}

async fn grpc(channel: Channel) -> Result<Grpc<Channel>, EtcdError> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    // Nothing was sent.
    grpc.ready().await.map_err(|error| EtcdError::TryNextMember(error.to_string()))?;
    Ok(grpc)
}

/// Adds the token, and asks for an immediate error if the member has no leader.
fn request<Q>(message: Q, login: Option<&(u64, Token)>) -> Request<Q> {
    let mut request = Request::new(message);
    let headers = request.metadata_mut();
    headers.insert("hasleader", MetadataValue::from_static("true"));
    if let Some((_, token)) = login {
        headers.insert("token", token.clone());
    }
    request
}

/// Logs in at the first member that answers, beginning with the current one.
async fn log_in(
    channels: Arc<[Channel]>,
    current: watch::Sender<usize>,
    user: User,
    limit: Duration,
) -> Result<Token, EtcdError> {
    let mut last = EtcdError::NotExecuted("no member of etcd could be reached".into());
    for _ in 0..channels.len() {
        let member = *current.borrow();
        let late = |_| EtcdError::TryNextMember("etcd did not respond to the login in time".into());
        let login = tokio::time::timeout(limit, log_in_at(&channels[member], &user));
        match login.await.map_err(late).and_then(|login| login) {
            Err(failure @ EtcdError::TryNextMember(_)) => {
                switch_from(&current, member, &channels).await;
                last = failure;
            }
            done => return done,
        }
    }
    Err(last)
}

async fn log_in_at(channel: &Channel, user: &User) -> Result<Token, EtcdError> {
    let mut grpc = grpc(channel.clone()).await?;
    let path = PathAndQuery::from_static("/etcdserverpb.Auth/Authenticate");
    let codec = ProstCodec::<AuthenticateRequest, AuthenticateResponse>::default();
    let User { name, password } = user.clone();
    let message = Request::new(AuthenticateRequest { name, password });
    let token = match grpc.unary(message, path, codec).await {
        Ok(response) => response.into_inner().token,
        // Authentication is disabled in this cluster: no token is needed.
        Err(status) if status.message().contains("authentication is not enabled") => String::new(),
        // A login has no other effect than a new token.
        Err(status) => {
            return Err(match EtcdError::of(&status) {
                EtcdError::OutcomeUnknown(why) | EtcdError::Full(why) => {
                    EtcdError::TryNextMember(why)
                }
                EtcdError::Refused(why) => EtcdError::Credentials(why),
                other => other,
            });
        }
    };
    MetadataValue::try_from(token).map_err(|_| {
        EtcdError::NotExecuted(
            "etcd returned a login token that is not a valid header value: check that the URL \
             names etcd itself, not a proxy"
                .into(),
        )
    })
}

fn time_slice(whole: Duration, members: usize) -> Duration {
    whole / u32::try_from(members + 1).unwrap_or(u32::MAX)
}

/// Each connects when it is first used.
fn channels(endpoints: &[Endpoint]) -> Arc<[Channel]> {
    endpoints.iter().map(Endpoint::connect_lazy).collect()
}

fn endpoint(
    address: &str,
    tls: Option<&Tls>,
    timeout: Duration,
    connect_timeout: Duration,
) -> Result<Endpoint, BadUrl> {
    let wrong = |error: tonic::transport::Error| {
        let why = std::error::Error::source(&error).map_or(error.to_string(), ToString::to_string);
        BadUrl::Part { part: "a host or a certificate", why }
    };
    let scheme = if tls.is_some() { "https" } else { "http" };
    let endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(wrong)?;
    let mut endpoint = endpoint
        .tcp_nodelay(true)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_timeout(connect_timeout)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(false)
        .tcp_keepalive(Some(KEEPALIVE_INTERVAL));
    if let Some(tls) = tls {
        let mut config = match &tls.authority {
            Some(authority) => {
                ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority))
            }
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some((certificate, key)) = &tls.identity {
            config = config.identity(Identity::from_pem(certificate, key));
        }
        endpoint = endpoint.tls_config(config).map_err(wrong)?;
    }
    Ok(endpoint)
}
