//! The three routes. Each checks its parameters in DoubleDutch's order.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::any;
use http::request::Parts;
use tenure_api::Code;
use tenure_core::{GrantView, Lease, LockName, Role};
use tenure_service::Error;

use super::acquire::acquire;
use super::answer::{Answer, Endpoint, Held};
use super::owner;
use super::query::Query;
use super::request::{GetLock, lock_name};
use crate::app::App;
use crate::identity::{Identity, NotIdentified, Peer, Unauthenticated};
use crate::keys::AUTH_FAILURES;
use crate::metrics::ResponseLabels;

/// The three routes, to be merged with others. The server's name and whether tokens are shown are in the settings.
pub fn router(app: App) -> Router {
    Router::new()
        .route(Endpoint::GetLock.path(), any(on_getlock))
        .route(Endpoint::ReleaseLock.path(), any(on_releaselock))
        .route(Endpoint::Status.path(), any(on_status))
        .with_state(app)
}

async fn on_getlock(State(app): State<App>, request: Request) -> Response {
    serve(&app, Endpoint::GetLock, request).await
}

async fn on_releaselock(State(app): State<App>, request: Request) -> Response {
    serve(&app, Endpoint::ReleaseLock, request).await
}

async fn on_status(State(app): State<App>, request: Request) -> Response {
    serve(&app, Endpoint::Status, request).await
}

async fn serve(app: &App, route: Endpoint, request: Request) -> Response {
    app.metrics.doubledutch(route.as_str());
    let (parts, _) = request.into_parts();
    let is_allowed = route.methods().split(", ").any(|method| parts.method == method);
    let answer = match is_allowed {
        true => answer(app, route, &parts).await.unwrap_or_else(|refused| refused),
        false => route.wrong_method(),
    };
    let mut response = answer.signed(&app.settings.name);
    response.extensions_mut().insert(ResponseLabels { route: route.path(), code: "" });
    response
}

async fn answer(app: &App, route: Endpoint, parts: &Parts) -> Result<Answer, Answer> {
    match route {
        Endpoint::GetLock => getlock(app, parts).await,
        Endpoint::ReleaseLock => releaselock(app, parts).await,
        Endpoint::Status => status(app, parts).await,
    }
}

async fn getlock(app: &App, parts: &Parts) -> Result<Answer, Answer> {
    let (route, query) = (Endpoint::GetLock, Query::of(&parts.uri));
    let Some(name) = query.one("lockname").map_err(|e| route.bad(e))? else {
        return Err(route.incomplete());
    };
    let caller = identify(app, route, parts).await?;
    let wanted = GetLock::parse(&name, &query).map_err(|e| route.bad(e))?;
    may(route, &caller, Role::Lock, Some(&wanted.name))?;
    Ok(acquire(app, &caller, &wanted).await)
}

async fn releaselock(app: &App, parts: &Parts) -> Result<Answer, Answer> {
    let (route, query) = (Endpoint::ReleaseLock, Query::of(&parts.uri));
    let name = query.one("lockname").map_err(|e| route.bad(e))?;
    let token = query.one("token").map_err(|e| route.bad(e))?;
    let (Some(name), Some(token)) = (name, token) else { return Err(route.incomplete()) };
    let caller = identify(app, route, parts).await?;
    let name = lock_name(&name).map_err(|e| route.bad(e))?;
    may(route, &caller, Role::Lock, Some(&name))?;
    let released = match token.parse::<Lease>() {
        Ok(token) => release(app, &caller, &name, &token).await?,
        Err(_) => false,
    };
    Ok(Answer::released(name.as_str(), released))
}

/// Releases the lock; false if the token does not hold it. DoubleDutch rejects a repeated release, so only the release
/// that ended the grant counts.
async fn release(
    app: &App,
    caller: &Identity,
    name: &LockName,
    token: &Lease,
) -> Result<bool, Answer> {
    match app.service.release_once(caller, name.clone(), token).await {
        Err(error) if matches!(error.code, Code::Unavailable | Code::Unknown | Code::Bug) => {
            Err(Endpoint::ReleaseLock.failed(&error))
        }
        released => Ok(released.unwrap_or(false)),
    }
}

async fn status(app: &App, parts: &Parts) -> Result<Answer, Answer> {
    let route = Endpoint::Status;
    let caller = identify(app, route, parts).await?;
    may(route, &caller, Role::Read, None)?;
    let shows_tokens = app.settings.doubledutch.status_tokens;
    let grants = app.backend.grants().await.map_err(|error| route.failed(&Error::from(error)))?;
    Ok(Answer::status(held(grants, &caller, shows_tokens)))
}

/// The key of a request: its `auth`, else its `Authorization` header or client certificate.
async fn identify(app: &App, route: Endpoint, parts: &Parts) -> Result<Arc<Identity>, Answer> {
    let auth = Query::of(&parts.uri).one("auth").map_err(|e| route.bad(e))?;
    let found = match &auth {
        Some(key) => {
            let unknown = Peer::default();
            let peer = parts.extensions.get::<Peer>().unwrap_or(&unknown);
            app.load_key(key.trim().as_bytes()).await;
            app.keys.identify_secret(key.trim().as_bytes(), peer)
        }
        None => app.identify(parts),
    };
    let found = found.and_then(|caller| {
        if route.kind().is_charged() {
            app.keys.charge(&caller.name, 1)?;
        }
        Ok(caller)
    });
    found.map_err(|error| match error {
        NotIdentified::Unauthenticated(Unauthenticated::Missing) => route.no_key(),
        NotIdentified::Unauthenticated(_) => route.wrong_key(),
        // DoubleDutch has only this response to wrong keys, however many there were.
        NotIdentified::Limited(limit) if limit.limit == AUTH_FAILURES => route.wrong_key(),
        NotIdentified::Limited(limit) => route.limited(limit, limit.retry_after),
    })
}

fn may(
    route: Endpoint,
    caller: &Identity,
    role: Role,
    name: Option<&LockName>,
) -> Result<(), Answer> {
    caller.require(role).map_err(|e| route.forbidden(e))?;
    name.map_or(Ok(()), |name| caller.may_touch(name)).map_err(|e| route.forbidden(e))
}

/// The locks that were acquired by these routes and are covered by the key, in order of their grants. A session token
/// is shown only to the key that acquired the lock, and never to a key that may only read.
fn held(grants: Vec<GrantView>, caller: &Identity, shows_tokens: bool) -> Vec<Held> {
    let shows_tokens = shows_tokens && caller.may(Role::Lock);
    grants
        .into_iter()
        .filter(|grant| caller.covers(grant.name.as_str()) && owner::is_ours(grant))
        .map(|grant| Held {
            lockname: grant.name.as_str().to_owned(),
            sessiontoken: match grant.lease {
                Some(token) if shows_tokens && grant.key == caller.name => {
                    token.as_str().to_owned()
                }
                _ => String::new(),
            },
            remaining: grant.expires_in.as_secs_f64(),
        })
        .collect()
}
