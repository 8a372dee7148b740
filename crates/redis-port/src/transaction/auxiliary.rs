//! Commands on the keys that libraries use besides their locks.

use super::{Transaction, Write};
use crate::error::Error;
use crate::keys::{Auxiliary, Latch, LatchId, Value};
use crate::reply::Reply;
use crate::verb::Verb;

/// The value of the latch of an unlock that has released its lock.
const RELEASED: &[u8] = b"1";

impl Transaction {
    /// `None`: the command uses the key as a lock.
    pub(super) fn execute_on_auxiliary(
        &mut self,
        verb: Verb,
        key: &[u8],
        rest: &[&[u8]],
    ) -> Result<Option<Reply>, Error> {
        let Some(auxiliary) = Auxiliary::of(key) else { return Ok(None) };
        let is_px = |option: &[u8]| option.eq_ignore_ascii_case(b"PX");
        let reply = match (auxiliary, verb, rest) {
            (Auxiliary::TimeProbe, Verb::Set, [_, option, b"1"]) if is_px(option) => {
                Some(Reply::OK)
            }
            (Auxiliary::Latch, Verb::Set, [value, option, _]) if is_px(option) => {
                self.set_latch(Latch::new(key, value)?)
            }
            (Auxiliary::Latch, Verb::Get, []) => Some(self.latch(Latch::id_of(key))),
            // Each unlock has a key of its own, so an old latch does no harm.
            (Auxiliary::Latch, Verb::Del, []) => Some(Reply::Integer(0)),
            (Auxiliary::Latch, ..) => None,
            _ => return Ok(None),
        };
        reply.map(Some).ok_or_else(|| Error::reserved_key(key))
    }

    fn latch(&mut self, id: LatchId) -> Reply {
        if self.stored_latch == Some(id) {
            return Reply::bytes(RELEASED);
        }
        let found = self.keys.iter().find_map(|lock| match lock.value()? {
            Value::Hash(field) => field.latch.as_ref().filter(|latch| latch.id == id),
            _ => None,
        });
        self.absent_latch = found.is_none().then_some(id);
        found.map_or(Reply::Nil, |latch| Reply::bytes(&latch.value))
    }

    /// Stores it in the lock that the script has written, or with its release; `None` if there is none.
    fn set_latch(&mut self, latch: Latch) -> Option<Reply> {
        match self.keys.iter_mut().find_map(|lock| lock.write.as_mut())? {
            Write::Set { value: Value::Hash(field), .. } => field.latch = Some(latch),
            Write::Set { .. } => return None,
            Write::Deleted => self.new_latch = (*latch.value == *RELEASED).then_some(latch.id),
        }
        Some(Reply::OK)
    }
}
