//! Draws the last grants of a lock and its waiters on one time axis.

use std::time::Duration;

use tenure_api::{EndedName, HistoryView, LockView, RunOutcome, brief};

use crate::failure::Failure;
use crate::output::{Cell, Columns, Output, Row, Style, messages};

/// Characters of the time axis.
const WIDTH: usize = 40;
/// Holders and waiters that are drawn.
const PRESENT_MAX: usize = 5;

/// A wait and the grant after it. Each time counts back from now.
struct Bar {
    client: String,
    arrived: Duration,
    granted: Option<Duration>,
    ended: Duration,
    is_incident: bool,
}

/// Draws the bars, oldest first. Nothing if there is only one, or no past.
pub(super) fn show(view: &LockView, out: &Output) -> Result<(), Failure> {
    let bars = bars_of(view);
    let is_useful = bars.len() > 1 && !view.history.is_empty();
    let Some(range) = bars.iter().map(|bar| bar.arrived).max().filter(|_| is_useful) else {
        return Ok(());
    };
    let row = |bar: &Bar| -> Row {
        let style = if bar.is_incident { Style::Alert } else { Style::Plain };
        vec![("TIME", Cell::new(bar.draw(range), style)), ("CLIENT", bar.client.as_str().into())]
    };
    let axis = format!("{:<rest$}now", format!("{} ago", brief(range)), rest = WIDTH - 3);
    let axis = vec![
        ("TIME", Cell::new(axis, Style::Faint)),
        ("CLIENT", Cell::new("· waits, █ holds, x ends badly", Style::Faint)),
    ];
    let (columns, rows) = (&["TIME", "CLIENT"], Vec::from_iter(bars.iter().map(row).chain([axis])));
    out.line("")?;
    out.list(Columns { piped: columns, shown: columns, flexible: 1 }, &rows)
}

fn bars_of(view: &LockView) -> Vec<Bar> {
    let past = view.history.iter().rev().map(|past| {
        let (ended, granted) = (past.ended_ago.get(), past.ended_ago.get() + past.held.get());
        let client = messages::holder_name(past.note.as_ref(), &past.owner);
        Bar {
            client,
            arrived: granted + past.waited.get(),
            granted: Some(granted),
            ended,
            is_incident: is_incident(past),
        }
    });
    let present = |client, arrived, granted| Bar {
        client,
        arrived,
        granted,
        ended: Duration::ZERO,
        is_incident: false,
    };
    let holders = view.holders.iter().take(PRESENT_MAX).map(|held| {
        let (client, since) = (
            messages::holder_name(held.holder.note.as_ref(), &held.holder.owner),
            held.holder.held_for.get(),
        );
        present(client, since, Some(since))
    });
    let waiters = view.queue.iter().take(PRESENT_MAX).map(|waiter| {
        present(
            messages::holder_name(waiter.note.as_ref(), &waiter.owner),
            waiter.waited.get(),
            None,
        )
    });
    past.chain(holders).chain(waiters).collect()
}

/// Whether a holder lost its lock, or a job did not finish.
pub(super) fn is_incident(past: &HistoryView) -> bool {
    !matches!(past.ended, EndedName::Released | EndedName::HandedOver | EndedName::Cancelled)
        || past.run.is_some_and(|run| run.outcome != RunOutcome::Finished)
}

impl Bar {
    /// The shortest grant has one character.
    fn draw(&self, range: Duration) -> String {
        let column = |ago: Duration| {
            let passed =
                range.saturating_sub(ago).as_micros() * WIDTH as u128 / range.as_micros().max(1);
            usize::try_from(passed).unwrap_or(WIDTH).min(WIDTH - 1)
        };
        let (first, held_from, last) =
            (column(self.arrived), self.granted.map_or(WIDTH, column), column(self.ended));
        let mark = |at: usize| match at {
            _ if at < first || at > last => ' ',
            _ if at == last && self.is_incident => 'x',
            _ if at >= held_from => '█',
            _ => '·',
        };
        (0..WIDTH).map(mark).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(arrived: u64, granted: Option<u64>, ended: u64, is_incident: bool) -> String {
        let [arrived, ended] = [arrived, ended].map(Duration::from_secs);
        let bar = Bar {
            client: String::new(),
            arrived,
            granted: granted.map(Duration::from_secs),
            ended,
            is_incident,
        };
        bar.draw(Duration::from_secs(40)).trim_end().to_owned()
    }

    #[test]
    fn bar_shows_wait_grant_and_end() {
        assert_eq!(draw(38, Some(35), 31, true), "  ···████x");
        assert_eq!(draw(40, Some(40), 40, false), "█");
        assert_eq!(draw(3, None, 0, false), format!("{:>40}", "···"));
    }
}
