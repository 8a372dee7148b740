//! Passes each command to the part that executes it.

use std::sync::Arc;

use tenure_core::{Answer, Command, LockName, SubmitError, Unready};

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
        // The format of the record decides about the attributes: it can be higher than this coordinator knows yet.
        let (command, attributes) = command.into_parts();
        let answer = match command {
            Command::With { .. } => unreachable!("a command has attributes only once"),
            Command::AcquireUnder { acquire, under } => {
                self.locks.note_nesting(&acquire, &under).await?;
                return Box::pin(self.submit(Command::Acquire(acquire).with(attributes))).await;
            }
            Command::Acquire(acquire) if acquire.wants.len() == 1 => {
                let name = acquire.wants[0].name.clone();
                let attributes = self.locks.with_other_locks(&acquire, attributes);
                return self
                    .locks
                    .submit_to_lock(&name, Command::Acquire(acquire).with(attributes))
                    .await;
            }
            Command::Acquire(acquire) => {
                return self.locks.acquire_several(*acquire, attributes).await;
            }
            Command::Convert(_)
            | Command::Recall(_)
            | Command::Break(_)
            | Command::EndDelay(_)
            | Command::Job(_)
            | Command::RenewByToken(_)
            | Command::Resize(_) => {
                let name = lock_of_command(&command).clone();
                return self.locks.submit_to_lock(&name, command.with(attributes)).await;
            }
            Command::HandOver(hand_over) => return self.hand_over(*hand_over).await,
            Command::Renew(renew) => self.renew(*renew, attributes).await?,
            Command::Shorten(shorten) => self.shorten(*shorten, attributes).await?,
            Command::Amend(amend) => self.amend(amend, attributes).await?,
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
