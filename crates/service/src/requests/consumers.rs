//! Consumers: readers of changes whose positions are stored here, each in a row of a table that users cannot reach.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_api::{
    BadReason, ChangeFilter, ConsumerLag, ConsumerRequest, ConsumerSeen, ConsumerState, Consumers,
    ConsumersQuery, ResourceFilter, RowFilter, Seconds,
};
use tenure_core::{
    Condition, Prefix, Put, RequestId, RowKey, RowName, RowView, RowWritten, RowsPage, TableName,
};

use super::fields::{page_limit, visible_prefixes};
use crate::{Error, Event, Identity, Service};

/// Time limit for reading the changes after the positions of a page of consumers.
const LAG_READ_MAX: Duration = Duration::from_secs(2);

impl Service {
    /// The position up to which a consumer has processed all changes.
    pub fn consumer(&self, name: RowKey) -> BoxFuture<'_, Result<ConsumerSeen, Error>> {
        Box::pin(async move {
            let row = self.backend.row(&row_of(&name)?).await?;
            position_in(row.ok_or_else(|| Error::not_found("consumer"))?)
        })
    }

    /// A page of the consumers that the key covers, and how far each is behind.
    pub fn consumers<'a>(
        &'a self,
        identity: &'a Identity,
        query: ConsumersQuery,
    ) -> BoxFuture<'a, Result<Consumers, Error>> {
        Box::pin(async move {
            let (table, limit) = (TableName::of_consumers(), page_limit(query.limit)?);
            let after = query.after.as_ref().map_or("", RowKey::as_str);
            let page = RowsPage { table: &table, prefix: "", topic: None, after, limit };
            let found = self.backend.rows(&page, &visible_prefixes(identity, "")?).await?;
            let (mut consumers, deadline) = (Vec::new(), self.runtime.now() + LAG_READ_MAX);
            for row in found.rows {
                let position = position_in(row)?;
                let lag = self.runtime.until(deadline, self.lag(identity, &position.cursor)).await;
                let (state, behind) = lag.unwrap_or((ConsumerState::Unknown, None));
                consumers.push(
                    ConsumerLag::builder().position(position).state(state).behind(behind).build(),
                );
            }
            Ok(Consumers::builder().consumers(consumers).next(found.next).build())
        })
    }

    /// Whether changes that the key covers follow a cursor, and the age of the first.
    async fn lag(&self, identity: &Identity, cursor: &str) -> (ConsumerState, Option<Seconds>) {
        let Ok(cursor) = self.backend.read_cursor(cursor) else {
            return (ConsumerState::Expired, None);
        };
        let mut all = ChangeFilter::default();
        all.locks = Some(Prefix::default());
        all.rows = Some(RowFilter::default());
        all.resources = Some(ResourceFilter::default());
        let mut changes = self.backend.changes(Some(cursor));
        loop {
            tokio::task::yield_now().await;
            let event = match changes.next().now_or_never() {
                Some(event) => event,
                None if changes.is_reading() => changes.next().await,
                None => return (ConsumerState::Current, None),
            };
            let batch = match event {
                Event::Changes(batch) => batch,
                Event::Resync(_) | Event::Slow => return (ConsumerState::Expired, None),
                Event::Stopping => return (ConsumerState::Unknown, None),
            };
            let visible = |(_, change): &(_, _)| identity.visible_change(all.event(change)?);
            if let Some(first) = batch.iter().find_map(visible) {
                return (
                    ConsumerState::Behind,
                    first.at().map(|at| Seconds(self.date().since(at.0))),
                );
            }
        }
    }

    /// Stores a consumer's position. The condition keeps a late retry, or a program that was replaced, from moving it back.
    pub fn put_consumer<'a>(
        &'a self,
        identity: &'a Identity,
        name: RowKey,
        condition: Condition,
        request: ConsumerRequest,
        id: Option<RequestId>,
    ) -> BoxFuture<'a, Result<RowWritten, Error>> {
        Box::pin(async move {
            let row = row_of(&name)?;
            let cursor = self.backend.read_cursor(&request.cursor);
            cursor.map_err(|why| Error::field("cursor", BadReason::Syntax, why.to_string()))?;
            let is_new = condition == Condition::Absent;
            let _reserved = if is_new { self.admit_consumer(&name).await? } else { None };
            let value = request.to_value().map_err(|why| Error::text("cursor", &why))?;
            let put = Put::Value { value, topic: None, session: None };
            self.write_row(identity, row, condition, put, id).await
        })
    }

    /// Deletes a consumer's position.
    pub fn delete_consumer<'a>(
        &'a self,
        identity: &'a Identity,
        name: RowKey,
        condition: Condition,
        id: Option<RequestId>,
    ) -> BoxFuture<'a, Result<RowWritten, Error>> {
        Box::pin(async move {
            self.write_row(identity, row_of(&name)?, condition, Put::Nothing, id).await
        })
    }
}

fn position_in(row: RowView) -> Result<ConsumerSeen, Error> {
    let stored = ConsumerRequest::from_value(&row.value);
    let stored = stored.map_err(|why| Error::bug(&format!("a consumer's position: {why}")))?;
    Ok(ConsumerSeen::builder()
        .consumer(row.key)
        .cursor(stored.cursor)
        .revision(row.revision.0)
        .build())
}

/// The row that stores a consumer's position.
fn row_of(name: &RowKey) -> Result<RowName, Error> {
    RowName::new(TableName::of_consumers(), name.clone()).map_err(|why| Error::text("name", &why))
}
