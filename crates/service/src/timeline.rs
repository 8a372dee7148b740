//! The timeline. The kept changes are read twice, so that memory does not grow with them: first to choose the locks and
//! to count (`ranking`, `activity`), then to collect the spans of those locks (`lane`). The change that ends a grant or a
//! wait has its length, so spans that began before the range need no earlier changes.

mod activity;
mod lane;
mod ranking;
mod span;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use tenure_api::{BadReason, Lane, Span, Timeline, TimelineQuery};
use tenure_core::limits::PAGE_MAX;
use tenure_core::{
    Action, HistoryEntry, KeyName, LockChange, LockName, LockView, Note, Owner, Page, PoolRequest,
    Search, SessionId, Sort, WallTime, has_prefix_in,
};

use crate::{Error, Identity, Service, duration_within, visible_prefixes};
use activity::ActivityCounter;
use lane::LaneBuilder;
use ranking::Ranking;
use span::Range;

const DURATION_MIN: Duration = Duration::from_secs(1);
const DURATION_DEFAULT: Duration = Duration::from_secs(30 * 60);
const DURATION_MAX: Duration = Duration::from_secs(31 * 24 * 3600);
const LANES_DEFAULT: usize = 50;
const LANES_MAX: usize = 200;
/// Locks whose present waiters count in the activity although they have no lane.
const QUEUES_MAX: usize = 20;
/// Locks that are read at the same time.
const READS_MAX: usize = 8;

/// The locks that a reader requests and its key covers.
struct Selection {
    prefixes: Vec<String>,
    name: Option<LockName>,
    search: Option<Search>,
}

impl Selection {
    fn new(identity: &Identity, query: &TimelineQuery) -> Result<Self, Error> {
        let prefix = match (&query.name, &query.prefix) {
            (Some(_), Some(_)) => return Err(Error::exclusive("name", "prefix")),
            (Some(name), None) => identity.must_cover(name).map(|()| name.as_str())?,
            (None, prefix) => prefix.as_ref().map_or("", |prefix| prefix.as_str()),
        };
        let search = query.search.as_deref().and_then(Search::new);
        Ok(Selection {
            prefixes: visible_prefixes(identity, prefix)?,
            name: query.name.clone(),
            search,
        })
    }

    fn has(&self, change: &LockChange) -> bool {
        let LockChange { name, owner, note, session, by, .. } = change;
        has_prefix_in(&self.prefixes, String::as_str, name.as_str())
            && self.name.as_ref().is_none_or(|wanted| wanted == name)
            && self.finds(name, owner.as_ref(), note.as_ref(), *session, by.as_ref())
    }

    fn finds(
        &self,
        name: &LockName,
        owner: Option<&Owner>,
        note: Option<&Note>,
        session: Option<SessionId>,
        by: Option<&KeyName>,
    ) -> bool {
        self.search.as_ref().is_none_or(|search| {
            search.is_in(name.as_str())
                || by.is_some_and(|key| search.is_in(key.as_str()))
                || search.finds_client(owner, note, session)
        })
    }
}

impl Service {
    /// The grants and waits in a range of time, of locks that the key covers.
    pub fn timeline<'a>(
        &'a self,
        identity: &'a Identity,
        query: TimelineQuery,
    ) -> BoxFuture<'a, Result<Timeline, Error>> {
        Box::pin(async move {
            let (selection, limit) = (Selection::new(identity, &query)?, lane_limit(&query)?);
            let range = requested_range(&query, self.date())?;
            let prefix = query.prefix.as_ref().map_or("", |prefix| prefix.as_str());
            let (mut ranking, mut activity) =
                (Ranking::new(limit, prefix), ActivityCounter::new(range, self.date()));
            let in_use = self.locks_in_use(&selection, limit.max(QUEUES_MAX)).await?;
            self.count_changes(&selection, range, &mut ranking, &mut activity).await;
            in_use.iter().for_each(|lock| ranking.add_lock(lock, range, self.date()));
            self.rank_earlier_trouble(&selection, range, &mut ranking).await?;
            let (chosen, more) = ranking.finish();
            let waited = in_use.iter().filter(|lock| lock.longest_wait.is_some()).take(QUEUES_MAX);
            let names = chosen.iter().chain(waited.map(|lock| &lock.name)).collect();
            let mut lanes = BTreeMap::new();
            for (lock, read_at) in self.read_locks(names).await? {
                let is_counted =
                    |wait: &Span| !wait.owner.as_ref().is_some_and(PoolRequest::is_uncounted);
                span::waits(&lock, read_at)
                    .filter(is_counted)
                    .for_each(|it| activity.add_span(&it));
                if chosen.contains(&lock.name) {
                    lanes.insert(lock.name.clone(), LaneBuilder::new(lock, read_at, range));
                }
            }
            Ok(Timeline::builder()
                .from(range.from.into())
                .to(range.to.into())
                .lanes(self.fill_lanes(identity, lanes, range).await)
                .now(self.date().into())
                .changes_since(self.backend.changes_since().into())
                .more(more)
                .activity(activity.finish())
                .build())
        })
    }

    /// Locks that may need a lane without any kept change: the most waited first.
    async fn locks_in_use(
        &self,
        selection: &Selection,
        limit: usize,
    ) -> Result<Vec<LockView>, Error> {
        let mut locks = Vec::new();
        if let Some(name) = &selection.name {
            locks.push(self.backend.lock(name).await?);
        } else if let Some(search) = &selection.search {
            let mut names = Vec::new();
            let add = |lock: tenure_core::FoundLock| {
                names.push(lock.name);
                names.len() <= limit
            };
            self.backend.scan(&selection.prefixes, "", Some(search), add).await?;
            for name in &names {
                locks.extend(self.backend.listed_lock(name).await?);
            }
        } else {
            let all = Page::by_name("", "", limit + 1);
            // The longest queues can be those of elections.
            let waited = Page { waited: true, sort: Sort::Waiters, limit: PAGE_MAX, ..all };
            locks = self.backend.locks(&waited, &selection.prefixes).await?;
            locks.sort_by_key(|lock| Reverse(lock.longest_wait));
            locks.truncate(all.limit);
            // With a prefix, the order by age would visit all older grants while writes wait.
            let sort = if selection.prefixes == [""] { Sort::HeldFor } else { Sort::Name };
            for page in [Page { sort, ..all }, Page { jobs: true, ..all }] {
                locks.extend(self.backend.locks(&page, &selection.prefixes).await?);
            }
        }
        Ok(locks)
    }

    async fn count_changes(
        &self,
        selection: &Selection,
        range: Range,
        ranking: &mut Ranking,
        activity: &mut ActivityCounter,
    ) {
        let count = |change: LockChange| {
            if !selection.has(&change) || change.is_interim() {
                return;
            }
            if let (Action::Granted, Some(at)) = (change.action, change.at) {
                activity.add_grant(at);
            }
            let name = change.name.clone();
            if let Some(span) = span::ended_by(change).filter(|span| range.overlaps(span)) {
                activity.add_span(&span);
                ranking.add_span(name, &span);
            }
        };
        self.backend.visit_changes(range.from, count).await;
    }

    /// Finds incidents and long waits before the kept changes, in the histories of all locks.
    async fn rank_earlier_trouble(
        &self,
        selection: &Selection,
        range: Range,
        ranking: &mut Ranking,
    ) -> Result<(), Error> {
        let ends = range.from..self.backend.changes_since();
        if ends.is_empty() || selection.name.is_some() {
            return Ok(());
        }
        let add = |name: LockName, past: HistoryEntry| {
            if selection.finds(&name, Some(&past.owner), past.note.as_ref(), None, past.by.as_ref())
            {
                let spans = span::of_history(past).filter(|span| range.overlaps(span));
                spans.for_each(|span| ranking.add_span(name.clone(), &span));
            }
        };
        Ok(self.backend.visit_troubled_grants(&selection.prefixes, ends, add).await?)
    }

    /// Each lock with the time at which it was read.
    async fn read_locks(
        &self,
        names: BTreeSet<&LockName>,
    ) -> Result<Vec<(LockView, WallTime)>, Error> {
        let mut locks = Vec::new();
        for names in Vec::from_iter(names).chunks(READS_MAX) {
            let read = try_join_all(names.iter().map(|name| self.backend.lock(name))).await?;
            locks.extend(read.into_iter().map(|lock| (lock, self.date())));
            tokio::task::yield_now().await;
        }
        Ok(locks)
    }

    async fn fill_lanes(
        &self,
        identity: &Identity,
        mut lanes: BTreeMap<LockName, LaneBuilder>,
        range: Range,
    ) -> Vec<Lane> {
        if !lanes.is_empty() {
            let add = |change: LockChange| {
                if let Some(lane) = lanes.get_mut(&change.name) {
                    lane.add_change(change);
                }
            };
            self.backend.visit_changes(range.from, add).await;
        }
        let mut lanes: Vec<Lane> = lanes.into_values().filter_map(LaneBuilder::finish).collect();
        for span in lanes.iter_mut().flat_map(|lane| &mut lane.spans) {
            span.under.take_if(|outer| !identity.covers(outer.as_str()));
        }
        lanes
    }
}

fn lane_limit(query: &TimelineQuery) -> Result<usize, Error> {
    Some(query.limit.unwrap_or(LANES_DEFAULT)).filter(|limit| *limit <= LANES_MAX).ok_or_else(
        || {
            Error::field(
                "limit",
                BadReason::Range,
                format!("`limit` must be from 0 to {LANES_MAX}"),
            )
        },
    )
}

fn requested_range(query: &TimelineQuery, now: WallTime) -> Result<Range, Error> {
    let duration = duration_within("duration", query.duration, DURATION_MIN, DURATION_MAX)?;
    let to = query.to.map_or(now, WallTime::from);
    let from = to.before(duration.unwrap_or(DURATION_DEFAULT));
    Ok(Range { from, to, is_live: query.to.is_none() })
}
