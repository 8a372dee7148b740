//! Shows the wait chain of a lock.

use tenure_api::{ChainStep, ChainWaiter, LinkName, StepState, WaitChain, brief};
use tenure_core::PoolRequest;

use crate::failure::Failure;
use crate::output::{Cell, Output, Style, messages};

/// Prints a line for each step, indented by its depth. Nothing if no holder waits.
pub(super) fn show(chain: &WaitChain, out: &Output) -> Result<(), Failure> {
    if chain.steps.iter().all(|step| step.depth == 0 && step.state != StepState::Unknown) {
        return Ok(());
    }
    out.line("")?;
    out.cells(&[Cell::new("WAIT CHAIN", Style::Faint)])?;
    let mut steps = chain.steps.iter().enumerate();
    steps.try_for_each(|(index, step)| out.cells(&line(step, closes_deadlock(&chain.steps, index))))
}

/// Whether this step returns to a lock above it, and no wait in between can end.
fn closes_deadlock(steps: &[ChainStep], index: usize) -> bool {
    let last = &steps[index];
    let mut cycle = vec![last];
    for step in steps[..index].iter().rev() {
        if step.depth < cycle[cycle.len() - 1].depth {
            cycle.push(step);
            if step.lock == last.lock {
                // The wait for the first lock of the cycle is not part of it.
                let waiters = || cycle[..cycle.len() - 1].iter().flat_map(|it| &it.waiter);
                let has_choice =
                    waiters().any(is_of_pool) || cycle.iter().any(|it| is_semaphore(it));
                return waiters().all(is_certain) && !(has_choice && steps.iter().any(may_end));
            }
        }
    }
    false
}

fn is_of_pool(waiter: &ChainWaiter) -> bool {
    PoolRequest::of(&waiter.owner).is_some()
}

fn is_semaphore(step: &ChainStep) -> bool {
    step.holder.as_ref().is_some_and(|held| held.holder.permits.is_some())
}

/// A holder does not have to wait for another task of its program.
fn is_certain(waiter: &ChainWaiter) -> bool {
    waiter.link != LinkName::Session
}

fn may_end(step: &ChainStep) -> bool {
    !matches!(step.state, StepState::Waits | StepState::Repeated)
        || step.more_holders.is_some()
        || !step.waiter.iter().all(is_certain)
}

fn line(step: &ChainStep, closes_deadlock: bool) -> Vec<Cell> {
    let mut line = Vec::new();
    if let Some(waiter) = &step.waiter {
        let who = match waiter.link {
            LinkName::Nested => "a command under it waits for",
            LinkName::Session => "another task of it waits for",
            _ => "it waits for",
        };
        let member = if is_of_pool(waiter) { " a pool with" } else { "" };
        line.push(format!("{}{who}{member}", "  ".repeat(step.depth)).into());
    }
    line.push(Cell::new(step.lock.as_str(), Style::Strong));
    line.extend(step.holder.as_ref().map(|held| {
        let name = messages::holder_name(held.holder.note.as_ref(), &held.holder.owner);
        format!("held by {name} for {}", brief(held.holder.held_for.get())).into()
    }));
    line.extend(step.more_holders.map(|more| format!("and {more} more").into()));
    line.extend(match step.state {
        StepState::Root => Some(Cell::new("<- root: waits for no lock", Style::Alert)),
        StepState::Repeated if closes_deadlock => Some(Cell::new("<- deadlock", Style::Alert)),
        StepState::Repeated => Some(Cell::new("(see above)", Style::Faint)),
        StepState::Free => Some(Cell::new("(not held)", Style::Faint)),
        StepState::Unknown => Some(Cell::new("(waits for a lock that is not shown)", Style::Faint)),
        _ => None,
    });
    line
}
