//! Progress of the checks: on a terminal a single line that is updated in place.

use std::sync::atomic::{AtomicUsize, Ordering};

use tenure_api::brief;
use tenure_store::vet::{Finding, Options, ProgressEvent, Verdict};

use crate::output::status_line::{self, StatusLine};
use crate::output::{Output, is_stderr_terminal, print_message};

/// How many checks are done, and how the progress is shown.
pub(super) struct Progress {
    shown: Shown,
    line: StatusLine,
    checks: usize,
    finished: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    Nothing,
    /// The start, a restart and the removal of test data.
    Steps,
    /// Also a line for each check.
    Lines,
    /// Also the current check in a single line; a failed one keeps its line.
    InPlace,
}

impl Progress {
    pub(super) fn new(options: &Options, out: &Output) -> Self {
        let shown = match (out.quiet, out.verbose) {
            (true, _) => Shown::Nothing,
            (_, true) => Shown::Lines,
            _ if status_line::is_supported() => Shown::InPlace,
            _ if is_stderr_terminal() => Shown::Lines,
            _ => Shown::Steps,
        };
        let (line, finished) = (StatusLine::default(), AtomicUsize::new(0));
        Progress { shown, line, checks: options.promises(), finished }
    }

    /// Prints an event.
    pub(super) fn report(&self, news: &ProgressEvent<'_>) {
        if self.shown == Shown::Nothing {
            return;
        }
        let text = match news {
            ProgressEvent::Judged(finding) => return self.finished(finding),
            ProgressEvent::Begun { prefix, takes_at_most } => {
                let minutes = takes_at_most.as_secs().div_ceil(60);
                format!("writing only under {prefix}; usually one minute, at most {minutes}")
            }
            ProgressEvent::Restart { within } => {
                format!("restart the database now (waiting at most {})", brief(*within))
            }
            ProgressEvent::Removing => "removing the test data".to_owned(),
        };
        print_message(&text);
    }

    fn finished(&self, finding: &Finding) {
        let number = self.finished.fetch_add(1, Ordering::Relaxed) + 1;
        let position = format!("{number}/{}", self.checks);
        match self.shown {
            Shown::Lines => print_message(&format!("{position} {}", log_line(finding))),
            Shown::InPlace => {
                self.line.show(&format!("{position} {}", terminal_line(finding)));
                if matches!(finding.verdict, Verdict::Broken(_)) {
                    self.line.keep();
                }
            }
            Shown::Nothing | Shown::Steps => {}
        }
    }
}

/// For a terminal: a mark and the name of the check.
fn terminal_line(finding: &Finding) -> String {
    let mark = match finding.verdict {
        Verdict::Holds => '✓',
        Verdict::Broken(_) => '✗',
        Verdict::NotTried(_) | Verdict::DoesNotApply(_) => '–',
    };
    format!("{mark} {}", finding.name.replace('_', " "))
}

/// For a log: words that can be searched for.
fn log_line(finding: &Finding) -> String {
    let verdict = match finding.verdict {
        Verdict::Holds => "holds",
        Verdict::Broken(_) => "BROKEN",
        Verdict::NotTried(_) => "not tried",
        Verdict::DoesNotApply(_) => "does not apply",
    };
    format!("{verdict}: {}", finding.name.replace('_', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_shows_the_verdict() {
        let mut finding = Finding {
            name: "a_stale_writer_changes_nothing",
            fault: None,
            verdict: Verdict::Holds,
        };
        assert_eq!(terminal_line(&finding), "✓ a stale writer changes nothing");
        assert_eq!(log_line(&finding), "holds: a stale writer changes nothing");
        finding.verdict = Verdict::Broken("two won".into());
        assert_eq!(terminal_line(&finding), "✗ a stale writer changes nothing");
        assert_eq!(log_line(&finding), "BROKEN: a stale writer changes nothing");
    }
}
