//! A client of tables. It reads a row, decides what to do, and writes on the condition that the row is unchanged.

use std::time::Duration;

use tenure_core::{
    Answer, Command, Condition, Put, RequestId, Revision, RowKey, RowName, RowValue, RowView,
    SubmitError, TableName, TakeIds, Topic, WriteRow,
};

use super::{Client, TRIES_MAX};
use crate::deployment::caller;
use crate::rng::Rng;

/// The tables of a run, and the keys in each.
const TABLES: [&str; 2] = ["t", "u"];
const KEYS: [&str; 2] = ["a", "b"];
/// The topics of rows.
const TOPICS: [&str; 2] = ["one", "two"];

impl Client {
    /// Does its tasks.
    pub(super) async fn keep_rows(&self) {
        loop {
            self.take_long_rest().await;
            let written_down = self.journal.lock().command.clone();
            let command = match written_down {
                Some(command) => command,
                None => {
                    let Some(name) = self.begin_task() else { break };
                    let rest =
                        self.with_rng(|rng| rng.span(Duration::ZERO, Duration::from_secs(1)));
                    self.node.sleep(rest).await;
                    self.decide(&name).await
                }
            };
            self.journal.lock().command = Some(command.clone());
            self.deployment.world.log(|| format!("client {} begins {command:?}", self.number));
            self.carry_out(&command).await;
            self.journal.lock().command = None;
        }
        self.close_session().await;
        self.journal.lock().is_done = true;
    }

    async fn decide(&self, name: &str) -> Command {
        let request = self.with_rng(|rng| rng.chance(700)).then(|| request_id(name));
        let table = table(self.with_rng(|rng| *rng.pick(&TABLES)));
        match self.with_rng(|rng| rng.below(20)) {
            0 => return Command::DropTable { table },
            1 => return Command::MakeTable { table },
            2..=6 => {
                let count = self.with_rng(|rng| rng.between(1, 5));
                let take = TakeIds { caller: caller(), table, count, request };
                return Command::TakeIds(Box::new(take));
            }
            _ => {}
        }
        let key = RowKey::new(self.with_rng(|rng| *rng.pick(&KEYS))).expect("a letter is a key");
        let row = RowName::new(table, key).expect("two letters are short");
        // When its session has ended, no later read at any server may show the rows that were bound to it.
        if self.with_rng(|rng| rng.chance(150)) {
            self.close_session().await;
        }
        let found = self.deployment.read_row(&self.node, self.any_server(), &row).await.flatten();
        let (condition, writes) = self.with_rng(|rng| intent(rng, found.as_ref()));
        let put = if writes { self.value(name).await } else { Put::Nothing };
        let write = WriteRow { caller: caller(), name: row, condition, put, request };
        Command::WriteRow(Box::new(write))
    }

    /// A value that no other client writes, sometimes with a topic, sometimes bound to the client's session.
    async fn value(&self, name: &str) -> Put {
        let session =
            if self.with_rng(|rng| rng.chance(300)) { self.session().await } else { None };
        let topic = self.with_rng(|rng| rng.chance(500).then(|| *rng.pick(&TOPICS)));
        let topic = topic.map(|topic| Topic::new(topic).expect("a word is a topic"));
        let value = RowValue::new(format!("\"{name}\"")).expect("a short text");
        Put::Value { value, topic, session }
    }

    /// Sends a command until there is a response. Without a request id, a command with an unknown outcome cannot be
    /// repeated.
    async fn carry_out(&self, command: &Command) {
        for _ in 0..TRIES_MAX {
            match self.ask(command.clone()).await {
                Ok(Answer::Refused(refusal)) => return self.note_refusal(&refusal),
                Ok(_) => return,
                Err(SubmitError::Unknown) if !is_repeatable(command) => return,
                Err(_) => self.pause().await,
            }
        }
    }
}

/// Returns the condition for writing a row that was read, and whether to write or to delete it.
fn intent(rng: &mut Rng, found: Option<&RowView>) -> (Condition, bool) {
    let revision = found.map_or(Revision(1), |row| row.revision);
    let fits = match found {
        None => Condition::Absent,
        Some(_) if rng.chance(300) => Condition::Present,
        Some(_) => Condition::At(revision),
    };
    match rng.below(10) {
        // A condition that does not fit must be refused.
        0 => (Condition::At(Revision(revision.0.saturating_sub(1))), true),
        1 => (Condition::Absent, true),
        2 | 3 if found.is_some() => (fits, false),
        _ => (fits, true),
    }
}

/// Whether a command can be repeated safely.
pub(super) fn is_repeatable(command: &Command) -> bool {
    match command {
        Command::WriteRow(write) => write.request.is_some(),
        Command::TakeIds(take) => take.request.is_some(),
        _ => true,
    }
}

fn request_id(name: &str) -> RequestId {
    RequestId::new(name).expect("a short text")
}

fn table(name: &str) -> TableName {
    TableName::new(name).expect("a letter is a table's name")
}

/// All tables of a run.
pub(crate) fn tables() -> impl Iterator<Item = TableName> {
    TABLES.into_iter().map(table)
}
