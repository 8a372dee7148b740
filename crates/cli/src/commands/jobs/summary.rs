//! The jobs in `tenure status`. The number of jobs that it reads is bounded.

use std::collections::BTreeMap;

use serde::Serialize;
use tenure::{Admin, Error};
use tenure_api::{JobStateName, JobView, JobsQuery};
use tenure_core::limits;

use super::display::needs_attention;

/// After the first page, this many more jobs of each state are counted.
const FURTHER_JOBS_MAX: usize = 100;
const NAMES_MAX: usize = 3;

/// The jobs that the key covers, by state.
#[derive(Debug, Serialize)]
pub(crate) struct JobSummary(BTreeMap<JobStateName, StateSummary>);

#[derive(Debug, Default, Serialize)]
struct StateSummary {
    count: usize,
    /// Whether there are more than `count`.
    more: bool,
    /// The first ones, if they need attention.
    names: Vec<String>,
}

impl JobSummary {
    pub(crate) async fn read(admin: Admin<'_>) -> Result<Self, Error> {
        let mut query = JobsQuery::default();
        query.limit = Some(limits::PAGE_MAX);
        let first = admin.jobs(query.clone()).await?;
        (query.after, query.limit) = (first.next, Some(FURTHER_JOBS_MAX));
        let mut states = BTreeMap::<_, StateSummary>::new();
        for state in super::STATES.map(JobStateName::named) {
            let summary = states.entry(state).or_default();
            first.jobs.iter().filter(|job| job.state == state).for_each(|job| summary.add(job));
            if query.after.is_some() {
                query.state = Some(state.to_string());
                let further = admin.jobs(query.clone()).await?;
                further.jobs.iter().for_each(|job| summary.add(job));
                summary.more = further.next.is_some();
            }
        }
        Ok(JobSummary(states))
    }

    /// Labels and texts; none without jobs.
    pub(crate) fn rows(&self) -> Vec<(&'static str, String)> {
        let (mut counts, mut rows) = (Vec::new(), Vec::new());
        for (state, StateSummary { count, more, names }) in
            self.0.iter().filter(|(_, it)| it.count > 0)
        {
            counts.push(format!("{}{count} {state}", if *more { "over " } else { "" }));
            if *count > names.len() && !names.is_empty() {
                rows.push((
                    state.as_str(),
                    format!("{} and more (tenure jobs --state {state})", names.join(", ")),
                ));
            } else if !names.is_empty() {
                rows.push((state.as_str(), names.join(", ")));
            }
        }
        if !counts.is_empty() {
            rows.insert(0, ("jobs", counts.join(", ")));
        }
        rows
    }
}

impl StateSummary {
    fn add(&mut self, job: &JobView) {
        self.count += 1;
        if needs_attention(job) && self.names.len() < NAMES_MAX {
            self.names.push(job.name.clone());
        }
    }
}
