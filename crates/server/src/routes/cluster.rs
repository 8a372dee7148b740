//! The nodes of the cluster: members, leader, and changes of them.

use std::time::Duration;

use axum::response::Response;
use tenure_api::{
    AddMemberRequest, BadReason, Cluster, Code, Member, MemberVersion, Problem, Seconds,
    TransferRequest,
};
use tenure_core::{Role, Unready};
use tenure_log::{ChangeError, ClusterChange, Log, Report};
use tokio::time::timeout;

use super::call::Call;
use crate::build_info;
use crate::error::Error;

/// Time limit for the state of the cluster. A disk that does not respond blocks the thread that knows it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The nodes and their versions; a single node leads itself.
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster", responses((status = 200, body = Cluster), (status = "default", body = Problem)))]
pub(super) async fn show(call: Call) -> Result<Response, Error> {
    call.caller(Role::Read)?.must_cover_all()?;
    call.no_query()?;
    let mut cluster = members(&call).await?;
    let versions = cluster.members.iter().filter_map(|member| version_of(&call, member.id));
    cluster.versions = Some(versions.collect());
    cluster.format_version = Some(call.service().format_version().get());
    call.ok(&cluster)
}

fn version_of(call: &Call, id: u64) -> Option<MemberVersion> {
    let (program, allowed) = match call.app.backend.downcast_ref::<Log>() {
        Some(log) => log.version_of(id).map(|node| (node.program, node.format_allowed))?,
        // A database does not rise by itself.
        None => (build_info::program(), call.service().format_version()),
    };
    Some(
        MemberVersion::builder()
            .id(id)
            .version(program.version)
            .format_version_max(program.format_max.get())
            .format_version_allowed(allowed.get())
            .build(),
    )
}

async fn members(call: &Call) -> Result<Cluster, Error> {
    let log = call.app.backend.downcast_ref::<Log>();
    let report = timeout(REPORT_TIMEOUT, async { log?.cluster().await }).await;
    Ok(match report.map_err(|_| Error::unavailable(Unready::NoQuorum))? {
        Some(report) => of_report(report),
        None => of_one(call),
    })
}

fn of_report(report: Report) -> Cluster {
    let members = report.members.into_iter().map(|member| {
        Member::builder()
            .id(member.id)
            .peer(Some(member.peer))
            .role(member.role.as_str().to_owned())
            .matched(member.matched)
            .lag(member.lag)
            .last_seen(member.silent_for.map(Seconds))
            .build()
    });
    Cluster::builder()
        .cluster(report.cluster.map(|cluster| format!("{cluster:016x}")))
        .leader(report.leader)
        .term(report.term)
        .changing(report.changing)
        .members(members.collect())
        .format_version(None)
        .versions(None)
        .build()
}

fn of_one(call: &Call) -> Cluster {
    let status = call.app.backend.status();
    // Over a database no server leads.
    let leads = status.store.is_none();
    let itself = Member::builder()
        .id(status.node)
        .peer(None)
        .role(if leads { "leader" } else { "server" }.to_owned())
        .matched(None)
        .lag(Some(0))
        .last_seen(Some(Seconds::ZERO))
        .build();
    Cluster::builder()
        .cluster(None)
        .leader(Some(status.node).filter(|_| leads && status.ready))
        .term(status.term)
        .changing(false)
        .members(vec![itself])
        .format_version(None)
        .versions(None)
        .build()
}

/// Adds a running node without data. The response is sent when the node has a vote.
#[utoipa::path(
    post, path = "/v1/cluster/members", tag = "cluster", request_body = AddMemberRequest,
    responses((status = 200, body = Cluster), (status = "default", body = Problem))
)]
pub(super) async fn add_member(mut call: Call) -> Result<Response, Error> {
    let by = operator(&call)?;
    let AddMemberRequest { id, peer, .. } = call.read().await?;
    change(&call, ClusterChange::Add { id, peer }, "peer", &by).await
}

/// Removes a node, running or not.
#[utoipa::path(
    delete, path = "/v1/cluster/members/{id}", tag = "cluster", params(("id" = u64, Path, description = "The node")),
    responses((status = 200, body = Cluster), (status = "default", body = Problem))
)]
pub(super) async fn remove_member(call: Call) -> Result<Response, Error> {
    let by = operator(&call)?;
    call.no_query()?;
    let id = call.name(0, "id")?.parse().map_err(|_| Error::not_found("member"))?;
    change(&call, ClusterChange::Remove { id }, "id", &by).await
}

/// Transfers the leadership to another node.
#[utoipa::path(
    post, path = "/v1/cluster/transfer", tag = "cluster", request_body = TransferRequest,
    responses((status = 200, body = Cluster), (status = "default", body = Problem))
)]
pub(super) async fn transfer(mut call: Call) -> Result<Response, Error> {
    let by = operator(&call)?;
    let TransferRequest { to, .. } = call.read().await?;
    change(&call, ClusterChange::TransferLeadership { to }, "to", &by).await
}

/// The operator's name, if the key has the role and there is a cluster.
fn operator(call: &Call) -> Result<String, Error> {
    let caller = call.caller(Role::Operator)?;
    caller.must_cover_all()?;
    if !call.app.backend.status().cluster {
        return Err(Error::not_supported("cluster"));
    }
    Ok(caller.name.to_string())
}

async fn change(
    call: &Call,
    change: ClusterChange,
    field: &str,
    by: &str,
) -> Result<Response, Error> {
    let Some(log) = call.app.backend.downcast_ref::<Log>() else {
        return Err(Error::not_supported("cluster"));
    };
    tracing::warn!(event = "cluster_change_asked", ?change, by);
    log.change_cluster(change).await.map_err(|error| match error {
        ChangeError::NoMember(_) => Error::with_detail(Code::NotFound, error.to_string()),
        ChangeError::Refused(why) => Error::field(field, BadReason::Range, why),
        ChangeError::NoLeader => Error::unavailable(Unready::NoQuorum),
        ChangeError::Unknown => Error::with_detail(Code::Unknown, error.to_string()),
    })?;
    call.ok(&members(call).await?)
}
