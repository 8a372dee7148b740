//! The commands on tables.

use tenure_core::*;

use super::{Draw, TABLES};

impl Draw<'_> {
    pub(super) fn table(&self) -> TableName {
        TableName::new(self.of(&TABLES)).expect("valid table name")
    }

    pub(super) fn write_row(&self) -> WriteRow {
        let key = RowKey::new(self.text(&["a", "b"], limits::NAME_BYTES_MAX));
        let name = RowName::new(self.table(), key.expect("valid row key")).expect("short enough");
        let revision = self.machine.row(&name).map_or(1, |row| row.revision.0);
        let condition = variant!(self, Condition {
            Condition::Absent, 3 => Condition::Absent;
            Condition::Present, 1 => Condition::Present;
            Condition::At(_), 2 => Condition::At(Revision(self.number(&[revision, revision, 1])));
        });
        let put = variant!(self, Put {
            Put::Value { .. }, 4 => Put::Value {
                value: self.row_value(),
                topic: self.one_in(2).then(|| Topic::new(self.of(&["x", "y"])).expect("valid topic")),
                session: self.one_in(3).then(|| self.session()),
            };
            Put::Nothing, 1 => Put::Nothing;
        });
        let request = self.one_in(2).then(|| self.request_id());
        WriteRow { caller: self.caller(), name, condition, put, request }
    }

    pub(super) fn take_ids(&self) -> TakeIds {
        let count = self.number(&[0, 1, 1, 3, limits::IDS_MAX, limits::IDS_MAX + 1]);
        let request = self.one_in(2).then(|| self.request_id());
        TakeIds { caller: self.caller(), table: self.table(), count, request }
    }

    fn row_value(&self) -> RowValue {
        RowValue::new(self.text(&["1", "2"], limits::PREVIOUS_BYTES_MAX + 3)).expect("short enough")
    }
}
