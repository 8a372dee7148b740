//! Passes each command to the part that executes it.

use std::sync::Arc;

use tenure_core::{Acquire, Answer, Command, LockName, Refusal, SubmitError, Unready, lease_key};

use crate::answers::refused;
use crate::coordinator::Coordinator;
use crate::dispatcher::Flows;
use crate::locks::worker::outcome::Reply;
use crate::sessions::Sharing;

impl Coordinator {
    pub(crate) async fn submit(
        self: &Arc<Self>,
        flows: &Flows,
        command: Command,
    ) -> Result<Reply, SubmitError> {
        self.accepts_commands()?;
        if matches!(command, Command::Acquire(_) | Command::HandOver(_))
            && !self.context.health.is_silent()
        {
            self.await_listing().await?;
        }
        let at_lock = |name: LockName, command| async move {
            self.locks.submit_to_lock(&name, command).await
        };
        let answer = match command {
            // They would get no response until their clients have given up. Holders try, in case only a part is silent.
            Command::Acquire(_) | Command::OpenSession(_) if self.context.health.is_silent() => {
                return Err(SubmitError::Unavailable(Unready::StoreDown));
            }
            Command::Acquire(acquire) => return self.acquire(acquire).await,
            Command::Convert(ref it) => return at_lock(it.name.clone(), command).await,
            Command::Recall(ref it) => return at_lock(it.name.clone(), command).await,
            Command::EndDelay(ref it) => return at_lock(it.name.clone(), command).await,
            Command::Job(ref it) => return at_lock(it.name.clone(), command).await,
            Command::RenewByToken(ref it) => return at_lock(it.name.clone(), command).await,
            Command::Resize(ref it) => return at_lock(it.name.clone(), command).await,
            Command::HandOver(hand_over) => self.hand_over(flows, *hand_over).await?,
            Command::Break(breaking) => self.break_grants(flows, *breaking).await?,
            Command::Renew(renew) => self.renew(flows, *renew).await?,
            Command::Shorten(shorten) => self.shorten(flows, *shorten).await?,
            Command::Amend(amend) => self.amend(flows, amend).await?,
            Command::Release(release) => self.release(flows, *release).await?,
            Command::Cancel(cancel) => self.cancel(*cancel).await?,
            Command::OpenSession(open) => self.sessions.open(flows, &open).await?,
            Command::KeepAlive { session } => {
                self.keep_alive(flows, &session, Sharing::LaterWrite).await?
            }
            Command::EndSession(end) => self.end_session(flows, &end).await?,
            Command::PutKey(record) => self.put_key(*record).await?,
            Command::RemoveKey { name, .. } => self.remove_key(&name).await?,
            Command::RaiseEpoch { epoch } => self.raise_epoch(epoch).await?,
            Command::WriteRow(write) => self.rows.write_row(flows, &write).await?,
            Command::MakeTable { table } => self.rows.make_table(flows, &table).await?,
            Command::DropTable { table } => self.rows.drop_table(flows, &table).await?,
            Command::TakeIds(take) => self.rows.take_ids(flows, &take).await?,
            Command::Transaction(_) => refused(Refusal::Invalid {
                field: "steps",
                why: "must not be used at a server that keeps its locks in a database: only \
                    the built-in storage has transactions",
            }),
            // Queue positions are extended and given up by their [`Outcome`](crate::Outcome), and time passes by
            // itself.
            Command::Tick
            | Command::NewTerm
            | Command::RaiseFormat { .. }
            | Command::Detach(_)
            | Command::AnnounceListeners { .. }
            | Command::Absent { .. } => Answer::Done,
        };
        Ok(Reply::done(answer))
    }

    pub(crate) fn accepts_commands(&self) -> Result<(), SubmitError> {
        if self.context.health.is_stopping() {
            return Err(SubmitError::Unavailable(Unready::Stopping));
        }
        if self.context.health.is_outdated() {
            return Err(SubmitError::Unavailable(Unready::StoreRefused));
        }
        Ok(())
    }

    /// The rules see one record, so what concerns other locks is looked up here.
    async fn acquire(self: &Arc<Self>, mut acquire: Box<Acquire>) -> Result<Reply, SubmitError> {
        acquire.attributes.outer_lease = acquire.under.take().as_ref().map(lease_key);
        self.locks.note_other_locks(&mut acquire);
        match &acquire.wants[..] {
            [want] => {
                self.locks.submit_to_lock(&want.name.clone(), Command::Acquire(acquire)).await
            }
            _ => self.locks.acquire_several(*acquire).await,
        }
    }
}
