//! The date of each grant, to show how long a lock has been held.
//!
//! The logical time of a record advances only while a coordinator observes it. This never ends a lock too early, but
//! between programs without a server a grant would seem as young as the record is new to the reader. Dates may be
//! wrong, so no decision depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::{
    Answer, Holder, LockView, RecordState, RecordTicket, Refusal, Released, Settled, Token,
    WallTime,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantDates(pub(crate) BTreeMap<Token, WallTime>);

impl GrantDates {
    /// Adds new grants and removes ended ones.
    pub(crate) fn update(&mut self, before: &RecordState, after: &RecordState, now: WallTime) {
        let held: BTreeSet<Token> =
            after.tickets_not_in(before).filter_map(RecordTicket::token).collect();
        let ended = before.tickets_not_in(after).filter_map(RecordTicket::token);
        for token in ended.filter(|token| !held.contains(token)) {
            self.0.remove(&token);
        }
        for token in held {
            self.0.entry(token).or_insert(now);
        }
    }

    /// Corrects the hold times in answers.
    pub(crate) fn correct<'a>(
        &self,
        answers: &mut [Answer],
        settled: impl Iterator<Item = &'a mut Settled>,
        now: WallTime,
    ) {
        for answer in answers {
            match answer {
                Answer::Released(released) => self.correct_release(released, now),
                Answer::Refused(refusal) => self.correct_refusal(refusal, now),
                _ => {}
            }
        }
        for outcome in settled {
            if let Settled::Refused(refusal) = outcome {
                self.correct_refusal(refusal, now);
            }
        }
    }

    /// Corrects the hold times in a view.
    pub(crate) fn correct_view(&self, view: &mut LockView, now: WallTime) {
        view.holders.iter_mut().for_each(|shown| self.correct_holder(&mut shown.holder, now));
    }

    /// How long the oldest grant has been held.
    pub(crate) fn oldest_hold(&self, now: WallTime) -> Option<Duration> {
        self.0.values().map(|since| now.since(*since)).max()
    }

    fn correct_release(&self, released: &mut Released, now: WallTime) {
        let held_for = released.locks.first().and_then(|lock| self.held_for(lock.token, now));
        released.held_for = released.held_for.max(held_for.unwrap_or_default());
    }

    fn correct_refusal(&self, refusal: &mut Refusal, now: WallTime) {
        if let Refusal::Held(held) | Refusal::TimedOut(held) = refusal {
            held.holders.iter_mut().for_each(|holder| self.correct_holder(holder, now));
        }
    }

    fn correct_holder(&self, holder: &mut Holder, now: WallTime) {
        let held_for = self.held_for(holder.token, now).unwrap_or_default();
        holder.held_for = holder.held_for.max(held_for);
    }

    fn held_for(&self, token: Token, now: WallTime) -> Option<Duration> {
        self.0.get(&token).map(|since| now.since(*since))
    }
}
