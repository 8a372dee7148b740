//! The record with the format version, the epoch and the [deleted token](crate::deleted_tokens) of a database. All only rise.

use bytes::Bytes;
use tenure_core::{FormatVersion, SubmitError};
use tenure_store::{Expected, Found, Key, StoreError, Written};

use crate::context::{Context, REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::dispatcher::{Flow, Flows};
use crate::error::{CallError, OpenError};
use crate::pause::{RECOVERING, Stage};
use crate::record::{BASE_FORMAT, BadRecord, decode, encode_in, format_of};

pub(crate) const META: &str = "meta";

pub(crate) fn meta_key() -> Key {
    Key::new(META).expect("a word is a key")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) format: FormatVersion,
    pub(crate) epoch: u64,
    /// Left out of the record while it is 0.
    pub(crate) deleted_token: u64,
}

impl Meta {
    pub(crate) fn encode(&self) -> Bytes {
        match self.deleted_token {
            0 => encode_in(self.format, &self.epoch),
            token => encode_in(self.format, &(self.epoch, token)),
        }
    }

    /// The record that a read has found, and the condition for replacing it.
    pub(crate) fn of(found: Found) -> Result<(Option<Self>, Expected), BadRecord> {
        let Found::Row(row) = found else { return Ok((None, Expected::Absent)) };
        let (epoch, deleted_token) =
            decode(&row.value).or_else(|_| decode(&row.value).map(|epoch| (epoch, 0)))?;
        let meta = Meta { format: format_of(&row.value)?, epoch, deleted_token };
        Ok((Some(meta), Expected::Revision(row.revision)))
    }

    /// The record after the start of a coordinator with this setting.
    fn after_start(
        stored: Option<Self>,
        setting: Option<FormatVersion>,
    ) -> Result<Self, OpenError> {
        let lowest = FormatVersion::OLDEST_WRITTEN;
        match (stored, setting.map(|format| format.clamp(lowest, FormatVersion::LATEST))) {
            // The programs of this version do not read the record again, so a raise would not stop them.
            (Some(Meta { format: BASE_FORMAT, .. }), None) => Err(OpenError::OlderFormat),
            (Some(meta), to) => Ok(Meta { format: meta.format.max(to.unwrap_or(lowest)), ..meta }),
            (None, to) => {
                Ok(Meta { format: to.unwrap_or(FormatVersion::LATEST), epoch: 0, deleted_token: 0 })
            }
        }
    }
}

impl Context {
    /// Reads the format version and the epoch. Creates the record, or raises its version.
    pub(crate) async fn open_meta(&self, setting: Option<FormatVersion>) -> Result<(), OpenError> {
        let (key, started_at) = (meta_key(), self.now());
        loop {
            let is_last_attempt = self.now().since(started_at) >= REQUEST_TIMEOUT;
            let (stored, expected) =
                Meta::of(self.get(&Flow::READ.into(), &key).await?).map_err(open_error)?;
            let meta = Meta::after_start(stored, setting)?;
            if stored == Some(meta)
                || self.store.write_if(&key, Some(meta.encode()), expected).await?
                    != Written::Conflict
            {
                log_start(stored, meta, setting);
                self.raise_format(meta.format);
                self.begin_epoch(meta.epoch);
                self.deleted_tokens.lock().observe(meta.deleted_token, started_at);
                if setting.is_some()
                    && let Err(error) = self.store.upgrade_layout().await
                {
                    tracing::warn!(
                        event = "tables_not_upgraded",
                        why = %error,
                        "Tenure's tables keep their earlier layout, which still works"
                    );
                }
                return Ok(());
            }
            if is_last_attempt {
                let why =
                    format!("other processes keep changing Tenure's record `{META}`; try again");
                return Err(StoreError::Unavailable(why).into());
            }
        }
    }

    /// The record as this coordinator wants it.
    pub(crate) fn known_meta(&self) -> Meta {
        let deleted_token = self.deleted_tokens.lock().wanted();
        Meta { format: self.format(), epoch: self.epoch(), deleted_token }
    }

    /// Raises the record to what this coordinator wants. Returns false after a conflict.
    pub(crate) async fn raise_meta(&self, flows: &Flows) -> Result<bool, CallError> {
        let (read_at, (stored, expected)) = (self.now(), self.read_meta(flows).await?);
        let meta = self.known_meta();
        if stored != Some(meta)
            && self.write_once(flows, &meta_key(), Some(meta.encode()), expected).await?
                == Written::Conflict
        {
            return Ok(false);
        }
        self.deleted_tokens.lock().observe(meta.deleted_token, read_at);
        Ok(true)
    }

    /// Follows what other coordinators have raised.
    pub(crate) async fn read_meta(
        &self,
        flows: &Flows,
    ) -> Result<(Option<Meta>, Expected), CallError> {
        let (key, read_at) = (&meta_key(), self.now());
        let found = self.get(flows, key).await?;
        let (stored, expected) =
            Meta::of(found).map_err(|error| unreadable_record(error.at(key)))?;
        if let Some(meta) = stored {
            if self.raise_format(meta.format) {
                log_raise(meta.format);
            }
            self.begin_epoch(meta.epoch);
        }
        self.deleted_tokens.lock().observe(stored.map_or(0, |it| it.deleted_token), read_at);
        Ok((stored, expected))
    }

    /// Raises the record again if the database has lost a raise.
    pub(crate) async fn restore_meta(&self, flows: &Flows) -> Result<(), SubmitError> {
        self.raise_meta(flows).await.map_err(read_error)?.then_some(()).ok_or(RECOVERING)
    }

    /// Tokens of deleted records are at most this, or at most [what their revisions give](Self::token_floor).
    pub(crate) async fn deleted_token(&self, flows: &Flows) -> Result<u64, SubmitError> {
        let started_at = self.now();
        loop {
            let current = self.deleted_tokens.lock().current(self.now());
            // Other servers raise it while they restore. After another loss, the caller's write conflicts.
            let is_final = |at| self.is_restored_since(at) || self.stage() == Stage::Restoring;
            if let Some((token, _)) = current.filter(|(_, read_at)| is_final(*read_at)) {
                return Ok(token);
            }
            if let Err(error) = Box::pin(self.read_meta(flows)).await {
                self.pause_after(error, started_at).await?;
            }
        }
    }

    /// Follows a version that another coordinator has raised.
    pub(crate) fn observe_meta(&self, value: &[u8]) {
        match format_of(value) {
            Ok(format) if self.raise_format(format) => log_raise(format),
            Err(error @ BadRecord::Newer { .. }) if !self.health.is_outdated() => {
                self.health.report_outdated();
                drop(unreadable_record(error.at(&meta_key())));
            }
            _ => {}
        }
    }
}

fn log_start(stored: Option<Meta>, meta: Meta, setting: Option<FormatVersion>) {
    if stored.is_some_and(|stored| stored.format < meta.format) {
        log_raise(meta.format);
    } else if setting.is_some_and(|setting| setting < meta.format) {
        tracing::warn!(
            event = "format_version_ignored",
            version = meta.format.get(),
            "the setting format_version cannot lower the version of the database: remove it"
        );
    }
}

fn log_raise(format: FormatVersion) {
    tracing::info!(event = "format_version_raised", version = format.get());
}

fn open_error(error: BadRecord) -> OpenError {
    match error {
        BadRecord::Newer { found } => OpenError::NewerFormat { found },
        other => OpenError::Foreign { why: other.to_string() },
    }
}
