//! Tables and rows. The names in a request's path are covered by the key: its caller has checked that.

use futures::future::BoxFuture;
use tenure_api::{
    IdsRequest, IdsTaken, RowKeys, RowSeen, Rows, RowsQuery, TableDropped, TableSeen, Tables,
    TablesQuery,
};
use tenure_core::{
    Answer, Command, Condition, Put, RequestId, RowKey, RowName, RowView, RowWritten, RowsPage,
    RowsView, TableName, TakeIds, WriteRow, limits,
};

use super::fields::{page_limit, visible_prefixes_in};
use crate::service::unexpected;
use crate::{Error, Identity, Service};

impl Service {
    /// A page of the tables that the key covers as a whole.
    pub fn tables<'a>(
        &'a self,
        identity: &'a Identity,
        query: TablesQuery,
    ) -> BoxFuture<'a, Result<Tables, Error>> {
        Box::pin(async move {
            let limit = page_limit(query.limit)?;
            let cursor = self.backend.cursor().to_string();
            // A key with prefixes gets a full page of tables that it covers: `next` names no other one.
            let read_at_once = if identity.prefixes.is_empty() { limit } else { limits::PAGE_MAX };
            let (mut tables, mut next) = (Vec::new(), query.after);
            loop {
                let page = self.backend.tables(next.as_ref(), read_at_once).await?;
                let covered = page
                    .tables
                    .into_iter()
                    .filter(|table| identity.covers(&all_rows(&table.table)));
                tables.extend(covered.map(TableSeen::from));
                next = page.next;
                if next.is_none() || tables.len() >= limit {
                    break;
                }
            }
            if tables.len() > limit || next.is_some() {
                tables.truncate(limit);
                next = tables.last().map(|last| last.table.clone());
            }
            Ok(Tables::builder().tables(tables).next(next).cursor(cursor).build())
        })
    }

    /// One table.
    pub fn table<'a>(&'a self, table: &'a TableName) -> BoxFuture<'a, Result<TableSeen, Error>> {
        Box::pin(async move {
            let found = self.backend.table(table).await?;
            found.map(TableSeen::from).ok_or_else(|| Error::not_found("table"))
        })
    }

    /// Creates a table. Whether it was new.
    pub fn create_table<'a>(
        &'a self,
        identity: &'a Identity,
        table: TableName,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let _reserved = self.admit_table(&table).await?;
            match self.submit(identity, Command::MakeTable { table }).await? {
                Answer::TableMade { created } => Ok(created),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Deletes a table and its rows.
    pub fn drop_table<'a>(
        &'a self,
        identity: &'a Identity,
        table: TableName,
    ) -> BoxFuture<'a, Result<TableDropped, Error>> {
        Box::pin(async move {
            match self.submit(identity, Command::DropTable { table }).await? {
                Answer::TableDropped { deleted } => {
                    Ok(TableDropped::builder().deleted(deleted).build())
                }
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Takes ids of a table that no other client gets.
    pub fn take_ids<'a>(
        &'a self,
        identity: &'a Identity,
        table: TableName,
        request: IdsRequest,
    ) -> BoxFuture<'a, Result<IdsTaken, Error>> {
        Box::pin(async move {
            let _reserved = self.admit_table(&table).await?;
            let (count, request) = (request.count.unwrap_or(1), request.request_id);
            let take = TakeIds { caller: identity.caller(), table, count, request };
            match self.submit(identity, Command::TakeIds(Box::new(take))).await? {
                Answer::Ids(ids) => Ok(ids.into()),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// A page of the rows that the key covers.
    pub fn rows<'a>(
        &'a self,
        identity: &'a Identity,
        table: &'a TableName,
        query: RowsQuery,
    ) -> BoxFuture<'a, Result<Rows, Error>> {
        Box::pin(async move {
            let (RowsView { rows, next }, cursor) = self.page(identity, table, &query).await?;
            Ok(Rows::builder()
                .rows(rows.into_iter().map(RowSeen::from).collect())
                .next(next)
                .cursor(cursor)
                .build())
        })
    }

    /// A page of rows without their values.
    pub fn row_keys<'a>(
        &'a self,
        identity: &'a Identity,
        table: &'a TableName,
        query: RowsQuery,
    ) -> BoxFuture<'a, Result<RowKeys, Error>> {
        Box::pin(async move {
            let (RowsView { rows, next }, cursor) = self.page(identity, table, &query).await?;
            Ok(RowKeys::builder()
                .keys(rows.into_iter().map(|row| row.key).collect())
                .next(next)
                .cursor(cursor)
                .build())
        })
    }

    async fn page(
        &self,
        identity: &Identity,
        table: &TableName,
        query: &RowsQuery,
    ) -> Result<(RowsView, String), Error> {
        let prefix = query.prefix.as_ref().map_or("", |prefix| prefix.as_str());
        let prefixes = visible_prefixes_in(identity, &all_rows(table), prefix)?;
        let page = RowsPage {
            table,
            prefix: "",
            topic: query.topic.as_ref(),
            after: query.after.as_ref().map_or("", RowKey::as_str),
            limit: page_limit(query.limit)?,
        };
        // Taken before the read: a stream from here may repeat what the page shows, but misses nothing.
        let cursor = self.backend.latest_cursor().await?.to_string();
        Ok((self.backend.rows(&page, &prefixes).await?, cursor))
    }

    /// One row.
    pub fn row<'a>(&'a self, name: &'a RowName) -> BoxFuture<'a, Result<RowView, Error>> {
        Box::pin(
            async move { self.backend.row(name).await?.ok_or_else(|| Error::not_found("row")) },
        )
    }

    /// Writes or deletes a row, if what is there meets the condition.
    pub fn write_row<'a>(
        &'a self,
        identity: &'a Identity,
        name: RowName,
        condition: Condition,
        put: Put,
        id: Option<RequestId>,
    ) -> BoxFuture<'a, Result<RowWritten, Error>> {
        Box::pin(async move {
            let caller = identity.caller();
            let write = WriteRow { caller, name, condition, put, request: id.clone() };
            let reserved = self.admit_row(&write.name, |machine| machine.growth_by(&write)).await;
            let _reserved = reserved.map_err(|error| error.with_request_id(id.clone()))?;
            let answer = self.submit(identity, Command::WriteRow(Box::new(write))).await;
            match answer.map_err(|error| error.with_request_id(id))? {
                Answer::Written(written) => Ok(written),
                other => Err(unexpected(&other)),
            }
        })
    }
}

/// What a key's prefix must cover for all of a table.
fn all_rows(table: &TableName) -> String {
    format!("{table}/")
}
