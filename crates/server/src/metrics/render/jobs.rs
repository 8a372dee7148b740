//! The metrics of scheduled jobs.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tenure_api::JobStateName;
use tenure_service::{JobStatus, KeyPrefixes};

use super::{labelled, registered};

/// Jobs with series of their own.
const JOB_SERIES_MAX: usize = 1_000;
const HEALTHY: [JobStateName; 2] = [JobStateName::Ok, JobStateName::Running];
const UNHEALTHY: [JobStateName; 3] =
    [JobStateName::Hung, JobStateName::Failed, JobStateName::Overdue];

// The label of a job is `name`, because Prometheus sets `job` itself.
pub(super) fn register(r: &mut Registry, jobs: &[JobStatus], keys: &KeyPrefixes) {
    let count = |state: JobStateName| {
        (state.as_str(), jobs.iter().filter(|job| job.state == state).count() as f64)
    };
    labelled(
        r,
        "jobs",
        "Scheduled jobs by state",
        "state",
        HEALTHY.into_iter().chain(UNHEALTHY).map(count),
    );
    let states = Family::<[(&str, String); 2], Gauge>::default();
    let mut successes = Vec::new();
    for job in with_series(jobs, keys) {
        states
            .get_or_create(&[("name", job.name.to_string()), ("state", job.state.to_string())])
            .set(1);
        successes.push((job.name.as_str(), job.last_success.unwrap_or_default().0 as f64 / 1000.0));
    }
    registered(r, "job_state", "1 for the state that a job is in", states);
    let help = "The end of a job's last successful run; 0 without one";
    labelled(r, "job_last_success_timestamp_seconds", help, "name", successes);
}

/// The keys take turns, each with those jobs first that need attention. In the second half, these also go before the
/// healthy jobs of other keys, so that their alerts fire.
fn with_series<'a>(
    jobs: &'a [JobStatus],
    keys: &KeyPrefixes,
) -> impl Iterator<Item = &'a JobStatus> {
    // The states take turns, too, so that many failed jobs displace no overdue one.
    let in_state = |state| jobs.iter().filter(move |job| job.state == state).enumerate();
    let mut unhealthy = Vec::from_iter(UNHEALTHY.into_iter().flat_map(in_state));
    unhealthy.sort_by_key(|(turn, _)| *turn);
    let unhealthy = unhealthy.into_iter().map(|(_, job)| job);
    let sorted = unhealthy.chain(jobs.iter().filter(|job| HEALTHY.contains(&job.state)));
    let mut turns = keys.in_turns(sorted, |job| job.name.as_str());
    if let Some(rest) = turns.get_mut(JOB_SERIES_MAX / 2..) {
        rest.sort_by_key(|job| HEALTHY.contains(&job.state));
    }
    turns.into_iter().take(JOB_SERIES_MAX)
}

#[cfg(test)]
mod tests {
    use tenure_core::{KeyName, LockName, Prefix};

    use super::*;

    #[test]
    fn overdue_jobs_of_one_key_displace_no_jobs_of_another() {
        use JobStateName::{Ok, Overdue};
        let keys = ["a", "b"].map(|it| (KeyName::new(it).unwrap(), [Prefix::new(it).unwrap()]));
        let keys = KeyPrefixes::new(keys.iter().map(|(name, prefixes)| (name, &prefixes[..])));
        let groups = [("a", Overdue, 2_000), ("b", Ok, 2_000), ("b", Overdue, 1)].map(
            |(name, state, count)| {
                vec![
                    JobStatus {
                        name: LockName::new(name).unwrap(),
                        state,
                        last_success: None,
                        host: None
                    };
                    count
                ]
            },
        );
        let jobs = groups.concat();
        let series =
            groups.map(|it| with_series(&jobs, &keys).filter(|job| **job == it[0]).count());
        assert_eq!(series, [750, 249, 1]);
    }

    #[test]
    fn failed_job_has_series_beyond_the_limit() {
        let name = LockName::new("a").unwrap();
        let mut jobs =
            vec![
                JobStatus { name, state: JobStateName::Ok, last_success: None, host: None };
                JOB_SERIES_MAX + 1
            ];
        jobs[JOB_SERIES_MAX].state = JobStateName::Failed;
        assert_eq!(with_series(&jobs, &KeyPrefixes::default()).count(), JOB_SERIES_MAX);
        assert_eq!(with_series(&jobs, &KeyPrefixes::default()).next(), jobs.last());
    }
}
