//! Jobs and their runs as text.

use std::iter::{once, repeat_n};
use std::time::SystemTime;

use tenure_api::{JobOutcome, JobRun, JobStateName, JobView, Seconds, Timestamp, brief};

use crate::failure::Failure;
use crate::local_time;
use crate::output::{self, Cell, Output, Style};

/// Marks in the strip of past runs.
const STRIP_LENGTH: usize = 10;
const MISSED: char = '·';
const NO_JOB: &str = "no job was found (`tenure schedule` or `tenure once` creates one)";
const LEGEND: &str = "runs, newest last: ✓ finished  ✗ did not finish  · missed  > running";

pub(super) fn needs_attention(job: &JobView) -> bool {
    !matches!(job.state, JobStateName::Ok | JobStateName::Running)
}

pub(super) fn print_list(jobs: &[JobView], out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(&jobs);
    }
    if !out.is_interactive() {
        return jobs.iter().try_for_each(|job| out.line(&piped_line(job)));
    }
    let rows = Vec::from_iter(jobs.iter().map(|job| job_row(job, out)));
    out.table(&["JOB", "STATE", "RUNS", "LAST RUN", "NEXT RUN", "HOST"], &rows)?;
    out.print_hint(if jobs.is_empty() { NO_JOB } else { LEGEND })
}

pub(super) fn print_job(job: &JobView, out: &Output) -> Result<(), Failure> {
    out.cells(&[Cell::new(&job.name, Style::Strong), state(job, out)])?;
    for (label, text) in facts(job) {
        out.fitted_cells(&[Cell::new(format!("  {label:<13}"), Style::Faint), text.into()])?;
    }
    if job.runs.is_empty() {
        return out.print_hint("it has not run yet");
    }
    let rows = Vec::from_iter(job.runs.iter().flat_map(run_rows));
    out.table(&["STARTED", "TOKEN", "KIND", "TOOK", "HOST", "OUTCOME"], &rows)
}

fn job_row(job: &JobView, out: &Output) -> Vec<Cell> {
    let last = job.runs.first();
    vec![
        Cell::new(&job.name, Style::Strong),
        state(job, out),
        strip(job).into(),
        last.map_or("none yet".to_owned(), |run| from_now(run.started_at)).into(),
        from_now(job.due_at).into(),
        or_dash(last.and_then(|run| run.host.as_ref())).into(),
    ]
}

fn piped_line(job: &JobView) -> String {
    let last = job.runs.first();
    let fields = [
        job.name.clone(),
        job.state.to_string(),
        or_dash(job.last_success),
        job.due_at.to_string(),
        job.missed.to_string(),
        or_dash(last.map(|run| run.started_at)),
        or_dash(last.map(|run| format!("{:.3}", run.duration.get().as_secs_f64()))),
        or_dash(last.map(|run| run.outcome)),
        or_dash(last.and_then(|run| run.host.as_ref())),
        schedule(job.every, &job.schedule, &job.time_zone),
    ];
    fields.map(|field| output::clean(&field)).join("\t")
}

fn facts(job: &JobView) -> Vec<(&'static str, String)> {
    let date = |at: Timestamp| format!("{}, {}", local_time::format(at.into()), from_now(at));
    let on =
        |host: &Option<String>| host.as_ref().map(|it| format!(" on {it}")).unwrap_or_default();
    let conflict = job
        .conflict
        .as_ref()
        .map(|it| schedule(it.every, &it.schedule, &it.time_zone) + &on(&it.host));
    let skipped = job.last_skip.as_ref().map(|last| {
        format!(
            "{}, the last {}{} ({})",
            job.skipped,
            from_now(last.at),
            on(&last.host),
            last.reason
        )
    });
    let facts = [
        ("schedule", Some(schedule(job.every, &job.schedule, &job.time_zone))),
        ("conflict", conflict),
        ("next run", Some(date(job.due_at) + &time_in_zone_of_job(job))),
        ("rerun", job.rerun_allowed.then(|| "allowed".to_owned())),
        ("missed runs", (job.missed > 0).then(|| job.missed.to_string())),
        ("last success", Some(job.last_success.map_or("never".to_owned(), date))),
        ("skipped", skipped),
    ];
    facts.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
}

/// Empty, unless the schedule is in another time zone than this machine.
fn time_in_zone_of_job(job: &JobView) -> String {
    let zone = job.schedule.as_ref().map(|_| job.time_zone.as_deref().unwrap_or("UTC"));
    let Some(zone) = zone.filter(|zone| Some(*zone) != tenure::host_time_zone().as_deref()) else {
        return String::new();
    };
    let time = local_time::format_in(job.due_at.into(), &local_time::zone_named(zone), "%R");
    format!(" ({time} in {zone})")
}

/// The row of a run, and below it that of the periods that were missed before it.
fn run_rows(run: &JobRun) -> impl Iterator<Item = Vec<Cell>> {
    let status = run.exit_status.map(|status| format!(" ({status})")).unwrap_or_default();
    let detail = run.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    let is_fine = matches!(run.outcome, JobOutcome::Finished | JobOutcome::Running);
    let row = vec![
        local_time::format(run.started_at.into()).into(),
        run.token.to_string().into(),
        run.kind.as_str().into(),
        brief(run.duration.get()).into(),
        or_dash(run.host.as_ref()).into(),
        Cell::new(
            format!("{}{status}{detail}", run.outcome),
            if is_fine { Style::Good } else { Style::Alert },
        ),
    ];
    let missed = vec![Cell::new(format!("{} missed", run.missed_before), Style::Alert)];
    once(row).chain((run.missed_before > 0).then_some(missed))
}

fn state(job: &JobView, out: &Output) -> Cell {
    let is_running = job.runs.first().is_some_and(|run| run.outcome == JobOutcome::Running);
    if job.state == JobStateName::Failed && is_running && out.is_interactive() {
        return Cell::new("failed, running", Style::Alert);
    }
    Cell::new(job.state.as_str(), if needs_attention(job) { Style::Alert } else { Style::Good })
}

fn strip(job: &JobView) -> String {
    let missed = |count| repeat_n(MISSED, usize::try_from(count).unwrap_or(STRIP_LENGTH));
    let mark = |run: &JobRun| match run.outcome {
        JobOutcome::Finished => '✓',
        JobOutcome::Running => '>',
        _ => '✗',
    };
    let runs = job.runs.iter().flat_map(|run| once(mark(run)).chain(missed(run.missed_before)));
    let newest_first = Vec::from_iter(missed(job.missed).chain(runs).take(STRIP_LENGTH));
    newest_first.iter().rev().collect()
}

fn schedule(every: Option<Seconds>, expression: &Option<String>, zone: &Option<String>) -> String {
    match expression {
        Some(expression) => format!("{expression} ({})", zone.as_deref().unwrap_or("UTC")),
        None => format!("every {}", brief(every.unwrap_or_default().get())),
    }
}

fn from_now(at: Timestamp) -> String {
    match SystemTime::from(at).elapsed() {
        Ok(past) => format!("{} ago", brief(past)),
        Err(future) => format!("in {}", brief(future.duration())),
    }
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strip_has_the_newest_runs_and_the_gaps_between_them() {
        let mut job = JobView::default();
        job.missed = 2;
        for (outcome, missed_before) in [(JobOutcome::Lost, 1), (JobOutcome::Finished, u64::MAX)] {
            let mut run = JobRun::default();
            (run.outcome, run.missed_before) = (outcome, missed_before);
            job.runs.push(run);
        }
        assert_eq!(strip(&job), "·····✓·✗··");
    }
}
