//! `tenure resource`: resources in other systems, changed by one session at a time.

use std::time::Duration;

use clap::{Args, Subcommand};
use tenure::{BeginError, Tenure, WorkError};
use tenure_api::{
    BeginRequest, ClaimRequest, CommitRequest, FailRequest, Json, OperationName, ResourceView,
    ResourcesQuery, Seconds, StatusName, WorkSettled, brief,
};
use tenure_core::{Note, Reason, SessionHandle, Token, limits};

use super::table;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::grant_variables;
use crate::output::{Cell, Columns, Output, Style, json_line};

/// Coordinate changes of external resources: one session at a time
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Example, inside `tenure lock`:\n  token=$(tenure resource begin net n1 --create '{\"vlan\": 7}')\n  tenure resource commit net n1 --token $token"
)]
pub(crate) enum ResourceCommand {
    /// List the resources of a kind
    #[command(after_help = "Example:\n  tenure resource ls net")]
    Ls(List),
    /// Show a resource and its current operation; exit status 1 if there is none
    #[command(after_help = "Example:\n  tenure resource show net n1")]
    Show(ResourceArg),
    /// Begin an operation for the session in TENURE_SESSION (set inside `tenure lock`) and print its token; exit status
    /// 1 if the resource is busy or not in the expected state
    #[command(after_help = "Example:\n  tenure resource begin net n1 --create '{\"vlan\": 7}'")]
    Begin(Box<Begin>),
    /// Finish an operation
    #[command(after_help = "Example:\n  tenure resource commit net n1 --token 17")]
    Commit(Commit),
    /// Mark an operation as failed
    #[command(
        after_help = "Example:\n  tenure resource fail net n1 --token 17 --reason 'no free VLAN'"
    )]
    Fail(Fail),
    /// Take over abandoned operations for the session in TENURE_SESSION
    #[command(after_help = "Example:\n  tenure resource claim net")]
    Claim(Claim),
}

/// Which resource.
#[derive(Args, Debug)]
pub(crate) struct ResourceArg {
    /// Kind of the resource
    #[arg(value_name = "KIND")]
    kind: String,
    /// Id of the resource
    #[arg(value_name = "ID")]
    id: String,
}

/// Which resources.
#[derive(Args, Debug)]
pub(crate) struct List {
    /// Kind of the resources
    #[arg(value_name = "KIND")]
    kind: String,
    /// Only resources with this status: BUILD, ACTIVE, UPDATING, DELETING or ERROR
    #[arg(long, value_name = "STATUS", value_parser = status)]
    status: Option<StatusName>,
    /// Only abandoned operations: the session that began them has ended
    #[arg(long)]
    orphaned: bool,
}

/// The operation to begin.
#[derive(Args, Debug)]
pub(crate) struct Begin {
    #[command(flatten)]
    resource: ResourceArg,
    #[command(flatten)]
    operation: Operation,
    /// Only if the resource still has this revision
    #[arg(long, value_name = "N", conflicts_with = "create")]
    if_revision: Option<u64>,
    /// Wait at most this long for a busy resource [default: do not wait]
    #[arg(short, long, value_name = "DUR", value_parser = arguments::duration)]
    wait: Option<Duration>,
    /// Shown to other clients as the owner of the operation
    #[arg(long, value_name = "TEXT", value_parser = arguments::note())]
    note: Option<Note>,
    /// The planned value as JSON, or - to read it from standard input [default: unchanged]
    #[arg(value_name = "VALUE", allow_hyphen_values = true, conflicts_with = "delete")]
    value: Option<String>,
}

/// The kind of operation.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Operation {
    /// Create it
    #[arg(long)]
    create: bool,
    /// Change it
    #[arg(long)]
    update: bool,
    /// Delete it
    #[arg(long)]
    delete: bool,
}

/// The operation to finish.
#[derive(Args, Debug)]
pub(crate) struct Commit {
    #[command(flatten)]
    resource: ResourceArg,
    /// The token that `begin` printed
    #[arg(long, value_name = "N", value_parser = arguments::token)]
    token: Token,
    /// The resulting value as JSON, or - to read it from standard input [default: the planned value]
    #[arg(value_name = "VALUE", allow_hyphen_values = true)]
    value: Option<String>,
}

/// The operation that failed.
#[derive(Args, Debug)]
pub(crate) struct Fail {
    #[command(flatten)]
    resource: ResourceArg,
    /// The token that `begin` printed
    #[arg(long, value_name = "N", value_parser = arguments::token)]
    token: Token,
    /// Why; visible to all clients
    #[arg(long, value_name = "TEXT", value_parser = arguments::reason)]
    reason: Reason,
}

/// What to take over.
#[derive(Args, Debug)]
pub(crate) struct Claim {
    /// Kind of the resources
    #[arg(value_name = "KIND")]
    kind: String,
    /// Take over at most this many
    #[arg(long, value_name = "N", default_value_t = 1)]
    limit: usize,
}

fn status(text: &str) -> Result<StatusName, String> {
    let status = StatusName::named(&text.to_uppercase());
    let wrong = || "the status must be BUILD, ACTIVE, UPDATING, DELETING or ERROR".to_owned();
    status.status().map(|_| status).ok_or_else(wrong)
}

/// Runs the subcommand.
pub(crate) fn run(arguments: ResourceCommand, global: &Global) -> Result<(), Failure> {
    // Invalid arguments are reported before connecting.
    let value = match &arguments {
        ResourceCommand::Begin(begin) => begin.value.as_deref(),
        ResourceCommand::Commit(commit) => commit.value.as_deref(),
        _ => None,
    };
    let value = value.map(value_of).transpose()?;
    let session = match &arguments {
        ResourceCommand::Ls(_) | ResourceCommand::Show(_) => None,
        _ => Some(session()?),
    };
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let out = connection.out();
        match arguments {
            ResourceCommand::Ls(wanted) => list(&tenure, wanted, out).await,
            ResourceCommand::Show(of) => {
                let view = tenure.raw().resource(&of.kind, &of.id).await?;
                if out.json { out.json(&view) } else { describe(&view, out) }
            }
            ResourceCommand::Begin(wanted) => begin(&tenure, *wanted, session, value, out).await,
            ResourceCommand::Commit(Commit { resource: of, token, .. }) => {
                let mut body = CommitRequest::new(token);
                (body.session, body.value) = (session, value);
                settled(tenure.raw().commit_work(&of.kind, &of.id, body).await, &of, out)
            }
            ResourceCommand::Fail(Fail { resource: of, token, reason }) => {
                let mut body = FailRequest::new(token, reason);
                body.session = session;
                settled(tenure.raw().fail_work(&of.kind, &of.id, body).await, &of, out)
            }
            ResourceCommand::Claim(wanted) => claim(&tenure, wanted, session, out).await,
        }
    })
}

fn value_of(given: &str) -> Result<Json, Failure> {
    let json = Json::parse(table::json(given)?.get());
    json.map_err(|why| Failure::usage(format!("the value is not valid JSON: {why}")))
}

fn session() -> Result<SessionHandle, Failure> {
    let handle = std::env::var(grant_variables::SESSION).ok().and_then(|text| text.parse().ok());
    let missing = "TENURE_SESSION must contain a session (run this command under `tenure lock`, which sets it)";
    handle.ok_or_else(|| Failure::usage(missing))
}

async fn begin(
    tenure: &Tenure,
    wanted: Begin,
    session: Option<SessionHandle>,
    value: Option<Json>,
    out: &Output,
) -> Result<(), Failure> {
    let ResourceArg { kind, id } = &wanted.resource;
    let op = match wanted.operation {
        Operation { create: true, .. } => OperationName::Create,
        Operation { update: true, .. } => OperationName::Update,
        Operation { .. } => OperationName::Delete,
    };
    let mut body = BeginRequest::new(op);
    (body.session, body.value) = (session, value);
    body.if_revision = wanted.if_revision;
    body.wait = wanted.wait.map(|wait| Seconds(wait.min(limits::WAIT_MAX)));
    body.note = wanted.note;
    match tenure.raw().begin_work(kind, id, body).await {
        Ok(view) if out.json => out.json(&view),
        Ok(view) => out.line(&view.token.unwrap_or_default().to_string()),
        Err(BeginError::Other(error)) => Err(error.into()),
        Err(other) => Err(Failure::new(Exit::No, format!("{kind}/{id}: {other}"))),
    }
}

fn settled(
    done: Result<WorkSettled, WorkError>,
    of: &ResourceArg,
    out: &Output,
) -> Result<(), Failure> {
    let settled = done.map_err(|error| lost_failure(error, &format!("{}/{}", of.kind, of.id)))?;
    match (out.json, out.quiet) {
        (true, _) => out.json(&settled),
        (false, true) => Ok(()),
        (false, false) => out.line(settled.status.as_str()),
    }
}

fn lost_failure(error: WorkError, what: &str) -> Failure {
    match error {
        WorkError::Other(error) => error.into(),
        lost_failure => Failure::new(Exit::Lost, format!("{what}: {lost_failure}")),
    }
}

async fn claim(
    tenure: &Tenure,
    wanted: Claim,
    session: Option<SessionHandle>,
    out: &Output,
) -> Result<(), Failure> {
    let (mut claimed, mut after) = (Vec::new(), None);
    while claimed.len() < wanted.limit {
        let limit = Some((wanted.limit - claimed.len()).min(limits::PAGE_MAX));
        let mut body = ClaimRequest::default();
        (body.session, body.limit, body.after) = (session, limit, after);
        let page = tenure.raw().claim_works(&wanted.kind, body).await;
        let page = page.map_err(|error| lost_failure(error, &wanted.kind))?;
        claimed.extend(page.resources);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    table_of(&claimed, out)
}

async fn list(tenure: &Tenure, wanted: List, out: &Output) -> Result<(), Failure> {
    let orphaned = wanted.orphaned.then_some(true);
    let mut query = ResourcesQuery::default();
    (query.status, query.orphaned) = (wanted.status, orphaned);
    let mut all = Vec::new();
    loop {
        let page = tenure.raw().resources(&wanted.kind, query.clone()).await?;
        all.extend(page.resources);
        match page.next {
            Some(next) => query.after = Some(next),
            None => return table_of(&all, out),
        }
    }
}

fn table_of(resources: &[ResourceView], out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(&resources);
    }
    if resources.is_empty() {
        return out.print_hint("there are no such resources");
    }
    let row = |view: &ResourceView| {
        vec![
            ("ID", Cell::new(view.id.as_str(), Style::Strong)),
            ("STATUS", status_cell(view)),
            ("TOKEN", view.token.map_or("-".to_owned(), |token| token.to_string()).into()),
            ("OWNER", Cell::from(owner(view))),
            ("VALUE", json_line(view.value.as_str()).into()),
        ]
    };
    let columns = &["ID", "STATUS", "TOKEN", "OWNER", "VALUE"];
    let rows: Vec<_> = resources.iter().map(row).collect();
    out.list(Columns { piped: columns, shown: columns, flexible: 2 }, &rows)
}

fn status_cell(view: &ResourceView) -> Cell {
    let style = match view.status {
        StatusName::Active => Style::Good,
        StatusName::Error => Style::Alert,
        _ if view.orphaned => Style::Alert,
        _ => Style::Plain,
    };
    Cell::new(view.status.as_str(), style)
}

/// `ann@ci-3 (s-Hk2v9) for 12s`, `s-Hk2v9, abandoned`.
fn owner(view: &ResourceView) -> String {
    let Some(owner) = view.owner else { return "-".to_owned() };
    let who = match &view.note {
        Some(note) => format!("{note} ({owner})"),
        None => owner.to_string(),
    };
    match view.held_for {
        _ if view.orphaned => format!("{who}, abandoned"),
        Some(held_for) => format!("{who} for {}", brief(held_for.get())),
        None => who,
    }
}

fn describe(view: &ResourceView, out: &Output) -> Result<(), Failure> {
    let name = Cell::new(format!("{}/{}", view.kind, view.id), Style::Strong);
    let revision = Cell::new(format!("(revision {})", view.revision), Style::Faint);
    out.cells(&[name, status_cell(view), revision])?;
    let line = |what: &str, text: &str| out.cells(&[Cell::new(what, Style::Faint), text.into()]);
    if let Some(reason) = &view.reason {
        line("because", reason.as_str())?;
    }
    if let Some(token) = view.token {
        line("owner", &owner(view))?;
        line("token", &token.to_string())?;
    }
    line("value", &json_line(view.value.as_str()))?;
    let previous = view.previous.as_ref();
    previous.map_or(Ok(()), |previous| line("before", &json_line(previous.as_str())))
}
