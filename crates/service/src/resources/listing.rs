//! Pages of resources, for readers and for claims.

use std::collections::BTreeMap;

use tenure_core::resource::{Resource, Status};
use tenure_core::{RowKey, RowView, RowsPage, SessionId, SubmitError, TableName, Topic};

use super::{about, read};
use crate::backend::Backend;

/// Resources that are read for one page or one claim: other requests wait meanwhile.
const SCANNED_MAX: usize = 10_000;
/// Resources that are read at once.
const BATCH_ROWS_MAX: usize = 200;

/// A resource as a reader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceView {
    /// Which.
    pub id: RowKey,
    /// What is there.
    pub resource: Resource,
    /// Whether its owner's session is over.
    pub is_orphaned: bool,
}

/// Which resources of a kind to list or to claim.
#[derive(Clone, Debug)]
pub struct ResourcesPage<'a> {
    /// The kind.
    pub kind: &'a TableName,
    /// Only ids that begin with one of these, which are in order, and none begins with another.
    pub prefixes: &'a [String],
    /// Only ids after this one.
    pub after: &'a str,
    /// The largest number of resources.
    pub limit: usize,
    /// Only those in this state.
    pub status: Option<Status>,
    /// Only those that this session works on.
    pub owner: Option<SessionId>,
    /// Only those whose owner is dead, or only others.
    pub is_orphaned: Option<bool>,
}

/// Resources, and where the next page begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourcesView {
    /// In order of their ids.
    pub resources: Vec<ResourceView>,
    /// There may be more behind this id; `None`: there are none.
    pub next: Option<RowKey>,
}

impl dyn Backend {
    /// A page of resources. It may be shorter than its limit although more follow.
    pub async fn resources(&self, page: &ResourcesPage<'_>) -> Result<ResourcesView, SubmitError> {
        let mut view = ResourcesView::default();
        let mut scan = Scan::new(page);
        while let Some(row) = scan.next(self).await? {
            let resource = read(&row)?;
            let is_orphaned = scan.is_orphaned(self, &resource).await?;
            if page.wants(&resource, is_orphaned) {
                view.resources.push(ResourceView { id: row.key, resource, is_orphaned });
            }
            if view.resources.len() == page.limit {
                break;
            }
        }
        view.next = scan.place;
        Ok(view)
    }
}

impl ResourcesPage<'_> {
    fn wants(&self, resource: &Resource, is_orphaned: bool) -> bool {
        let owner = resource.work.as_ref().map(|work| work.session);
        self.status.is_none_or(|status| status == resource.status)
            && self.owner.is_none_or(|wanted| Some(wanted) == owner)
            && self.is_orphaned.is_none_or(|wanted| wanted == is_orphaned)
    }
}

/// Reads the rows of a kind one by one.
pub(super) struct Scan<'a> {
    page: &'a ResourcesPage<'a>,
    table: Option<TableName>,
    /// The topic of an owner's rows, for pages of one owner.
    topic: Option<Topic>,
    rows: std::vec::IntoIter<RowView>,
    /// The next rows are after this key; `None`: there are no more.
    behind: Option<String>,
    scanned: usize,
    /// The last id that was read, if more may follow.
    pub(super) place: Option<RowKey>,
    /// Whether the owners so far are dead.
    dead: BTreeMap<SessionId, bool>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(page: &'a ResourcesPage<'a>) -> Self {
        Scan {
            page,
            // There are no resources of a kind that is too long.
            table: TableName::of_resources(page.kind).ok(),
            topic: page.owner.map(about),
            rows: Vec::new().into_iter(),
            behind: Some(page.after.to_owned()),
            scanned: 0,
            place: None,
            dead: BTreeMap::new(),
        }
    }

    pub(super) fn kind(&self) -> &'a TableName {
        self.page.kind
    }

    pub(super) async fn next(
        &mut self,
        backend: &dyn Backend,
    ) -> Result<Option<RowView>, SubmitError> {
        while self.rows.as_slice().is_empty() {
            let (Some(table), Some(after)) = (&self.table, &self.behind) else {
                self.place = None;
                return Ok(None);
            };
            if self.scanned >= SCANNED_MAX {
                self.place = RowKey::new(after).ok();
                return Ok(None);
            }
            let (topic, limit) = (self.topic.as_ref(), BATCH_ROWS_MAX);
            let rows = RowsPage { table, prefix: "", topic, after, limit };
            let view = backend.rows(&rows, self.page.prefixes).await?;
            self.scanned += BATCH_ROWS_MAX;
            self.behind = view.next.map(|next| next.to_string());
            self.rows = view.rows.into_iter();
        }
        let row = self.rows.next();
        self.place = row.as_ref().map(|row| row.key.clone());
        Ok(row)
    }

    pub(super) async fn is_orphaned(
        &mut self,
        backend: &dyn Backend,
        resource: &Resource,
    ) -> Result<bool, SubmitError> {
        let Some(work) = &resource.work else { return Ok(false) };
        if let Some(is_dead) = self.dead.get(&work.session) {
            return Ok(*is_dead);
        }
        let is_dead = backend.is_over(work.session).await?;
        self.dead.insert(work.session, is_dead);
        Ok(is_dead)
    }
}
