//! Every route of the interface: path, methods and handlers. What a route does is in the file of its subject.

pub(crate) mod backup;
mod call;
mod changes;
mod cluster;
mod consumers;
mod dashboard;
mod inspection;
mod jobs;
mod keys;
mod locks;
mod messages;
mod operator;
mod reply;
mod resources;
mod router;
mod service;
mod sessions;
mod tables;
mod websocket;

use std::sync::LazyLock;

use http::Method;

use crate::request_kind::RequestKind;
use call::Call;
pub use router::router;
pub(crate) use router::{Found, answer, find};
use router::{Handler, HandlerFuture, Route};
pub(crate) use websocket::Upgrade;

/// Makes the table of routes, and the list of handlers for the OpenAPI document. A request is new work, unless its
/// handler names another [`RequestKind`].
macro_rules! routes {
    ($($path:literal { $($method:ident $module:ident::$handler:ident $(as $kind:ident)?),+ })+) => {
        /// In this order: the first route that matches a path answers it.
        static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| vec![$(
            Route::new($path, &[$((
                Method::$method,
                None$(.or(Some(RequestKind::$kind)))?.unwrap_or(RequestKind::New),
                (|call: Call| -> HandlerFuture { Box::pin($module::$handler(call)) }) as Handler,
            )),+]),
        )+]);

        /// The handlers with their annotations.
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($module::$handler),+),+))]
        pub(crate) struct Handlers;
    };
}

/// The names that may contain `/`: everything up to the rest of the path belongs to them.
const NAMES_WITH_SLASHES: [&str; 8] = [
    "/v1/jobs/{name}",
    "/v1/schedules/{name}",
    "/v1/locks/{name}",
    "/v1/wait_chains/{name}",
    "/v1/tables/{table}/rows/{key}",
    "/v1/resources/{kind}/{id}",
    "/v1/consumers/{name}",
    "/v1/topics/{topic}",
];

/// The one route whose response is not text.
pub(crate) const BACKUP_PATH: &str = "/v1/cluster/backup";

/// Whether a body at this path is the user's own JSON, a row or a message, and so may be `null`.
pub(crate) fn takes_any_json(path: &str) -> bool {
    path.starts_with("/v1/topics/") || path.starts_with("/v1/tables/") && path.contains("/rows/")
}

routes! {
    "/v1/locks/{name}/acquire" { POST locks::acquire }
    "/v1/locks/{name}/release" { POST locks::release_lock as Essential }
    "/v1/locks/{name}/renew" { POST locks::renew_lock as Essential }
    "/v1/acquire" { POST locks::acquire_many }
    "/v1/release" { POST locks::release_many as Essential }
    "/v1/renew" { POST locks::renew_many as Essential }
    "/v1/locks/{name}/convert" { POST locks::convert }
    "/v1/locks/{name}/check" { POST locks::check as Inspection }
    "/v1/locks/{name}/find" { POST locks::find as Essential }
    "/v1/locks/{name}/release_with_delay" { POST locks::release_with_delay as Essential }
    "/v1/locks/{name}/hand_over" { POST locks::hand_over as Essential }
    "/v1/locks/{name}/recall" { POST operator::recall as Essential }
    "/v1/locks/{name}/break" { POST operator::break_grant as Essential }
    "/v1/locks/{name}/resize" { POST operator::resize as Essential }
    "/v1/locks/{name}" { GET locks::one as Inspection }
    "/v1/locks" { GET locks::list as Inspection }
    "/v1/wait_chains/{name}" { GET inspection::wait_chain as Inspection }
    "/v1/folders" { GET inspection::folders }
    "/v1/timeline" { GET inspection::timeline }
    "/v1/incidents" { GET inspection::incidents as Inspection }

    "/v1/sessions/{id}/acquire" { POST sessions::acquire_in_session }
    "/v1/sessions/{id}/release" { POST sessions::release_in_session as Essential }
    "/v1/sessions/{id}/wait" { POST sessions::wait_in_session as SessionWait }
    "/v1/sessions/{id}/keepalive" { POST sessions::keep_alive as Essential }
    "/v1/sessions/{id}/compare" { POST sessions::compare as Essential }
    "/v1/sessions/{id}/events" { GET sessions::events as SessionWait }
    "/v1/sessions/{id}/end" { POST sessions::end as Essential }
    "/v1/sessions/{id}" { GET sessions::one as Inspection }
    "/v1/sessions" { GET sessions::list as Inspection, POST sessions::open }

    "/v1/jobs/{name}/plan" { POST jobs::plan }
    "/v1/jobs/{name}/start" { POST jobs::start }
    "/v1/jobs/{name}/finish" { POST jobs::finish as Essential }
    "/v1/jobs/{name}/rerun" { POST jobs::rerun as Essential }
    "/v1/jobs/{name}" { GET jobs::one as Inspection, DELETE jobs::remove as Essential }
    "/v1/jobs" { GET jobs::list as Inspection }
    // Not below `/v1/jobs`, where a new verb would hide the jobs whose names end with it.
    "/v1/schedules/{name}/wait" { POST jobs::wait as SessionWait }

    "/v1/tables/{table}/rows/{key}" { GET tables::get, PUT tables::put, DELETE tables::delete }
    "/v1/tables/{table}/rows" { GET tables::rows }
    "/v1/tables/{table}/keys" { GET tables::keys }
    "/v1/tables/{table}/ids" { POST tables::ids }
    "/v1/tables/{table}/changes" { GET changes::of_table }
    "/v1/tables/{table}" { GET tables::one, PUT tables::make, DELETE tables::drop_table }
    "/v1/tables" { GET tables::list }

    "/v1/resources/{kind}/claim" { GET resources::called_claim, POST resources::claim }
    "/v1/resources/{kind}/{id}/begin" { POST resources::begin }
    "/v1/resources/{kind}/{id}/commit" { POST resources::commit as Essential }
    "/v1/resources/{kind}/{id}/fail" { POST resources::fail as Essential }
    "/v1/resources/{kind}/{id}/renew" { POST resources::renew as Essential }
    "/v1/resources/{kind}/{id}" { GET resources::one }
    "/v1/resources/{kind}" { GET resources::list }
    "/v1/resources" { GET resources::kinds }

    "/v1/changes" { GET changes::changes }
    "/v1/consumers/{name}" { GET consumers::get, PUT consumers::put, DELETE consumers::delete }
    "/v1/consumers" { GET consumers::list }
    "/v1/topics/{topic}" { POST messages::publish }
    "/v1/messages" { GET messages::listen }

    "/v1/keys/{name}/rotate" { POST keys::rotate as Essential }
    "/v1/keys/{name}" { DELETE keys::remove as Essential }
    "/v1/keys" { GET keys::list as Essential, POST keys::make as Essential }

    "/v1/cluster/members/{id}" { DELETE cluster::remove_member as Essential }
    "/v1/cluster/members" { POST cluster::add_member as Essential }
    "/v1/cluster/transfer" { POST cluster::transfer as Essential }
    "/v1/cluster/backup" { GET backup::get as Essential }
    "/v1/cluster" { GET cluster::show as Inspection }

    "/v1/websocket" { GET websocket::open_websocket as Essential }
    "/v1/stats" { GET service::stats as Inspection }
    "/v1/drain" { POST service::drain as Essential }
    // Clients send it when they connect, also for a renewal.
    "/v1" { GET service::info as Essential }
    "/healthz" { GET service::health as Essential }
    "/readyz" { GET service::ready as Essential }
    "/openapi.json" { GET service::open_api }
    "/dashboard/{file}" { GET dashboard::dashboard_file }
    "/" { GET service::welcome }
}
