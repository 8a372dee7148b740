//! Incidents. Each server picks them from its changes (`intake`), adds the root that it has seen while the wait lasted
//! (`roots`) or what the job has stored (`runs`), and stores them as rows of an internal table (`keys`, `recorder`,
//! `retention`). A lock without waiters costs nothing.

mod intake;
mod keys;
mod recorder;
mod retention;
mod roots;
mod runs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use futures::future::BoxFuture;
use tenure_api::{BadReason, Incident, IncidentKind, Incidents, IncidentsQuery};
use tenure_core::{RowView, RowsPage, TableName, Topic, has_prefix_in};

use crate::requests::page_limit;
use crate::{Error, Identity, Service, visible_prefixes};
pub use intake::{has_given_up, without_takeovers};
use intake::{is_redis_expiry, minute_of};
pub use recorder::IncidentRecorder;

/// Rows that are read at once, while writes wait.
const READ_ROWS_MAX: usize = 250;

impl Service {
    /// A page of the stored incidents of locks that the key covers, newest first.
    pub fn incidents<'a>(
        &'a self,
        identity: &'a Identity,
        query: IncidentsQuery,
    ) -> BoxFuture<'a, Result<Incidents, Error>> {
        Box::pin(async move {
            let (prefixes, limit) = (checked_prefixes(identity, &query)?, page_limit(query.limit)?);
            let is_wanted = |name: &Topic| {
                has_prefix_in(&prefixes, String::as_str, name.as_str())
                    && query.name.as_ref().is_none_or(|wanted| wanted.as_str() == name.as_str())
            };
            let keys = self.host.key_prefixes();
            let shares = BTreeSet::from_iter(prefixes.iter().map(|prefix| keys.key_of(prefix)));
            // The mark of a reached limit can be at any lock of the same share, and earlier in the minute.
            let has_same_share =
                |name: &Topic| is_wanted(name) || shares.contains(&keys.key_of(name.as_str()));
            let from = query.from.map(|from| from.0).unwrap_or_default();
            let after = query.after.as_ref().map(ToString::to_string);
            let after = after.max(query.to.map(|to| keys::start_of(to.0))).unwrap_or_default();
            let (mut page, mut last) = (Incidents::default(), None);
            let add = |row: RowView| {
                let Some((at, kind)) = keys::parse(&row.key) else { return true };
                if minute_of(at) < minute_of(from) {
                    return false;
                }
                if query.kind.unwrap_or(kind) != kind {
                    return true;
                }
                if !page.incomplete && row.topic.as_ref().is_some_and(has_same_share) {
                    page.incomplete = incident_in(&row)
                        .is_some_and(|it| it.limit_reached && !is_redis_expiry(&it));
                }
                if at >= from
                    && row.topic.as_ref().is_some_and(is_wanted)
                    && let Some(incident) = incident_in(&row)
                    && !runs::fold(&mut page.incidents, &incident, query.runs_per_job)
                {
                    if page.incidents.len() == limit {
                        page.next = last.take();
                        return false;
                    }
                    page.incidents.push(visible_part(identity, incident));
                    last = Some(row.key);
                }
                true
            };
            self.visit_incident_rows(after, add).await?;
            Ok(page)
        })
    }

    /// Visits the rows after a key, with those that are only in memory, until `visit` returns false.
    async fn visit_incident_rows(
        &self,
        after: String,
        mut visit: impl FnMut(RowView) -> bool,
    ) -> Result<(), Error> {
        let (table, limit, mut next) = (&TableName::of_incidents(), READ_ROWS_MAX, Some(after));
        while let Some(after) = next {
            let page = RowsPage { table, prefix: "", topic: None, after: &after, limit };
            let found = self.backend.rows_under(&page).await?;
            let end =
                found.next.as_ref().map_or(Bound::Unbounded, |it| Bound::Included(it.as_str()));
            let mut rows =
                BTreeMap::from_iter(found.rows.into_iter().map(|row| (row.key.clone(), row)));
            let range = (Bound::Excluded(after.as_str()), end);
            for (key, row) in self.unstored_incidents.lock().range::<str, _>(range) {
                rows.insert(key.clone(), row.clone());
            }
            if !rows.into_values().all(&mut visit) {
                break;
            }
            next = found.next.map(|key| key.to_string());
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn checked_prefixes(identity: &Identity, query: &IncidentsQuery) -> Result<Vec<String>, Error> {
    if query.kind == Some(IncidentKind::Other) {
        let detail =
            "`kind` must be `broken`, `lost`, `job_failed`, `job_missed`, `gave_up` or `long_wait`";
        return Err(Error::field("kind", BadReason::Syntax, detail));
    }
    if query.runs_per_job == Some(0) {
        return Err(Error::field(
            "runs_per_job",
            BadReason::Range,
            "`runs_per_job` must be at least 1",
        ));
    }
    let prefix = match (&query.name, &query.prefix) {
        (Some(_), Some(_)) => return Err(Error::exclusive("name", "prefix")),
        (Some(name), None) => identity.must_cover(name).map(|()| name.as_str())?,
        (None, prefix) => prefix.as_ref().map_or("", |prefix| prefix.as_str()),
    };
    visible_prefixes(identity, prefix)
}

/// `None`: a later version has written a form that this one cannot read.
fn incident_in(row: &RowView) -> Option<Incident> {
    let mut incident: Incident = serde_json::from_str(row.value.as_str()).ok()?;
    // A server that does not know the kind writes `other` when it sets `limit_reached`.
    incident.kind = keys::parse(&row.key).map_or(incident.kind, |(_, kind)| kind);
    Some(incident)
}

/// Leaves out what concerns names that the key does not cover.
fn visible_part(identity: &Identity, mut incident: Incident) -> Incident {
    incident.root.take_if(|root| {
        !root.through.iter().chain([&root.lock]).all(|lock| identity.covers(lock.as_str()))
    });
    incident.blocked.take_if(|_| !identity.prefixes.is_empty());
    incident
}
