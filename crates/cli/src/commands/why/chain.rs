//! Shows the wait chain of a lock.

use tenure_api::{ChainStep, LinkName, StepState, WaitChain};

use crate::failure::Failure;
use crate::output::{Cell, Output, Style, format_duration, messages};

/// Prints a line for each step, indented by its depth. Nothing if no holder waits.
pub(super) fn show(chain: &WaitChain, out: &Output) -> Result<(), Failure> {
    if chain.steps.iter().all(|step| step.depth == 0 && step.state != StepState::Unknown) {
        return Ok(());
    }
    out.line("")?;
    out.cells(&[Cell::new("WAIT CHAIN", Style::Faint)])?;
    chain.steps.iter().try_for_each(|step| out.cells(&line(step)))
}

fn line(step: &ChainStep) -> Vec<Cell> {
    let mut line = Vec::new();
    if let Some(waiter) = &step.waiter {
        let who = match waiter.link {
            LinkName::Nested => "a command under it waits for",
            LinkName::Session => "another task of it waits for",
            _ => "it waits for",
        };
        line.push(format!("{}{who}", "  ".repeat(step.depth)).into());
    }
    line.push(Cell::new(step.lock.as_str(), Style::Strong));
    line.extend(step.holder.as_ref().map(|held| {
        let name = messages::holder_name(held.holder.note.as_ref(), &held.holder.owner);
        format!("held by {name} for {}", format_duration(held.holder.held_for.get())).into()
    }));
    line.extend(step.more_holders.map(|more| format!("and {more} more").into()));
    line.extend(match step.state {
        StepState::Root => Some(Cell::new("<- root: waits for no lock", Style::Alert)),
        StepState::Repeated => Some(Cell::new("(see above)", Style::Faint)),
        StepState::Free => Some(Cell::new("(not held)", Style::Faint)),
        StepState::Unknown => Some(Cell::new("(waits for a lock that is not shown)", Style::Faint)),
        _ => None,
    });
    line
}
