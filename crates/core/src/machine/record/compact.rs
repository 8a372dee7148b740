//! The bytes of a [`RecordHead`]. All types are encoded by position.
//!
//! Its lists are stored by column, and rising numbers as differences. That makes the numbers short, and puts equal values side by
//! side for the compression of the record.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::RecordHead;
use crate::answer::{Ended, OperatorAction};
use crate::id::{LeaseKey, RequestKey, TicketId, Token};
use crate::machine::state::ended_leases::EndedLease;
use crate::machine::state::extensions::Extensions;
use crate::machine::state::lock::{Lock, PastGrant};
use crate::machine::state::requests::{EndedRequest, RequestRecord, RequestState};
use crate::machine::state::ticket::Upgrade;
use crate::text::{KeyName, LockName, Note, Owner, Reason};
use crate::time::{Time, WallTime};

#[derive(Serialize, Deserialize)]
struct CompactHead {
    grants: u64,
    revision: u64,
    tickets_made: u64,
    upgrades: BTreeMap<TicketId, Upgrade>,
    extensions: Extensions,
    locks: Vec<CompactLock>,
    ended_leases: LeaseColumns,
    ended_requests: RequestColumns,
}

impl Serialize for RecordHead {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let compact = CompactHead {
            grants: self.grants,
            revision: self.revision,
            tickets_made: self.tickets_made,
            upgrades: self.upgrades.clone(),
            extensions: self.extensions.clone(),
            locks: column(&self.locks, |(name, lock)| CompactLock::of(name, lock)),
            ended_leases: LeaseColumns::of(&self.ended_leases),
            ended_requests: RequestColumns::of(&self.ended_requests),
        };
        compact.serialize(to)
    }
}

impl<'de> Deserialize<'de> for RecordHead {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let head = CompactHead::deserialize(from)?.into_head();
        head.ok_or_else(|| D::Error::custom("a column is too short"))
    }
}

impl CompactHead {
    fn into_head(self) -> Option<RecordHead> {
        Some(RecordHead {
            grants: self.grants,
            revision: self.revision,
            tickets_made: self.tickets_made,
            upgrades: self.upgrades,
            extensions: self.extensions,
            locks: self.locks.into_iter().map(CompactLock::into_lock).collect::<Option<_>>()?,
            ended_leases: self.ended_leases.into_rows()?,
            ended_requests: self.ended_requests.into_rows()?,
        })
    }
}

/// A lock without its history, then the columns of that.
#[derive(Serialize, Deserialize)]
struct CompactLock {
    name: LockName,
    lock: Lock,
    holders: Vec<(Owner, Option<Note>, Option<KeyName>)>,
    ends: Vec<(Ended, Option<KeyName>, Option<Reason>)>,
    tokens: Differences,
    waited_micros: Vec<u64>,
    dates: Differences,
    held_micros: Vec<u64>,
    times: Differences,
}

impl CompactLock {
    fn of(name: &LockName, whole: &Lock) -> Self {
        let (lock, rows) = (whole.without_lists(), &Vec::from_iter(whole.history()));
        CompactLock {
            name: name.clone(),
            lock,
            holders: column(rows, |it| (it.owner.clone(), it.note.clone(), it.key.clone())),
            ends: column(rows, |it| (it.ended, it.by.clone(), it.reason.clone())),
            tokens: Differences(column(rows, |it| it.token.get())),
            waited_micros: column(rows, |it| micros(it.waited)),
            dates: Differences(column(rows, |it| it.wall.0)),
            held_micros: column(rows, |it| micros(it.held)),
            times: Differences(column(rows, |it| it.at.as_micros())),
        }
    }

    fn into_lock(mut self) -> Option<(LockName, Lock)> {
        for (row, (owner, note, key)) in self.holders.into_iter().enumerate() {
            let (ended, by, reason) = self.ends.get(row)?.clone();
            self.lock.remember(PastGrant {
                token: Token::new(*self.tokens.0.get(row)?),
                waited: Duration::from_micros(*self.waited_micros.get(row)?),
                held: Duration::from_micros(*self.held_micros.get(row)?),
                at: Time::from_micros(*self.times.0.get(row)?),
                wall: WallTime(*self.dates.0.get(row)?),
                owner,
                note,
                key,
                ended,
                by,
                reason,
            });
        }
        Some((self.name, self.lock))
    }
}

#[derive(Serialize, Deserialize)]
struct LeaseColumns {
    ends: Vec<(Ended, Option<Box<OperatorAction>>)>,
    tokens: Differences,
    held_micros: Vec<u64>,
    times: Differences,
    /// See [`short_lease_key`](crate::short_lease_key).
    keys: Vec<[u8; 8]>,
}

impl LeaseColumns {
    fn of(rows: &[(LeaseKey, EndedLease)]) -> Self {
        LeaseColumns {
            ends: column(rows, |(_, it)| (it.ended, it.operator.clone())),
            tokens: Differences(column(rows, |(_, it)| it.token.get())),
            held_micros: column(rows, |(_, it)| micros(it.held)),
            times: Differences(column(rows, |(_, it)| it.at.as_micros())),
            keys: column(rows, |(key, _)| std::array::from_fn(|index| key[index])),
        }
    }

    fn into_rows(self) -> Option<Vec<(LeaseKey, EndedLease)>> {
        let rows = self.ends.into_iter().enumerate().map(|(row, (ended, operator))| {
            let key = u128::from(u64::from_le_bytes(*self.keys.get(row)?)).to_le_bytes();
            let token = Token::new(*self.tokens.0.get(row)?);
            let held = Duration::from_micros(*self.held_micros.get(row)?);
            let at = Time::from_micros(*self.times.0.get(row)?);
            Some((key, EndedLease { ended, at, held, token, name: None, operator }))
        });
        rows.collect()
    }
}

#[derive(Serialize, Deserialize)]
struct RequestColumns {
    ends: Vec<(KeyName, RequestState)>,
    times: Differences,
    /// With the fingerprints.
    keys: Vec<(RequestKey, u64)>,
}

impl RequestColumns {
    fn of(rows: &[EndedRequest]) -> Self {
        RequestColumns {
            ends: column(rows, |it| (it.by.clone(), it.record.state)),
            times: Differences(column(rows, |it| it.at.as_micros())),
            keys: column(rows, |it| (it.key, it.record.fingerprint)),
        }
    }

    fn into_rows(self) -> Option<Vec<EndedRequest>> {
        let rows = self.ends.into_iter().enumerate().map(|(row, (by, state))| {
            let (key, fingerprint) = *self.keys.get(row)?;
            let record = RequestRecord { fingerprint, state, numbered: false };
            Some(EndedRequest { key, record, at: Time::from_micros(*self.times.0.get(row)?), by })
        });
        rows.collect()
    }
}

/// Numbers, each stored as its difference from the next one. The last comes first, so lists with the same end begin alike.
struct Differences(Vec<u64>);

impl Serialize for Differences {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut next = 0;
        to.collect_seq(
            self.0.iter().rev().map(|number| {
                number.wrapping_sub(std::mem::replace(&mut next, *number)).cast_signed()
            }),
        )
    }
}

impl<'de> Deserialize<'de> for Differences {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut number = 0_u64;
        let mut numbers = column(&Vec::<i64>::deserialize(from)?, |difference| {
            number = number.wrapping_add_signed(*difference);
            number
        });
        numbers.reverse();
        Ok(Differences(numbers))
    }
}

fn column<R, T>(rows: &[R], field: impl FnMut(&R) -> T) -> Vec<T> {
    rows.iter().map(field).collect()
}

/// Exact, because these durations are differences of [`Time`]s.
fn micros(span: Duration) -> u64 {
    (Time::ZERO + span).as_micros()
}
