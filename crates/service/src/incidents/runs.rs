//! Incidents that are runs of jobs. A job can fail in each period, so its runs have tighter limits.

use tenure_api::{Incident, JobOutcome};
use tenure_core::Note;
use tenure_core::job::{Job, RunResult};

/// Whether it is a run that was missed, or that no operator has ended.
pub(super) fn is_failed_or_missed_run(incident: &Incident) -> bool {
    incident.missed.is_some() || incident.run.is_some() && incident.by.is_none()
}

/// Adds what only the job has stored, if it still has the run.
pub(super) fn complete(incident: &mut Incident, job: &Job) {
    let stored = job.runs.iter().find(|run| Some(run.token) == incident.token);
    let Some((run, stored)) = incident.run.as_mut().zip(stored) else { return };
    run.host = stored.host.as_ref().map(Note::to_string);
    run.detail = stored.detail.as_ref().map(Note::to_string);
    if matches!(stored.end, Some((RunResult::Lost, _))) {
        run.outcome = JobOutcome::Lost;
    }
}

/// Returns true, and marks the last of them, if the page has `max` runs of the same job.
pub(super) fn fold(page: &mut [Incident], earlier: &Incident, max: Option<usize>) -> bool {
    let Some(max) = max.filter(|_| is_failed_or_missed_run(earlier)) else { return false };
    let mut of_job =
        page.iter_mut().filter(|it| is_failed_or_missed_run(it) && it.name == earlier.name);
    let Some(last) = of_job.nth(max - 1) else { return false };
    last.more_runs = true;
    true
}
