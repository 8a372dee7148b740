//! The commands on sorted sets that the scripts of Symfony Lock use, in their forms only. A score is a deadline.

use super::Transaction;
use crate::error::Error;
use crate::keys::{Member, Value, checked};
use crate::reply::Reply;
use crate::request::{UpperCase, integer};

/// The holder, and the mark of an exclusive lock.
const MEMBERS_MAX: usize = 2;
/// Redis has floating-point scores, which are exact up to here.
const SCORE_MAX: u64 = 1 << 53;

impl Transaction {
    pub(super) fn execute_on_sorted_set(
        &mut self,
        command: &[u8],
        key: &[u8],
        rest: &[&[u8]],
    ) -> Result<Reply, Error> {
        let score_of = |member: &Member| Reply::text(member.score.to_string());
        match (UpperCase::of(command).bytes(), rest) {
            (b"ZSCORE", [name]) => Ok(self
                .members(key)?
                .iter()
                .find(|it| *it.name == **name)
                .map_or(Reply::Nil, score_of)),
            (b"ZCOUNT", [b"-inf", b"+inf"]) => Ok(Reply::count(self.members(key)?.len())),
            (b"ZREVRANGE", [b"0", b"0", option]) if option.eq_ignore_ascii_case(b"WITHSCORES") => {
                let last = self.members(key)?.pop();
                Ok(Reply::Array(
                    last.iter().flat_map(|it| [Reply::bytes(&it.name), score_of(it)]).collect(),
                ))
            }
            (b"ZADD", [number, name]) => {
                self.add_member(key, Member { score: score(number)?, name: checked(name)? })
            }
            (b"ZREM", [name]) => self.remove_members(key, |member| *member.name == **name),
            (b"ZREMRANGEBYSCORE", [b"-inf", number]) => {
                // Only its TTL ends a grant. Otherwise a node whose clock is ahead would admit a second holder.
                let (last, is_stored) = (score(number)?, self.read(key)?.stored.is_some());
                self.remove_members(key, |member| member.score <= last && !is_stored)
            }
            _ => Err(Error::unknown_command(command)),
        }
    }

    fn add_member(&mut self, key: &[u8], member: Member) -> Result<Reply, Error> {
        let mut members = self.members(key)?;
        let before = members.len();
        members.retain(|other| other.name != member.name);
        members.push(member);
        members.sort();
        if members.len() > MEMBERS_MAX {
            return Err(Error::shared_lock());
        }
        let added = Reply::count(members.len() - before);
        self.replace(key, Value::SortedSet(members)).map(|()| added)
    }

    fn remove_members(
        &mut self,
        key: &[u8],
        is_removed: impl Fn(&Member) -> bool,
    ) -> Result<Reply, Error> {
        let (removed, kept): (Vec<_>, Vec<_>) =
            self.members(key)?.into_iter().partition(is_removed);
        if kept.is_empty() {
            self.delete(key)?;
        } else if !removed.is_empty() {
            self.replace(key, Value::SortedSet(kept))?;
        }
        Ok(Reply::count(removed.len()))
    }

    fn members(&mut self, key: &[u8]) -> Result<Vec<Member>, Error> {
        match self.value(key)? {
            None => Ok(Vec::new()),
            Some(Value::SortedSet(members)) => Ok(members.clone()),
            Some(_) => Err(Error::wrong_type()),
        }
    }
}

fn score(number: &[u8]) -> Result<i64, Error> {
    let score = integer(number).ok().filter(|score| score.unsigned_abs() <= SCORE_MAX);
    score.ok_or_else(|| {
        Error::unsupported("a score must be the lock's deadline, in whole milliseconds")
    })
}
