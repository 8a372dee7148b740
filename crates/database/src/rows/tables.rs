//! Tables: creation, deletion and unique ids.

use tenure_core::{Answer, Refusal, SubmitError, TableName, TakeIds, Unready, limits};
use tenure_runtime::Moment;
use tenure_store::{Expected, Found, Key, Prefix};

use crate::answers::refused;
use crate::conditional_write::{ConditionalWrite, WriteOutcome};
use crate::context::{REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::rows::Rows;
use crate::rows::record::{TableRecord, row_of, table_key};
use crate::yields::Attempts;

impl Rows {
    pub(crate) async fn make_table(
        &self,
        flows: &Flows,
        table: &TableName,
    ) -> Result<Answer, SubmitError> {
        let created = self.count_rows(flows, table, 1).await?.is_none();
        self.set_made(flows, table, true).await?;
        Ok(Answer::TableMade { created })
    }

    /// Deletes one row after the other, each on the condition that it has not changed. Rows written meanwhile may
    /// remain.
    pub(crate) async fn drop_table(
        &self,
        flows: &Flows,
        table: &TableName,
    ) -> Result<Answer, SubmitError> {
        let mut deleted = 0;
        let dropped = match self.delete_rows(flows, table, &mut deleted).await {
            Ok(()) => self.set_made(flows, table, false).await,
            Err(error) => Err(error),
        };
        match dropped {
            Ok(()) => Ok(Answer::TableDropped { deleted }),
            // Some rows were deleted.
            Err(_) if deleted > 0 => Err(SubmitError::Unknown),
            Err(error) => Err(error),
        }
    }

    async fn delete_rows(
        &self,
        flows: &Flows,
        table: &TableName,
        deleted: &mut usize,
    ) -> Result<(), SubmitError> {
        let prefix = Prefix::new(table_key(table).as_str()).expect("a key is a prefix");
        let mut records = self.records(prefix, None);
        while let Some((key, _)) = records.next(flows).await? {
            if row_of(&key).is_some() && self.delete_row_when(flows, &key, |_| true).await? {
                *deleted += 1;
            }
        }
        Ok(())
    }

    /// Sets whether the table exists even without rows.
    async fn set_made(
        &self,
        flows: &Flows,
        table: &TableName,
        made: bool,
    ) -> Result<(), SubmitError> {
        let marked = self.change_table(flows, table, |record| {
            record.made = made;
            Ok(())
        });
        marked.await.map(drop)
    }

    pub(crate) async fn take_ids(
        &self,
        flows: &Flows,
        take: &TakeIds,
    ) -> Result<Answer, SubmitError> {
        let taken = self.change_table(flows, &take.table, |record| {
            record.made = true;
            record.ids.take(take)
        });
        Ok(taken.await?.map_or_else(refused, Answer::Ids))
    }

    /// A table's own record, with the condition and the floor of its next write.
    async fn read_table(
        &self,
        flows: &Flows,
        key: &Key,
    ) -> Result<(TableRecord, Expected, Option<u64>), SubmitError> {
        let Found::Row(row) = self.context.get(flows, key).await.map_err(read_error)? else {
            return Ok((TableRecord::default(), Expected::Absent, None));
        };
        let record = TableRecord::decode(&row.value);
        let mut record = record.map_err(|error| read_error(unreadable_record(error.at(key))))?;
        // The floor first: if a failover is noticed after it, the write conflicts.
        let floor = row.revision.order().max(self.context.store.failover_floor(key));
        if self.context.store.has_failed_over_since(key, row.revision.order()) {
            record.ids.skip(limits::IDS_SKIPPED_AFTER_LOSS);
        }
        Ok((record, Expected::Revision(row.revision), Some(floor)))
    }

    /// Changes a table's own record. Retries when others change it.
    async fn change_table<T>(
        &self,
        flows: &Flows,
        table: &TableName,
        change: impl Fn(&mut TableRecord) -> Result<T, Refusal>,
    ) -> Result<Result<T, Refusal>, SubmitError> {
        let (started_at, key) = (self.context.now(), table_key(table));
        let _guard = self.lock_key(&key).await?;
        let mut attempts = self.begin_attempts(&key).await;
        let changed = self.try_until_changed(flows, &key, change, started_at, &mut attempts).await;
        attempts.end(flows).await;
        changed
    }

    async fn try_until_changed<T>(
        &self,
        flows: &Flows,
        key: &Key,
        change: impl Fn(&mut TableRecord) -> Result<T, Refusal>,
        started_at: Moment,
        attempts: &mut Attempts<'_>,
    ) -> Result<Result<T, Refusal>, SubmitError> {
        while self.context.now().since(started_at) < REQUEST_TIMEOUT {
            let (mut record, expected, floor) = self.read_table(flows, key).await?;
            let before = record.clone();
            let done = match change(&mut record) {
                Ok(done) => done,
                Err(refusal) => return Ok(Err(refusal)),
            };
            if record == before && !self.context.reads_may_be_stale {
                match self.context.confirm(flows, key, expected).await {
                    Ok(true) => return Ok(Ok(done)),
                    Ok(false) => continue,
                    Err(_) => return Err(SubmitError::Unknown),
                }
            }
            let author = self.context.author();
            record.authors = record.authors.with(author);
            let write = ConditionalWrite::new(key, Some(record.encode()), expected, floor);
            if self.context.has(InjectedBug::GivesIdsUnwritten) {
                drop(self.context.write_once(flows, key, write.value, expected).await);
                return Ok(Ok(done));
            }
            match self
                .context
                .write_with_timeout(flows, write, |bytes| author.authorship_in(bytes))
                .await
            {
                WriteOutcome::Written(_) | WriteOutcome::Overwritten => return Ok(Ok(done)),
                WriteOutcome::Conflict => self.pause_after_conflict(flows, attempts).await,
                WriteOutcome::Failed(error) => return Err(error),
                WriteOutcome::Unknown => return Err(SubmitError::Unknown),
            }
        }
        // Each attempt conflicted with another write, so none was executed.
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }
}
