//! Fencing tokens, and what keeps them rising when data is lost: the date and the epoch.

use super::Machine;
use super::checks::{RuleResult, invalid, limit, refuse};
use crate::answer::Answer;
use crate::id::Token;
use crate::limits;
use crate::stored::format::FormatVersion;
use crate::time::WallTime;

/// Tokens that stay unused at the end. No batch grants this many locks.
const TOKENS_RESERVED: u64 = 1 << 30;
/// A date beyond the year 2112 is ignored, so that no clock can use up more than half of all tokens.
const DATE_MICROS_MAX: u64 = limits::TOKEN_END / 2;

impl Machine {
    /// The epoch. Tokens, revisions and session ids are above 2⁴⁶ times it.
    pub fn epoch(&self) -> u64 {
        self.state.epoch
    }

    /// The epoch in which the state of a backup continues. If the date has passed its tokens, later tokens are below the date, too.
    pub fn epoch_after_restore(&self, date: WallTime) -> u64 {
        let last = self.last_token();
        1 + if last < floor_of(date) { self.state.epoch } else { last >> limits::TOKEN_BITS }
    }

    /// Whether a grant at this date gets its token from the date, so that no older copy of this state can repeat it later.
    pub fn has_tokens_of(&self, date: WallTime) -> bool {
        self.format >= FormatVersion::DATED_TOKENS && self.last_token() < floor_of(date)
    }

    /// Leaves out the revisions and ids that may have been issued since this state was backed up.
    pub fn skip_lost_numbers(&mut self, date: WallTime) {
        self.state.revision = self.state.revision.max(floor_of(date));
        self.tables.last_id += limits::IDS_SKIPPED_AFTER_LOSS;
        for table in self.tables.by_name.values_mut() {
            table.ids.skip(limits::IDS_SKIPPED_AFTER_LOSS);
        }
    }

    pub(super) fn raise_epoch(&mut self, epoch: u64) -> RuleResult<Answer> {
        if epoch <= self.state.epoch || epoch > limits::EPOCH_MAX {
            return Err(invalid("epoch", "must be higher than the last and at most 127"));
        }
        let floor = epoch << limits::TOKEN_BITS;
        (self.state.epoch, self.state.grants) = (epoch, self.last_token().saturating_sub(floor));
        // Revisions, too: a revision that a client knows from before the restore must not match a different
        // write.
        self.state.revision = self.state.revision.max(floor);
        self.renew_all();
        Ok(Answer::Done)
    }

    /// Checks that a token is left after this many more.
    pub(super) fn check_tokens(&self, more: u64) -> RuleResult<()> {
        if self.last_token() + more + TOKENS_RESERVED >= limits::TOKEN_END {
            return refuse(limit("tokens", limits::TOKEN_END));
        }
        Ok(())
    }

    /// The next fencing token. It is higher than every earlier token of any lock, whatever the date is.
    pub(super) fn next_token(&mut self) -> Token {
        if self.has_tokens_of(self.state.wall) {
            self.state.grants += floor_of(self.state.wall) - self.last_token();
        }
        self.state.grants += 1;
        Token::new(self.last_token())
    }

    fn last_token(&self) -> u64 {
        (self.state.epoch << limits::TOKEN_BITS) + self.state.grants
    }
}

/// The date in microseconds; 0 if it is absurd.
fn floor_of(date: WallTime) -> u64 {
    date.0.checked_mul(1_000).filter(|micros| *micros < DATE_MICROS_MAX).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Acquire, Batch, Caller, Command, Ids, KeyName, TableName, TakeIds, Time};

    const TODAY: WallTime = WallTime(1_800_000_000_000);
    const MICROS: u64 = TODAY.0 * 1_000;

    fn machine(format: FormatVersion) -> Machine {
        let mut machine = Machine::new();
        machine.raise_format(format);
        machine
    }

    fn token_at(machine: &mut Machine, wall: WallTime) -> u64 {
        let second = Duration::from_secs(1);
        let commands = vec![Command::Acquire(Box::new(Acquire::exclusive("a", second)))];
        let now = machine.now() + 7_200 * second;
        match machine.apply(&Batch { now, wall, commands }).answers.remove(0) {
            Answer::Granted(granted) => granted.token().get(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn tokens_follow_the_date_from_format_11() {
        assert_eq!(token_at(&mut machine(FormatVersion::OLDEST_WRITTEN), TODAY), 1);
        assert_eq!(token_at(&mut machine(FormatVersion::DATED_TOKENS), TODAY), MICROS + 1);
    }

    #[test]
    fn tokens_rise_by_one_under_an_earlier_or_absurd_date() {
        let mut machine = machine(FormatVersion::LATEST);
        let dates = [TODAY.0, TODAY.0, 0, 5 * TODAY.0, u64::MAX];
        let tokens = dates.map(|date| token_at(&mut machine, WallTime(date)) - MICROS);
        assert_eq!(tokens, [1, 2, 3, 4, 5]);
    }

    #[test]
    fn low_epoch_lowers_no_token_and_a_high_one_passes_the_date() {
        let mut machine = machine(FormatVersion::LATEST);
        token_at(&mut machine, TODAY);
        for (epoch, token) in [(1, MICROS + 2), (26, (26 << 46) + 1)] {
            machine.apply(&Batch::at(Time::ZERO, vec![Command::RaiseEpoch { epoch }]));
            assert_eq!(token_at(&mut machine, WallTime(0)), token);
        }
    }

    #[test]
    fn restore_skips_the_ids_of_known_and_of_lost_tables() {
        let take = |machine: &mut Machine, table| {
            let (table, caller) =
                (TableName::new(table).unwrap(), Caller::new(KeyName::new("k").unwrap()));
            let commands = vec![Command::TakeIds(Box::new(TakeIds {
                table,
                caller,
                count: 1,
                request: None,
            }))];
            machine.apply(&Batch::at(Time::ZERO, commands)).answers.remove(0)
        };
        let mut machine = machine(FormatVersion::LATEST);
        take(&mut machine, "known");
        machine.skip_lost_numbers(TODAY);
        for (table, first) in [("known", 2_000_002), ("lost", 2_000_001)] {
            assert_eq!(take(&mut machine, table), Answer::Ids(Ids { first, count: 1 }));
        }
    }

    #[test]
    fn restore_passes_the_date_only_if_the_clock_is_behind_the_backup() {
        let mut machine = machine(FormatVersion::LATEST);
        token_at(&mut machine, TODAY);
        let epochs = [TODAY.0 + 1, 0, u64::MAX].map(|it| machine.epoch_after_restore(WallTime(it)));
        assert_eq!(epochs, [1, 26, 26]);
    }
}
