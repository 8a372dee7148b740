//! `tenure why`: everything about one lock.

mod bars;
mod chain;

use clap::Args;
use serde::Serialize;
use tenure_api::{
    HistoryView, Incident, IncidentsQuery, JobStateName, KindName, LockView, Timestamp, WaitChain,
    Waiter, brief,
};
use tenure_core::{LockName, PoolRequest};

use super::{incidents, jobs, who};
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::local_time;
use crate::output::{Cell, Columns, Output, Row, Style, messages};

const QUEUE: Columns<'_> = Columns {
    piped: &["", "WAITER", "MODE", "WAITED", "GIVES UP IN", "EXPECTED IN"],
    shown: &["", "WAITED", "GIVES UP IN", "EXPECTED IN", "MODE", "WAITER"],
    flexible: 1,
};

const HISTORY: Columns<'_> = Columns {
    piped: &["PAST", "TOKEN", "WAITED", "HELD", "ENDED", "AGO"],
    shown: &["AT", "WAITED", "HELD", "TOKEN", "KEY", "PAST", "ENDED"],
    flexible: 2,
};

/// Show everything about a lock: holders, what they wait for, queue with expected waits, history
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  tenure why deploy\n  tenure why deploy --history 20")]
pub(crate) struct WhyArgs {
    /// The lock
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: LockName,
    /// Number of past grants, and of incidents, to show
    #[arg(long, value_name = "N", default_value_t = 5)]
    history: usize,
}

/// What `--json` prints.
#[derive(Serialize)]
struct Explanation {
    #[serde(flatten)]
    lock: LockView,
    chain: WaitChain,
    incidents: Vec<Incident>,
}

/// Shows it.
pub(crate) fn run(arguments: WhyArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let mut lock = tenure.why(arguments.name.clone()).await?;
        lock.history.truncate(arguments.history);
        let (chain, out) = (tenure.wait_chain(arguments.name).await?, connection.out());
        let mut query = IncidentsQuery::default();
        query.name = Some(lock.name.clone());
        // Programs may parse piped text, so that has no incidents.
        let limit = if out.json || out.is_interactive() { arguments.history } else { 0 };
        let incidents = incidents::read(&tenure, query, limit).await?.incidents;
        if out.json {
            return out.json(&Explanation { lock, chain, incidents });
        }
        let name = lock.name.as_str();
        let late = jobs::read_late(&tenure, name, std::slice::from_ref(&lock), out).await?;
        show(&lock, late.get(name).copied(), out)?;
        if out.is_interactive() {
            bars::show(&lock, out)?;
        }
        incidents::show_section("INCIDENTS", &incidents, out)?;
        chain::show(&chain, out)
    })
}

fn show(view: &LockView, late: Option<JobStateName>, out: &Output) -> Result<(), Failure> {
    let kind = match view.kind {
        KindName::Semaphore => format!("semaphore of {}", view.permits.get()),
        _ => "plain lock".to_owned(),
    };
    let token = view.latest_token.map_or(String::new(), |token| format!(", latest token {token}"));
    let state =
        if late.is_some() || messages::needs_attention(view) { Style::Alert } else { Style::Good };
    out.cells(&[
        Cell::new(view.name.as_str(), Style::Strong),
        Cell::new(format!("({kind}{token}):"), Style::Faint),
        // On a terminal the holders follow below, so this line stays short.
        Cell::new(
            if out.is_interactive() {
                messages::describe_use(view, late)
            } else {
                messages::describe_holders(view)
            },
            state,
        ),
    ])?;
    if !view.holders.is_empty() {
        out.line("")?;
        who::list_holders(view, &["KEY"], out)?;
    }
    if !view.queue.is_empty() {
        out.line("")?;
        let rows: Vec<_> = view.queue.iter().map(|it| waiter(it, view.overdue)).collect();
        out.list(QUEUE, &rows)?;
    }
    let hidden = view.queue_length.saturating_sub(view.queue.len());
    if hidden > 0 {
        out.cells(&[Cell::new(format!("and {hidden} more"), Style::Faint)])?;
    }
    if !view.history.is_empty() {
        out.line("")?;
        let rows: Vec<_> = view.history.iter().map(|it| past(it, out)).collect();
        out.list(HISTORY, &rows)?;
    }
    Ok(())
}

fn waiter(waiter: &Waiter, is_overdue: bool) -> Row {
    let gives_up =
        if waiter.unlimited { "never".to_owned() } else { brief(waiter.wait_left.get()) };
    let expected = match waiter.expected_in {
        Some(left) => brief(left.get()).into(),
        None if waiter.standby => "standby".into(),
        None if PoolRequest::of(&waiter.owner).is_some() => "in a pool".into(),
        None if is_overdue => Cell::new("overdue", Style::Alert),
        None => "?".into(),
    };
    vec![
        ("", Cell::new(format!("{}.", waiter.position), Style::Faint)),
        (
            "WAITER",
            Cell::new(messages::holder_name(waiter.note.as_ref(), &waiter.owner), Style::Strong),
        ),
        (
            "MODE",
            messages::describe_mode(waiter.mode, waiter.permits.map(|p| p.get()), waiter.weight)
                .into(),
        ),
        ("WAITED", brief(waiter.waited.get()).into()),
        ("GIVES UP IN", gives_up.into()),
        ("EXPECTED IN", expected),
    ]
}

fn past(past: &HistoryView, out: &Output) -> Row {
    let by = past.by.as_ref().map_or(String::new(), |by| format!(" by {by}"));
    let why = past.why.as_ref().map_or(String::new(), |why| format!(": {why}"));
    let style = if bars::is_incident(past) { Style::Alert } else { Style::Plain };
    // Programs may read the piped words; there the note tells how a job ended.
    let ended = match out.is_interactive() {
        true => messages::describe_end(past),
        false => past.ended.as_str().replace('_', " "),
    };
    let at = past.at.parse().map_or(String::new(), |at: Timestamp| local_time::format(at.into()));
    vec![
        ("PAST", messages::holder_name(past.note.as_ref(), &past.owner).into()),
        ("TOKEN", past.token.map_or("-".to_owned(), |token| token.to_string()).into()),
        ("WAITED", brief(past.waited.get()).into()),
        ("HELD", past.token.map_or("-".to_owned(), |_| brief(past.held.get())).into()),
        ("ENDED", Cell::new(format!("{ended}{by}{why}"), style)),
        ("KEY", past.key.as_ref().map_or("-", |key| key.as_str()).into()),
        ("AT", at.into()),
        ("AGO", brief(past.ended_ago.get()).into()),
    ]
}
