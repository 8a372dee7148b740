//! Checks the guarantee "One fault" over a database: no holder is stopped, and new locks come soon.

use super::Violation;
use crate::history::{Event, History, Moment, Span};

const PROMISE: &str = "One fault";
/// The longest fault that the guarantee covers.
const FAULT_MAX: Span = Span::seconds(4);
/// How long ago the previous fault must have ended.
const CALM_MIN: Span = Span::seconds(10);
/// How long after the end of a fault a new lock may come.
const NEW_LOCK_MAX: Span = Span::seconds(7);
/// For so long after its end, a fault that is not covered can stop a holder: the default TTL.
const AFTERMATH: Span = Span::seconds(15);

/// The time of a fault.
struct Outage {
    began: Moment,
    ended: Moment,
    /// Whether the guarantee applies.
    is_covered: bool,
}

/// How many faults the guarantee has applied to.
pub(super) fn covered_faults(history: &History) -> usize {
    outages(history).iter().filter(|outage| outage.is_covered).count()
}

/// Stopped holders and late locks, unless a fault that is not covered explains them.
pub(super) fn failures(history: &History) -> Vec<Violation> {
    let outages = outages(history);
    let is_excused = |from: Moment, to: Moment| {
        outages.iter().any(|it| !it.is_covered && it.began <= to && from <= it.ended + AFTERMATH)
    };
    let mut violations = Vec::new();
    for noted in &history.events {
        let what = match &noted.event {
            Event::HolderStopped { lock, why } if !is_excused(noted.at, noted.at) => {
                format!("the holder of {lock} was stopped: {why}")
            }
            Event::NewLockLate { node, asked, error } if !is_excused(*asked, noted.at) => {
                let earlier = outages.iter().filter(|outage| outage.began <= noted.at);
                let since = earlier.map(|outage| outage.ended).fold(*asked, Moment::max);
                match error {
                    Some(error) => {
                        format!("node {node} granted no new lock since {asked}: {error}")
                    }
                    None if noted.at - since > NEW_LOCK_MAX => {
                        format!("node {node} granted a new lock only now, but could since {since}")
                    }
                    None => continue,
                }
            }
            _ => continue,
        };
        violations.push(Violation::new(PROMISE, format!("{}: {what}", noted.at), &[]));
    }
    violations
}

fn outages(history: &History) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    let mut began = Moment::default();
    for noted in &history.events {
        match noted.event {
            Event::Fault { .. } => began = noted.at,
            Event::Repaired { is_single } => {
                let is_calm = outages.last().is_none_or(|last| began - last.ended >= CALM_MIN);
                let is_covered = is_single && is_calm && noted.at - began <= FAULT_MAX;
                outages.push(Outage { began, ended: noted.at, is_covered });
            }
            _ => {}
        }
    }
    outages
}
