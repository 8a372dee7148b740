//! Passes each command to the part that executes it.

use std::sync::Arc;

use tenure_core::{Acquire, Answer, Command, LockName, Refusal, SubmitError, Unready};

use crate::answers::refused;
use crate::coordinator::Coordinator;
use crate::locks::outcome::Reply;

impl Coordinator {
    pub(crate) async fn submit(self: &Arc<Self>, command: Command) -> Result<Reply, SubmitError> {
        if self.context.health.is_stopping() {
            return Err(SubmitError::Unavailable(Unready::Stopping));
        }
        if self.context.health.is_outdated() {
            return Err(SubmitError::Unavailable(Unready::StoreRefused));
        }
        self.locks.lane_of(&command).run(self.execute(command)).await
    }

    async fn execute(self: &Arc<Self>, command: Command) -> Result<Reply, SubmitError> {
        let answer = match command {
            Command::Acquire(acquire) => return self.acquire(acquire).await,
            Command::Convert(_)
            | Command::Recall(_)
            | Command::Break(_)
            | Command::EndDelay(_)
            | Command::Job(_)
            | Command::RenewByToken(_)
            | Command::Resize(_) => {
                let name = lock_of_command(&command).clone();
                return self.locks.submit_to_lock(&name, command).await;
            }
            Command::HandOver(hand_over) => return self.hand_over(*hand_over).await,
            Command::Renew(renew) => self.renew(*renew).await?,
            Command::Shorten(shorten) => self.shorten(*shorten).await?,
            Command::Amend(amend) => self.amend(amend).await?,
            Command::Release(release) => self.release(*release).await?,
            Command::Cancel(cancel) => self.cancel(*cancel).await?,
            Command::OpenSession(open) => self.sessions.open(&open).await?,
            Command::KeepAlive { session } => self.keep_alive(&session).await?,
            Command::EndSession(end) => self.end_session(&end).await?,
            Command::PutKey(record) => self.put_key(*record).await?,
            Command::RemoveKey { name, .. } => self.remove_key(&name).await?,
            Command::RaiseEpoch { epoch } => self.raise_epoch(epoch).await?,
            Command::WriteRow(write) => self.rows.write_row(&write).await?,
            Command::MakeTable { table } => self.rows.make_table(&table).await?,
            Command::DropTable { table } => self.rows.drop_table(&table).await?,
            Command::TakeIds(take) => self.rows.take_ids(&take).await?,
            Command::Transaction(_) => {
                refused(Refusal::Invalid { field: "steps", why: "need the built-in storage" })
            }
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

    /// The rules see one record, so what concerns other locks is looked up here.
    async fn acquire(self: &Arc<Self>, mut acquire: Box<Acquire>) -> Result<Reply, SubmitError> {
        if let Some(under) = acquire.under.take() {
            self.locks.note_nesting(&acquire, &under).await?;
        }
        self.locks.note_other_locks(&mut acquire);
        match &acquire.wants[..] {
            [want] => {
                self.locks.submit_to_lock(&want.name.clone(), Command::Acquire(acquire)).await
            }
            _ => self.locks.acquire_several(*acquire).await,
        }
    }
}

fn lock_of_command(command: &Command) -> &LockName {
    match command {
        Command::Convert(convert) => &convert.name,
        Command::Recall(recall) => &recall.name,
        Command::Break(breaking) => &breaking.name,
        Command::EndDelay(end) => &end.name,
        Command::RenewByToken(renew) => &renew.name,
        Command::Job(job) => &job.name,
        Command::Resize(resize) => &resize.name,
        _ => unreachable!("the caller passes commands for one lock only"),
    }
}
