//! Acquires locks, and explains why they were not acquired.

mod position;
mod shared_request;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::Path;
use std::time::{Duration, Instant};

use tenure::config::default_note;
use tenure::{AcquireError, Error, Grant, Held, SessionEnd, Tenure, Wanted};
use tenure_api::{
    AcquireRequest, Grant as ApiGrant, Mode as ModeName, Seconds, Wanted as WantedOfMany, brief,
};
use tenure_core::{LockName, Note, Permits, RequestId, Weight};

use crate::arguments::{Mode, WaitLimit};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::grant_variables;
use crate::output::{self, Output, messages, shell_word};
use crate::supervised_command::Signals;
use position::report_wait;
use shared_request::SharedRequest;

/// Longest default note.
const NOTE_CHARS_MAX: usize = 200;
/// A response with this many holders may lack further ones.
const HOLDERS_LISTED_MAX: usize = 100;
/// Pause before a request that the server has lost is sent in a new session.
const NEW_SESSION_DELAY: Duration = Duration::from_secs(1);

/// How to acquire a lock.
pub(crate) struct AcquireOptions {
    pub(crate) mode: Mode,
    pub(crate) wait: WaitLimit,
    /// Shown to other clients.
    pub(crate) note: Note,
    pub(crate) lock_delay: Option<Duration>,
    /// The first word of the owner, which marks elections.
    pub(crate) owner_label: Option<&'static str>,
    /// The ID by which other commands find the grant.
    pub(crate) request_id: Option<RequestId>,
    /// The exit status if the lock is not acquired.
    pub(crate) conflict: Exit,
}

impl Default for AcquireOptions {
    /// An exclusive lock, without a limit for the wait and without a note.
    fn default() -> Self {
        AcquireOptions {
            mode: Mode::default(),
            wait: WaitLimit::Unlimited,
            note: Note::new("").expect("no text is a note"),
            lock_delay: None,
            owner_label: None,
            request_id: None,
            conflict: Exit::No,
        }
    }
}

impl AcquireOptions {
    /// The failure without its message if the user counts a conflict as success (`-E 0`): cron sends mail for every
    /// output. A terminal gets the message in any case.
    fn conflict_or_silence(&self, failure: Failure, out: &Output) -> Failure {
        let is_expected = self.conflict == Exit::Given(0);
        let is_watched = out.verbose || std::io::stderr().is_terminal();
        if out.quiet || is_expected && !is_watched {
            Failure::silent(self.conflict)
        } else {
            failure
        }
    }
}

/// Default note of a holder: `user@host:pid program`, with the program that runs under the lock. Its arguments are left
/// out, because they may be secret. Of nested `tenure` commands it names the innermost program.
pub(crate) fn note_for(mut command: &[OsString]) -> Note {
    while Path::new(&command[0]).file_name().is_some_and(|name| name == "tenure")
        && let Some(at) =
            command.iter().position(|word| word == "--").filter(|at| at + 1 < command.len())
    {
        command = &command[at + 1..];
    }
    let program = command[0].as_os_str();
    let own = default_note();
    let process = own.rsplit_once(' ').map_or(own.as_str(), |(process, _)| process);
    let program = Path::new(program).file_name().unwrap_or(program).to_string_lossy();
    let note: String = format!("{process} {program}").chars().take(NOTE_CHARS_MAX).collect();
    // The name of a program may contain characters that a note must not.
    Note::new(&note)
        .or_else(|_| Note::new(&own))
        .unwrap_or_else(|_| Note::new("").expect("no text is a note"))
}

/// Acquires all locks, or one with `--any`, for as long as this program keeps them alive.
pub(crate) async fn acquire_for_command(
    tenure: &Tenure,
    names: &[LockName],
    options: &AcquireOptions,
    signals: &mut Signals,
    connection: &Connection,
) -> Result<Grant, Failure> {
    let out = connection.out();
    let send = async |wait| match wait {
        Some(wait) => request(tenure, names, options).wait(wait).acquire().await,
        None => request(tenure, names, options).acquire().await,
    };
    let acquiring = wait_for(send, connection.began(), names, options, out);
    let grant = tokio::select! {
        acquired = connection.within_time_limit(acquiring) => acquired?,
        never = report_wait(tenure, names, options.mode, &options.note, out) => match never {},
        signal = signals.next_fatal() => return Err(Failure::silent(Exit::signalled(signal))),
    };
    report_grant(&grant, out);
    Ok(grant)
}

/// Prints the tokens, with `--verbose`.
pub(crate) fn report_grant(grant: &Grant, out: &Output) {
    if out.verbose {
        let tokens = grant.tokens().iter().map(|(name, token)| format!("{name}, token {token}"));
        output::print_message(&format!("acquired {}", messages::join_names(tokens)));
    }
}

/// Waits for the locks, and queues again if the server has lost the request.
async fn wait_for<G>(
    send: impl AsyncFn(Option<Duration>) -> Result<G, AcquireError>,
    began: Instant,
    names: &[LockName],
    options: &AcquireOptions,
    out: &Output,
) -> Result<G, Failure> {
    let mut reported = None;
    let wait_left = || options.wait.left_since(began);
    loop {
        let wait = wait_left();
        match send(wait).await {
            // Only this request uses the session, so nothing else is lost with it.
            Err(AcquireError::Other(Error::SessionEnded(
                end @ (SessionEnd::Expired | SessionEnd::Unknown),
            ))) if wait != Some(Duration::ZERO) => {
                if !out.quiet && reported.as_ref() != Some(&end) {
                    output::print_message(&describe_lost_request(names, &end));
                }
                reported = Some(end);
                tokio::time::sleep(NEW_SESSION_DELAY.min(wait_left().unwrap_or(Duration::MAX)))
                    .await;
            }
            Err(AcquireError::TimedOut(held)) if options.wait == WaitLimit::None => {
                return Err(
                    options.conflict_or_silence(conflict_failure(names, &held, options), out)
                );
            }
            Err(error @ AcquireError::TimedOut(_)) => {
                let failure = not_acquired(names, error, options);
                return Err(options.conflict_or_silence(failure, out));
            }
            settled => {
                return settled.map_err(|error| not_acquired(names, error, options));
            }
        }
    }
}

fn describe_lost_request(names: &[LockName], end: &SessionEnd) -> String {
    let cause = match end {
        SessionEnd::Unknown => {
            "the server does not know this session (it has lost its data, or the address leads to servers that do not \
             share their data)"
        }
        // A server with other data can report the end of its own session with the same number.
        _ => {
            "the session has expired (the server was unavailable or too slow for this --ttl, or the address leads to \
             servers that do not share their data)"
        }
    };
    format!("{}: {cause}; waiting at the end of the queue", messages::join_names(names))
}

/// Acquires all locks, or one with `--any`, for `ttl`; the user keeps them alive.
pub(crate) async fn acquire_for_user(
    tenure: &Tenure,
    names: &[LockName],
    ttl: Duration,
    options: &AcquireOptions,
    signals: &mut Signals,
    connection: &Connection,
) -> Result<ApiGrant, Failure> {
    let (began, out) = (connection.began(), connection.out());
    let send = async |wait: Option<Duration>| match options.mode.any {
        true => tenure.raw().acquire_any(body(names, ttl, options), wait).await,
        false => tenure.raw().acquire_through_session(body(names, ttl, options), wait).await,
    };
    let acquiring = async {
        let waiting = wait_for(send, began, names, options, out);
        let Some(id) = &options.request_id else { return waiting.await };
        let request = SharedRequest { tenure, names, id, mode: options.mode, ttl, out };
        request.acquire(|| options.wait.left_since(began), waiting).await
    };
    tokio::select! {
        acquired = connection.within_time_limit(acquiring) => acquired,
        never = report_wait(tenure, names, options.mode, &options.note, out) => match never {},
        signal = signals.next_fatal() => Err(Failure::silent(Exit::signalled(signal))),
    }
}

fn body(names: &[LockName], ttl: Duration, options: &AcquireOptions) -> AcquireRequest {
    let Mode { shared, permits, weight, .. } = options.mode;
    let mode = shared.then_some(ModeName::Shared);
    let (permits, weight) = (permits.map(Permits::get), weight.map(Weight::get));
    let mut body = AcquireRequest::default();
    body.ttl = Some(Seconds(ttl));
    body.lock_delay = options.lock_delay.map(Seconds);
    body.note = Some(options.note.clone());
    body.under = grant_variables::outer_lease();
    body.request_id = options.request_id.clone();
    if let [one] = names
        && !options.mode.any
    {
        (body.name, body.mode, body.permits, body.weight) =
            (Some(one.clone()), mode, permits, weight);
        return body;
    }
    let wanted = |name: &LockName| {
        let mut wanted = WantedOfMany::new(name.clone());
        (wanted.mode, wanted.permits, wanted.weight) = (mode, permits, weight);
        wanted
    };
    body.locks = Some(names.iter().map(wanted).collect());
    body
}

fn request<'a>(
    tenure: &'a Tenure,
    names: &[LockName],
    options: &AcquireOptions,
) -> tenure::Request<'a> {
    let mut request = match options.mode.any {
        true => tenure.any_lock(names.iter().cloned()),
        false => tenure.locks(names.iter().map(|name| wanted(name, options.mode))),
    };
    if let Some(lease) = grant_variables::outer_lease() {
        request = request.under(lease);
    }
    if let Some(delay) = options.lock_delay {
        request = request.lock_delay(delay);
    }
    if let Some(label) = options.owner_label {
        request = request.owner(&tenure.owner(label));
    }
    request.note(options.note.clone())
}

fn wanted(name: &LockName, mode: Mode) -> Wanted {
    match mode.permits {
        Some(permits) => {
            Wanted::permits(name.clone(), permits).weight(mode.weight.unwrap_or(Weight::ONE))
        }
        None if mode.shared => Wanted::shared(name.clone()),
        None => Wanted::exclusive(name.clone()),
    }
}

/// The lock is held by another client, and the request was not to wait.
fn conflict_failure(names: &[LockName], held: &Held, options: &AcquireOptions) -> Failure {
    let why = describe_holders(held, options.mode);
    let first = held.blocked_by.first().unwrap_or(&names[0]);
    Failure::new(
        options.conflict,
        format!("{}: {why} ({})", describe_missing(names, options.mode), advice(first)),
    )
}

/// Of a pool, only the holders of the first member are known.
fn describe_holders(held: &Held, mode: Mode) -> String {
    if let Some(waiter) = describe_blocking_waiter(held, mode) {
        return format!("{waiter} waits ahead in the queue");
    }
    let why = messages::describe_conflict(held);
    if mode.any && held.blocked_by.len() > 1 {
        format!("all are in use, for example {why}")
    } else {
        why
    }
}

/// The cause of a conflict if the holders would admit the request.
fn describe_blocking_waiter(held: &Held, mode: Mode) -> Option<&'static str> {
    if held.holders.is_empty() || held.queue_length == 0 || !held.opens_in.is_zero() {
        return None;
    }
    let Some(permits) = mode.permits else {
        let is_shared = held.holders.iter().all(|holder| holder.mode == Some(ModeName::Shared));
        return (mode.shared && is_shared).then_some("an exclusive request");
    };
    let weights = held.holders.iter().map(|holder| holder.weight.unwrap_or(1));
    let needed: u64 = weights.chain([mode.weight.map_or(1, Weight::get)]).map(u64::from).sum();
    let has_room = needed <= u64::from(permits.get()) && held.holders.len() < HOLDERS_LISTED_MAX;
    has_room.then_some("a request for more permits than are free")
}

fn describe_missing(names: &[LockName], mode: Mode) -> String {
    let all = messages::join_names(names);
    if mode.any { format!("none of {all} acquired") } else { format!("{all} not acquired") }
}

fn advice(name: &LockName) -> String {
    format!("see: tenure why {}", shell_word(name.as_str()))
}

/// Why the locks were not acquired, with the exit status.
fn not_acquired(names: &[LockName], error: AcquireError, options: &AcquireOptions) -> Failure {
    let (all, conflict) = (messages::join_names(names), options.conflict);
    let missing = describe_missing(names, options.mode);
    match error {
        AcquireError::TimedOut(held) => {
            let waited = brief(held.waited);
            let first = held.blocked_by.first().unwrap_or(&names[0]);
            let why = describe_holders(&held, options.mode);
            Failure::new(conflict, format!("{missing} in {waited}: {why} ({})", advice(first)))
        }
        AcquireError::Deadlock(cycle) => Failure::new(
            conflict,
            format!("{missing}: deadlock, {cycle} (release one of them and try again)"),
        ),
        AcquireError::AlreadyHeld { token } => Failure::new(
            conflict,
            format!("{missing}: this owner holds it already (token {token}); release it first"),
        ),
        AcquireError::CapacityMismatch { .. } if options.mode.any => Failure::usage(format!(
            "one of {all} is in use as a semaphore (the members of a pool must be plain locks)"
        )),
        AcquireError::CapacityMismatch { .. } if names.len() > 1 => Failure::usage(format!(
            "one of {all} is in use with another number of permits (--permits counts for every name, so nest two commands)"
        )),
        AcquireError::CapacityMismatch { has } => Failure::usage(size_mismatch(&all, has)),
        AcquireError::Other(error) => Failure::from(error),
        other => Failure::new(Exit::NotUnderstood, other.to_string()),
    }
}

fn size_mismatch(all: &str, has: Permits) -> String {
    match has.get() {
        1 => format!(
            "{all} is in use as a plain lock (leave --permits out, or wait until it is idle)"
        ),
        n => format!(
            "{all} is in use with {n} permits (use --permits {n}, or change it: tenure resize)"
        ),
    }
}
