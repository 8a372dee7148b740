//! Commands and output of scripts for tables.

use tenure_core::*;

use super::command::{caller, text};
use super::words::{Read, Words};
use super::world::World;

impl World {
    /// `row TABLE/KEY create|set|swap REVISION VALUE`, `delete TABLE/KEY`, `ids TABLE COUNT`, `table TABLE`, `drop TABLE`.
    pub(super) fn table_command(&self, verb: &str, words: &mut Words) -> Read<(String, Command)> {
        let label = words.word("a table or a row")?;
        let command = match verb {
            "table" => Command::MakeTable { table: text(TableName::new, label.clone())? },
            "drop" => Command::DropTable { table: text(TableName::new, label.clone())? },
            "ids" => {
                let table = text(TableName::new, label.clone())?;
                let count = words.number("how many")?;
                let request = request(words)?;
                Command::TakeIds(Box::new(TakeIds { caller: caller(), table, count, request }))
            }
            _ => Command::WriteRow(Box::new(self.write(verb, row_name(&label)?, words)?)),
        };
        Ok((label, command))
    }

    fn write(&self, verb: &str, name: RowName, words: &mut Words) -> Read<WriteRow> {
        if verb == "delete" {
            let condition = match words.skip("at") {
                true => Condition::At(Revision(words.number("a revision")?)),
                false => Condition::Present,
            };
            let request = request(words)?;
            return Ok(WriteRow { caller: caller(), name, condition, put: Put::Nothing, request });
        }
        let condition = match words.word("how")?.as_str() {
            "create" => Condition::Absent,
            "set" => Condition::Present,
            "swap" => Condition::At(Revision(words.number("a revision")?)),
            how => return Err(format!("`{how}` is no way to write a row")),
        };
        let value = text(RowValue::new, words.word("a value")?)?;
        let topic = match words.skip("topic") {
            true => Some(text(Topic::new, words.word("a topic")?)?),
            false => None,
        };
        let session = match words.skip("in") {
            true => Some(self.session(&words.word("a session")?)?),
            false => None,
        };
        let put = Put::Value { value, topic, session };
        Ok(WriteRow { caller: caller(), name, condition, put, request: request(words)? })
    }

    pub(super) fn format_row_change(&self, change: &RowChange) -> String {
        let RowChange { revision, name, action, value, topic, session, previous, .. } = change;
        let action = match action {
            RowAction::Created => "created",
            RowAction::Set => "set",
            RowAction::Deleted => "deleted",
        };
        let value = value.as_ref().map(|value| format!(" {}", value.as_str()));
        let topic = topic.as_ref().map(|topic| format!(", topic {topic}"));
        let session = session.map(|id| format!(", in {}", self.session_label(id)));
        let previous = previous.as_ref().and_then(|row| row.value.as_ref());
        let previous = previous.map(|value| format!(", was {}", value.as_str()));
        let rest = [value, topic, session, previous].into_iter().flatten().collect::<String>();
        format!("{name} {action} @{}{rest}", revision.0)
    }

    /// `show rows TABLE [prefix P] [topic T] [after K] [limit N]`.
    pub(super) fn show_rows(&self, machine: &Machine, words: &mut Words) -> Read<Vec<String>> {
        let table = text(TableName::new, words.word("a table")?)?;
        let mut option = |name: &str| match words.skip(name) {
            true => words.word(name).map(Some),
            false => Ok(None),
        };
        let prefix = option("prefix")?.unwrap_or_default();
        let topic = option("topic")?.map(|topic| text(Topic::new, topic)).transpose()?;
        let after = option("after")?.unwrap_or_default();
        let limit = option("limit")?.map_or(Ok(100), |limit| limit.parse());
        let limit = limit.map_err(|_| "a limit is a number")?;
        let page = RowsPage {
            table: &table,
            prefix: &prefix,
            topic: topic.as_ref(),
            after: &after,
            limit,
        };
        let view = machine.rows(&page);
        let row = |row: &RowView| {
            format!("{table}/{} {} @{}", row.key, row.value.as_str(), row.revision.0)
        };
        let mut lines: Vec<String> = view.rows.iter().map(row).collect();
        lines.push(view.next.map_or("no more".into(), |next| format!("more after {next}")));
        Ok(lines)
    }
}

pub(super) fn format_tables(tables: &TablesView) -> Vec<String> {
    let mut output: Vec<String> =
        tables.tables.iter().map(|table| format!("{}: {} rows", table.table, table.rows)).collect();
    if output.is_empty() {
        output.push("no tables".into());
    }
    output
}

fn row_name(label: &str) -> Read<RowName> {
    let (table, key) = label.split_once('/').ok_or("a row is TABLE/KEY")?;
    let (table, key) = (text(TableName::new, table.into())?, text(RowKey::new, key.into())?);
    RowName::new(table, key).map_err(|why| why.to_string())
}

fn request(words: &mut Words) -> Read<Option<RequestId>> {
    match words.skip("id") {
        true => text(RequestId::new, words.word("an id")?).map(Some),
        false => Ok(None),
    }
}
