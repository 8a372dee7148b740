//! Commands on the keys that libraries use besides their locks. None of these keys is a lock.

use super::{Transaction, Write};
use crate::error::Error;
use crate::keys::{Auxiliary, Latch, Value};
use crate::reply::Reply;
use crate::verb::Verb;

impl Transaction {
    pub(super) fn execute_on_auxiliary(
        &mut self,
        auxiliary: Auxiliary,
        verb: Verb,
        key: &[u8],
        rest: &[&[u8]],
    ) -> Result<Reply, Error> {
        let is_px = |option: &[u8]| option.eq_ignore_ascii_case(b"PX");
        let reply = match (auxiliary, verb, rest) {
            (Auxiliary::TimeProbe, Verb::Set, [_, option, b"1"]) if is_px(option) => {
                Some(Reply::OK)
            }
            (Auxiliary::Latch, Verb::Set, [value, option, _]) if is_px(option) => {
                self.set_latch(Latch::new(key, value)?)
            }
            (Auxiliary::Latch, Verb::Get, []) => Some(self.latch(key)),
            // Each unlock has a key of its own, so an old latch does no harm.
            (Auxiliary::Latch, Verb::Del, []) => Some(Reply::Integer(0)),
            _ => None,
        };
        reply.ok_or_else(|| Error::reserved_key(key))
    }

    fn latch(&self, key: &[u8]) -> Reply {
        let found = self.keys.iter().find_map(|lock| match lock.value()? {
            Value::Hash(field) => field.latch.as_ref().filter(|latch| latch.has_key(key)),
            _ => None,
        });
        found.map_or(Reply::Nil, |latch| Reply::bytes(&latch.value))
    }

    /// Stores it in the lock that the script has written; `None` if there is none.
    fn set_latch(&mut self, latch: Latch) -> Option<Reply> {
        match self.keys.iter_mut().find_map(|lock| lock.write.as_mut())? {
            Write::Set { value: Value::Hash(field), .. } => field.latch = Some(latch),
            Write::Set { .. } => return None,
            // A repetition finds no field, and changes nothing.
            Write::Deleted => {}
        }
        Some(Reply::OK)
    }
}
