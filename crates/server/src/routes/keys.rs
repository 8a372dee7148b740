//! API keys made at run time. The backend stores their hashes; a secret is made here and shown once.

use std::time::Duration;

use axum::response::Response;
use sha2::{Digest, Sha256};
use tenure_api::{
    BadReason, Code, KeyList, KeyRequest, KeySecret, KeyView, Problem, RoleName, RotateRequest,
    Seconds,
};
use tenure_core::{
    Answer, Command, DeniedBy, KeyName, KeyRecord, OldSecret, Prefix, Quota, Refusal, Role, limits,
};
use tenure_service::{Reply, duration_within};

use super::call::Call;
use crate::config::empty_prefix_warning;
use crate::error::Error;
use crate::identity::{Forbidden, Identity, Needs};
use crate::keys::{is_path_segment, new_secret};

/// The keys made at run time.
#[utoipa::path(
    get, path = "/v1/keys", tag = "keys", responses((status = 200, body = KeyList), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Operator)?;
    call.no_query()?;
    let keys = call.app.backend.keys().await?;
    let mine = keys.into_iter().filter(|key| governs(&caller, &key.prefixes).is_ok());
    call.ok(&KeyList::builder().keys(mine.map(view).collect()).build())
}

/// Makes a key and shows its secret, this once.
#[utoipa::path(
    post, path = "/v1/keys", tag = "keys", request_body = KeyRequest,
    responses((status = 201, body = KeySecret), (status = "default", body = Problem))
)]
pub(super) async fn make(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Operator)?;
    let request: KeyRequest = call.read().await?;
    governs(&caller, &request.prefixes)?;
    if request.prefixes.len() > limits::KEY_PREFIXES_MAX {
        let max = limits::KEY_PREFIXES_MAX;
        let detail = format!("a key can have at most {max} `prefixes`: use fewer and shorter ones");
        return Err(Error::field("prefixes", BadReason::Range, detail));
    }
    if request.roles.is_empty() {
        return Err(Error::field(
            "roles",
            BadReason::Range,
            "`roles` must have at least one of read, lock, write and operator",
        ));
    }
    let name = request.name.clone();
    if !is_path_segment(&name) {
        let detail = "the `name` of a key must not contain `/`, or be `.` or `..`";
        return Err(Error::field("name", BadReason::Syntax, detail));
    }
    let stored = call.app.backend.keys().await?;
    if call.app.keys.is_fixed(&name) || stored.iter().any(|key| key.name == name) {
        let detail = format!("an API key named {name} exists already: choose another name");
        return Err(Error::with_detail(Code::Exists, detail));
    }
    let stored_prefixes: usize = stored.iter().map(|key| key.prefixes.len()).sum();
    if request.prefixes.len() > limits::PREFIXES_MAX.saturating_sub(stored_prefixes) {
        let limit = DeniedBy { limit: "prefixes", max: limits::PREFIXES_MAX as u64 };
        return Err(call.service().refused(Refusal::Limit(limit), &caller));
    }
    let secret = secret()?;
    let record = record(&caller, request, &secret)?;
    reject_outliving(&call, &caller, &stored, record.expires_in)?;
    let warning = empty_prefix_warning(&name, &record.prefixes);
    put(&call, &caller, record).await?;
    tracing::info!(event = "key_made", key = %name, by = %caller.name);
    if let Some(warning) = warning {
        tracing::warn!(event = "configuration_warning", warning);
    }
    Ok(call.created(&KeySecret::builder().name(name).key(secret).build()))
}

fn record(caller: &Identity, request: KeyRequest, secret: &str) -> Result<KeyRecord, Error> {
    let ttl = |field, given| duration_within(field, given, limits::TTL_MIN, limits::TTL_MAX);
    let mut roles: Vec<Role> = request.roles.into_iter().map(Role::from).collect();
    roles.sort();
    if roles.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(Error::field(
            "roles",
            BadReason::Duplicate,
            "`roles` must name each role only once",
        ));
    }
    let ttl_max = ttl("max_ttl", request.max_ttl)?;
    let expires_in = ttl("expires", request.expires)?;
    if request.requests_per_second == Some(0) {
        let detail = "`requests_per_second` must be at least 1";
        return Err(Error::field("requests_per_second", BadReason::Range, detail));
    }
    Ok(KeyRecord {
        name: request.name,
        sha256: hash(secret),
        old: None,
        roles,
        prefixes: request.prefixes,
        ttl_max,
        quota: Quota {
            held_max: request.held,
            waiting_max: request.waiting,
            sessions_max: request.sessions,
        },
        requests_per_second: request.requests_per_second,
        expires_in,
        by: caller.name.clone(),
    })
}

/// Removes a key: it is not valid any more.
#[utoipa::path(
    delete, path = "/v1/keys/{name}", tag = "keys", params(("name" = String, Path, description = "The key")),
    responses((status = 200, body = KeyView), (status = "default", body = Problem))
)]
pub(super) async fn remove(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Operator)?;
    call.no_query()?;
    let key = governed(&call, &caller, &call.app.backend.keys().await?)?;
    let command = Command::RemoveKey { name: key.name.clone(), by: caller.name.clone() };
    settled(&call, &caller, call.app.backend.submit(command).await?)?;
    call.app.refresh_keys().await;
    tracing::info!(event = "key_removed", key = %key.name, by = %caller.name);
    call.ok(&view(key))
}

/// Gives a key a new secret; the old one stays valid for the overlap. Only `expires` changes when the key expires.
#[utoipa::path(
    post, path = "/v1/keys/{name}/rotate", tag = "keys", params(("name" = String, Path, description = "The key")),
    request_body = RotateRequest, responses((status = 201, body = KeySecret), (status = "default", body = Problem))
)]
pub(super) async fn rotate(mut call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Operator)?;
    let request: RotateRequest = call.read().await?;
    let overlap = duration_within("overlap", request.overlap, Duration::ZERO, limits::TTL_MAX)?;
    let expires = duration_within("expires", request.expires, limits::TTL_MIN, limits::TTL_MAX)?;
    let stored = call.app.backend.keys().await?;
    let key = governed(&call, &caller, &stored)?;
    let expires_in = expires.or(key.expires_in);
    reject_outliving(&call, &caller, &stored, expires_in)?;
    let secret = secret()?;
    let good_for = overlap.filter(|overlap| !overlap.is_zero());
    let old = good_for.map(|good_for| OldSecret { sha256: key.sha256, good_for });
    let name = key.name.clone();
    let by = caller.name.clone();
    put(&call, &caller, KeyRecord { sha256: hash(&secret), old, expires_in, by, ..key }).await?;
    tracing::info!(event = "key_rotated", key = %name, by = %caller.name);
    Ok(call.created(&KeySecret::builder().name(name).key(secret).build()))
}

async fn put(call: &Call, caller: &Identity, record: KeyRecord) -> Result<(), Error> {
    settled(call, caller, call.app.backend.submit(Command::PutKey(Box::new(record))).await?)?;
    call.app.refresh_keys().await;
    Ok(())
}

fn settled(call: &Call, caller: &Identity, reply: Reply) -> Result<(), Error> {
    match reply.answer {
        Answer::Done => Ok(()),
        Answer::Refused(refusal) => Err(call.service().refused(*refusal, caller)),
        other => Err(Error::bug(&format!("unexpected answer to a key: {other:?}"))),
    }
}

/// An error if the caller would get a secret that is valid for longer than its own key.
fn reject_outliving(
    call: &Call,
    caller: &Identity,
    stored: &[KeyRecord],
    expires_in: Option<Duration>,
) -> Result<(), Error> {
    if call.app.keys.is_fixed(&caller.name) {
        return Ok(());
    }
    let own = stored.iter().find(|key| key.name == caller.name);
    match own.map_or(Some(Duration::ZERO), |own| own.expires_in) {
        Some(left) if expires_in.is_none_or(|span| span > left) => {
            let detail = format!(
                "your own key expires in {}s, so it cannot get a secret that is valid for longer: give a shorter \
                 `expires`, or use a key that does not expire",
                left.as_secs()
            );
            Err(Error::field("expires", BadReason::Range, detail))
        }
        _ => Ok(()),
    }
}

/// The key in the path, if the caller may manage it.
fn governed(call: &Call, caller: &Identity, stored: &[KeyRecord]) -> Result<KeyRecord, Error> {
    let name = KeyName::new(call.name(0, "name")?).map_err(|why| Error::text("name", &why))?;
    let key = stored.iter().find(|key| key.name == name).cloned();
    // The answer does not reveal whether a key of another team exists.
    governs(caller, key.as_ref().map_or(&[], |key| &key.prefixes)).map_err(|forbidden| {
        let mut error = Error::from(forbidden);
        let detail =
            "there is no such key within your prefixes: it may have expired or been removed";
        error.detail = Some(detail.to_owned());
        error
    })?;
    key.ok_or_else(|| {
        Error::not_found(
            "key: if it has expired or was removed, create it again with `tenure keys add`; a key from the server's \
             configuration must be changed there",
        )
    })
}

/// A key manages only keys that cover no more than itself, so that no operator can extend its own rights.
fn governs(caller: &Identity, prefixes: &[Prefix]) -> Result<(), Forbidden> {
    if caller.prefixes.includes(prefixes) {
        return Ok(());
    }
    Err(Forbidden { needs: Needs::Prefix })
}

fn view(key: KeyRecord) -> KeyView {
    KeyView::builder()
        .name(key.name)
        .roles(key.roles.into_iter().map(RoleName::from).collect())
        .prefixes(key.prefixes)
        .max_ttl(key.ttl_max.map(Seconds))
        .held(key.quota.held_max)
        .waiting(key.quota.waiting_max)
        .sessions(key.quota.sessions_max)
        .requests_per_second(key.requests_per_second)
        .expires_in(key.expires_in.map(Seconds))
        .old_secret_expires_in(key.old.map(|old| Seconds(old.good_for)))
        .by(key.by)
        .build()
}

fn secret() -> Result<String, Error> {
    new_secret().map_err(|error| Error::bug(&format!("no random bytes: {error}")))
}

fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret.as_bytes()).into()
}
