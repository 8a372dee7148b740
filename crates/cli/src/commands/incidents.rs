//! `tenure incidents`: what went wrong in the last days.

use std::time::SystemTime;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use tenure::Tenure;
use tenure_api::{
    ActionName, Incident, IncidentKind, IncidentRun, Incidents, IncidentsQuery, brief,
};
use tenure_core::{Prefix, WallTime, limits};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::local_time;
use crate::output::{self, Cell, Output, Style, messages};

const KINDS: [&str; 6] = ["broken", "lost", "job_failed", "job_missed", "gave_up", "long_wait"];
const SHOWN_DEFAULT: usize = 20;
/// Runs of one job in a list without a filter, on a terminal.
const SHOWN_RUNS_MAX: usize = 3;

/// List past breaks, losses, failed or missed runs and bad waits: each with its cause, newest first
///
/// A pipe gets one line for each, with tabs between: time in UTC, kind, lock, seconds, client, lock of the root, root,
/// operator's key, reason or outcome. Repeats within a minute are one line; --json has their `count`.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure incidents payments/ --since 02:00 --until 04:00")]
pub(crate) struct IncidentsArgs {
    /// Only names with this prefix
    #[arg(value_name = "PREFIX", value_parser = arguments::prefix, value_hint = arguments::LOCK_NAMES)]
    prefix: Option<Prefix>,
    /// Only this kind
    #[arg(long, value_parser = PossibleValuesParser::new(KINDS).map(|kind| IncidentKind::named(&kind)))]
    kind: Option<IncidentKind>,
    /// From this time on: 12h, 03:12 or 2026-12-26T03:12, in local time unless it has an offset
    #[arg(long, value_name = "TIME", value_parser = local_time::parse)]
    since: Option<SystemTime>,
    /// Up to this time
    #[arg(long, value_name = "TIME", value_parser = local_time::parse)]
    until: Option<SystemTime>,
    /// At most this many [default: 20 on a terminal, otherwise all]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Lists them.
pub(crate) fn run(arguments: IncidentsArgs, global: &Global) -> Result<(), Failure> {
    local_time::check_order(arguments.since, arguments.until)?;
    Connection::new(global)?.run(async |connection| {
        let (tenure, out) = (connection.connect().await?, connection.out());
        let mut query = IncidentsQuery::default();
        (query.prefix, query.kind) = (arguments.prefix, arguments.kind);
        [query.from, query.to] =
            [arguments.since, arguments.until].map(|time| Some(WallTime::of(time?).into()));
        let limit = if out.is_interactive() { SHOWN_DEFAULT } else { usize::MAX };
        if out.is_interactive() && query.prefix.is_none() && arguments.limit.is_none() {
            query.runs_per_job = Some(SHOWN_RUNS_MAX);
        }
        let found = read(&tenure, query, arguments.limit.unwrap_or(limit)).await?;
        if out.json {
            return out.json(&found.incidents);
        }
        if !out.is_interactive() {
            return found.incidents.iter().try_for_each(|it| out.line(&piped_line(it)));
        }
        found.incidents.iter().try_for_each(|incident| show(incident, out))?;
        if found.incomplete {
            out.print_hint(
                "some incidents may be missing: there were more than the server stores",
            )?;
        }
        match (found.incidents.is_empty(), found.next) {
            (true, _) => out.print_hint("no incident was found"),
            (_, Some(_)) => out.print_hint("and older ones (--limit, --until)"),
            _ => Ok(()),
        }
    })
}

/// Up to `limit` incidents.
pub(super) async fn read(
    tenure: &Tenure,
    mut query: IncidentsQuery,
    limit: usize,
) -> Result<Incidents, Failure> {
    let mut all = Incidents::default();
    while all.incidents.len() < limit {
        query.limit = Some((limit - all.incidents.len()).min(limits::PAGE_MAX));
        let page = tenure.incidents(query.clone()).await?;
        all.incomplete |= page.incomplete;
        all.incidents.extend(page.incidents);
        (all.next, query.after) = (page.next.clone(), page.next);
        if all.next.is_none() {
            break;
        }
    }
    Ok(all)
}

/// Prints incidents under a heading, or nothing if there is none.
pub(super) fn show_section(
    heading: &str,
    incidents: &[Incident],
    out: &Output,
) -> Result<(), Failure> {
    if !incidents.is_empty() {
        out.line("")?;
        out.cells(&[Cell::new(heading, Style::Faint)])?;
    }
    incidents.iter().try_for_each(|incident| show(incident, out))
}

fn show(incident: &Incident, out: &Output) -> Result<(), Failure> {
    let event = match (incident.kind, incident.ended) {
        (IncidentKind::GaveUp, _) => "gave up",
        (IncidentKind::JobFailed, _) => "failed",
        (_, ActionName::SessionEnded) => "session ended",
        (_, ended) => ended.as_str(),
    };
    let activity = if incident.is_wait() { "waiting" } else { "holding" };
    let duration = brief(incident.duration.get());
    let summary = match (&incident.run, describe_missed(incident)) {
        (Some(run), _) => format!("run {} after {duration}", describe_outcome(run)),
        (None, Some(missed)) => format!("{missed} in the {duration} before"),
        (None, None) => format!("{event} after {activity} {duration}"),
    };
    out.fitted_cells(&[
        local_time::format(incident.at.into()).into(),
        Cell::new(incident.name.as_str(), Style::Strong),
        Cell::new(summary, Style::Alert),
    ])?;
    facts(incident).iter().try_for_each(|(label, text)| {
        out.fitted_cells(&[Cell::new(format!("  {label:<7}"), Style::Faint), text.into()])
    })
}

fn facts(incident: &Incident) -> Vec<(&'static str, String)> {
    let role = if incident.is_wait() { "waiter" } else { "holder" };
    let has_client = incident.kind != IncidentKind::JobMissed;
    let client = || (role, messages::holder_name(incident.note.as_ref(), &incident.owner));
    let mut facts = Vec::from_iter(has_client.then(client));
    if let Some(run) = &incident.run {
        facts.extend(run.host.clone().map(|host| ("host", host)));
        facts.extend(run.detail.clone().filter(|_| incident.by.is_none()).map(|it| ("detail", it)));
    }
    let reason = incident.reason.as_ref().map_or(String::new(), |reason| format!(": {reason}"));
    facts.extend(incident.by.as_ref().map(|by| ("by", format!("{by}{reason}"))));
    if has_client && incident.run.is_none() || incident.root.is_some() {
        facts.push(("root", describe_root(incident)));
    }
    if let Some(root) = incident.root.as_ref().filter(|root| !root.through.is_empty()) {
        let locks = root.through.iter().chain([&root.lock]).map(|lock| lock.as_str());
        facts.push(("chain", Vec::from_iter(locks).join(" -> ")));
    }
    facts.extend(incident.blocked.map(|count| ("blocked", output::count(count, "waiter"))));
    if incident.count > 1 {
        facts.push(("count", format!("{} times at this lock in that minute", incident.count)));
    }
    if incident.limit_reached {
        facts.push(("limit", "more of this kind at about this time are not stored".to_owned()));
    }
    if incident.more_runs {
        facts.push(("earlier", format!("tenure incidents {}", incident.name)));
    }
    facts
}

fn describe_outcome(run: &IncidentRun) -> String {
    let status = run.exit_status.map(|status| format!(" ({status})")).unwrap_or_default();
    format!("{}{status}", run.outcome)
}

fn describe_missed(incident: &Incident) -> Option<String> {
    let count = usize::try_from(incident.missed?).unwrap_or(usize::MAX);
    Some(format!("missed {}", output::count(count, "run")))
}

fn piped_reason(incident: &Incident) -> String {
    let Some(run) = incident.run.as_ref().filter(|_| incident.kind == IncidentKind::JobFailed)
    else {
        let reason = incident.reason.as_ref().map_or("-", |reason| reason.as_str());
        return describe_missed(incident).unwrap_or_else(|| reason.to_owned());
    };
    let host = run.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
    let detail = run.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("{}{host}{detail}", describe_outcome(run))
}

fn describe_root(incident: &Incident) -> String {
    let Some(root) = &incident.root else { return "unknown".to_owned() };
    let doubt = if root.certain { "" } else { "possibly " };
    format!("{doubt}{}", messages::holder_name(root.note.as_ref(), &root.owner))
}

fn piped_line(incident: &Incident) -> String {
    let fields: [&str; 9] = [
        &incident.at.to_string(),
        incident.kind.as_str(),
        incident.name.as_str(),
        &format!("{:.3}", incident.duration.get().as_secs_f64()),
        &messages::holder_name(incident.note.as_ref(), &incident.owner),
        incident.root.as_ref().map_or("-", |root| root.lock.as_str()),
        &describe_root(incident),
        incident.by.as_ref().map_or("-", |by| by.as_str()),
        &piped_reason(incident),
    ];
    fields.map(output::clean).join("\t")
}
