//! `tenure ls`: lists locks.

use clap::{Args, ValueEnum};
use tenure::Tenure;
use tenure_api::{JobStateName, LockView, LocksQuery, SortName, StateFilter, brief};
use tenure_core::Prefix;

use super::jobs;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{Cell, Columns, Row, Style, messages};

/// Locks in one response.
const PAGE: usize = 1_000;

const COLUMNS: Columns<'_> = Columns {
    piped: &["LOCK", "HOLDER", "HELD", "WAITERS", "TOKEN"],
    shown: &["LOCK", "STATE", "WAITERS", "HOLDER"],
    flexible: 1,
};

/// List locks
///
/// On a terminal free locks are hidden unless you give --all. Piped output always has all locks.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure ls\n  tenure ls deploy/\n  tenure ls --sort waiters --limit 10"
)]
pub(crate) struct LsArgs {
    /// Only names with this prefix
    #[arg(value_name = "PREFIX", value_parser = arguments::prefix, value_hint = arguments::LOCK_NAMES)]
    prefix: Option<Prefix>,
    /// Only locks that are held
    #[arg(long, conflicts_with = "waited")]
    held: bool,
    /// Only locks with waiting clients
    #[arg(long)]
    waited: bool,
    /// Only the locks of scheduled jobs (for their runs: tenure jobs)
    #[arg(long, conflicts_with_all = ["held", "waited", "sort"])]
    jobs: bool,
    /// Include free locks
    #[arg(short, long, conflicts_with_all = ["held", "waited"])]
    all: bool,
    /// Sort order; all but `name` list only the first --limit locks
    #[arg(long, value_enum, default_value_t = Order::Name)]
    sort: Order,
    /// Print at most this many [default: all with --sort name, else 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

/// The order of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Order {
    /// By name
    Name,
    /// Longest queue first
    Waiters,
    /// Longest held first
    HeldFor,
}

/// Lists them.
pub(crate) fn run(arguments: LsArgs, global: &Global) -> Result<(), Failure> {
    let state = match (arguments.held, arguments.waited, arguments.jobs) {
        (true, ..) => Some(StateFilter::Held),
        (_, true, _) => Some(StateFilter::Waited),
        (.., true) => Some(StateFilter::Job),
        _ => None,
    };
    let (sort, all) = match arguments.sort {
        Order::Name => (SortName::Name, usize::MAX),
        Order::Waiters => (SortName::Waiters, 100),
        Order::HeldFor => (SortName::HeldFor, 100),
    };
    let most = arguments.limit.map_or(all, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let out = connection.out();
        let only_busy = out.is_interactive() && state.is_none() && !arguments.all;
        let prefix = arguments.prefix.as_ref().map_or("", Prefix::as_str);
        let mut query = LocksQuery::default();
        (query.state, query.sort) = (state, Some(sort));
        let (locks, has_passed_over) = find(&tenure, prefix, query, most, only_busy).await?;
        if out.json {
            return out.json(&locks);
        }
        if locks.is_empty() {
            out.print_hint(match state {
                Some(StateFilter::Held) => "no lock is held",
                Some(StateFilter::Waited) => "no client is waiting",
                Some(StateFilter::Job) => "there is no scheduled job",
                None if only_busy => "no lock is held, waited for or unavailable",
                None => "there are no locks",
            })?;
        }
        let late = jobs::read_late(&tenure, prefix, &locks, out).await?;
        let rows = locks.iter().map(|view| row(view, late.get(view.name.as_str()).copied()));
        out.list(COLUMNS, &Vec::from_iter(rows))?;
        if has_passed_over { out.print_hint("free locks are not shown (--all)") } else { Ok(()) }
    })
}

/// The matching locks, and whether free ones were left out.
async fn find(
    tenure: &Tenure,
    prefix: &str,
    mut query: LocksQuery,
    most: usize,
    only_busy: bool,
) -> Result<(Vec<LockView>, bool), Failure> {
    let (mut locks, mut has_passed_over) = (Vec::new(), false);
    while locks.len() < most {
        query.limit = Some(if only_busy { PAGE } else { PAGE.min(most - locks.len()) });
        let page = tenure.list(prefix, query.clone()).await?;
        let (found, free): (Vec<_>, Vec<_>) =
            page.locks.into_iter().partition(|view| !only_busy || is_busy(view));
        locks.extend(found);
        has_passed_over |= !free.is_empty();
        match page.next {
            Some(next) => query.after = Some(next),
            None => break,
        }
    }
    locks.truncate(most);
    Ok((locks, has_passed_over))
}

fn is_busy(view: &LockView) -> bool {
    !view.holders.is_empty() || view.queue_length > 0 || !view.opens_in.get().is_zero()
}

fn row(view: &LockView, late: Option<JobStateName>) -> Row {
    let first = view.holders.first();
    let more = view.holders.len().saturating_sub(1);
    let more = if more > 0 { format!(" +{more}") } else { String::new() };
    let holder = first.map_or("-".to_owned(), |held| {
        format!("{}{more}", messages::holder_name(held.holder.note.as_ref(), &held.holder.owner))
    });
    let waited =
        if view.queue_length > view.standby.unwrap_or(0) { Style::Alert } else { Style::Faint };
    vec![
        ("LOCK", Cell::new(view.name.as_str(), Style::Strong)),
        ("STATE", messages::describe_use(view, late).into()),
        ("HOLDER", holder.into()),
        ("HELD", first.map_or("-".to_owned(), |held| brief(held.holder.held_for.get())).into()),
        ("WAITERS", Cell::new(view.queue_length.to_string(), waited)),
        ("TOKEN", view.latest_token.map_or("-".to_owned(), |token| token.to_string()).into()),
    ]
}
