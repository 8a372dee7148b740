//! Logs jobs that become overdue or hung. No command causes these states, so no change reports them.

use std::collections::HashSet;
use std::time::Duration;

use tenure_api::{JobStateName, Timestamp};
use tenure_core::{LockName, Note};
use tenure_service::{JobStatus, KeyPrefixes};

use crate::app::App;

/// The time between two checks, and what each job adds to it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_PER_JOB: Duration = Duration::from_micros(100);
/// The time between two searches for jobs of an earlier format, while one of them is running.
const ADOPTION_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two searches for abandoned jobs.
const FORGET_INTERVAL: Duration = Duration::from_secs(10);
/// Lines of one check. Further jobs are logged by the next ones.
const LINES_MAX: usize = 100;

type Logged = HashSet<(LockName, JobStateName)>;

pub(super) async fn run(app: App) {
    let (mut logged, mut interval) = (Logged::new(), CHECK_INTERVAL);
    loop {
        tokio::time::sleep(interval).await;
        let Ok(jobs) = app.service.job_statuses().await else { continue };
        interval = CHECK_INTERVAL + CHECK_INTERVAL_PER_JOB * jobs.len() as u32;
        for job in newly_late(jobs, &app.keys.prefixes(), &mut logged) {
            let (name, host) = (job.name.as_str(), job.host.as_ref().map(Note::as_str));
            let last_success = job.last_success.map(|at| Timestamp(at).to_string());
            match job.state {
                JobStateName::Hung => {
                    tracing::warn!(event = "job_hung", job = name, host, last_success)
                }
                _ => tracing::warn!(event = "job_overdue", job = name, host, last_success),
            }
        }
    }
}

/// Lets the checks also cover the jobs that nothing has started since an upgrade.
pub(super) async fn adopt_earlier_jobs(app: App) {
    loop {
        match app.service.adopt_jobs().await {
            Ok(true) => return,
            Ok(false) => tokio::time::sleep(ADOPTION_INTERVAL).await,
            Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
}

pub(super) async fn forget_abandoned_jobs(app: App) {
    loop {
        tokio::time::sleep(FORGET_INTERVAL).await;
        // The backend reports its outages, and the next search finds the same jobs.
        let _ = app.service.forget_abandoned_jobs().await;
    }
}

/// The jobs to log now. Forgets those that have recovered.
fn newly_late(jobs: Vec<JobStatus>, keys: &KeyPrefixes, logged: &mut Logged) -> Vec<JobStatus> {
    let (before, mut new) = (std::mem::take(logged), Vec::new());
    for job in jobs
        .into_iter()
        .filter(|job| matches!(job.state, JobStateName::Overdue | JobStateName::Hung))
    {
        let key = (job.name.clone(), job.state);
        if before.contains(&key) {
            logged.insert(key);
        } else {
            new.push(job);
        }
    }
    new = keys.in_turns(new, |job| job.name.as_str());
    new.truncate(LINES_MAX);
    logged.extend(new.iter().map(|job| (job.name.clone(), job.state)));
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_job_is_logged_once_until_it_recovers() {
        use JobStateName::{Hung, Overdue, Running};
        let mut logged = Logged::new();
        let lines = [Overdue, Overdue, Overdue, Running, Overdue, Hung].map(|state| {
            let names = (0..=LINES_MAX).map(|number| LockName::new(number.to_string()).unwrap());
            let jobs = names.map(|name| JobStatus { name, state, last_success: None, host: None });
            newly_late(jobs.collect(), &KeyPrefixes::default(), &mut logged).len()
        });
        assert_eq!(lines, [LINES_MAX, 1, 0, 0, LINES_MAX, LINES_MAX]);
    }
}
