//! Finds what a command does to the copy.

use bytes::Bytes;
use tenure_core::limits;

use super::Transaction;
use crate::error::Error;
use crate::keys::{Database, Value};
use crate::reply::Reply;
use crate::request::{UpperCase, integer};
use crate::verb::Verb;

const MESSAGES_MAX: usize = limits::LOCKS_IN_REQUEST_MAX;
/// With its channel. It bounds the memory of a run; publishing has its own limits.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

impl Transaction {
    /// Executes a command of a script or of `MULTI`.
    pub(crate) fn call(&mut self, name: &[u8], arguments: &[&[u8]]) -> Result<Reply, Error> {
        let error = match Verb::parse(name, arguments.len()) {
            Ok(verb) => return self.execute(verb, arguments),
            Err(error) => error,
        };
        match (UpperCase::of(name).bytes(), arguments) {
            (b"SELECT", [number]) => {
                self.database = Database::new(integer(number)?)?;
                Ok(Reply::OK)
            }
            (b"TIME", []) => {
                let parts = [self.now.as_secs(), self.now.subsec_micros().into()];
                Ok(Reply::Array(parts.map(|part| Reply::text(part.to_string())).into()))
            }
            (b"PING", []) => Ok(Reply::Status("PONG".into())),
            (b"PING" | b"ECHO", [text]) => Ok(Reply::bytes(text)),
            (b"PUBLISH", [channel, message]) => self.publish(channel, message),
            (b"SELECT" | b"TIME" | b"PING" | b"ECHO" | b"PUBLISH", _) => Err(Error::arity(name)),
            ([b'Z', ..], [key, rest @ ..]) => self.execute_on_sorted_set(name, key, rest),
            _ => Err(error),
        }
    }

    /// Executes a command. [`Verb::parse`] has checked the number of its arguments.
    pub(crate) fn execute(&mut self, verb: Verb, arguments: &[&[u8]]) -> Result<Reply, Error> {
        let (key, rest) = (arguments[0], &arguments[1..]);
        if let Some(reply) = self.execute_on_auxiliary(verb, key, rest)? {
            return Ok(reply);
        }
        match verb {
            Verb::Set => self.set_with_options(key, rest[0], &rest[1..]),
            Verb::GetSet => self.set_with_options(key, rest[0], &[b"GET"]),
            Verb::SetEx(scale) => self.set_with_ttl(key, rest[1], rest[0], scale),
            Verb::SetNx | Verb::MSetNx => self.set_all_if_missing(arguments).map(Reply::flag),
            Verb::MSet => self.set_all(arguments).map(|()| Reply::OK),
            Verb::Expire(scale) => self.expire(key, rest[0], scale, &rest[1..]).map(Reply::flag),
            Verb::Persist => self.persist(key).map(Reply::flag),
            Verb::Del => count(arguments, |key| self.delete(key)),
            Verb::DelEx => self.delete_with_options(key, rest).map(Reply::flag),
            Verb::DelIfEq => Ok(Reply::flag(self.text(key)? == Some(rest[0]) && self.delete(key)?)),
            Verb::Get => self.get(key),
            Verb::GetDel => self.get(key).and_then(|reply| self.delete(key).map(|_| reply)),
            Verb::GetEx => self.get_and_expire(key, rest),
            Verb::MGet => self.get_all(arguments),
            Verb::GetRange => self.get_range(key, integer(rest[0])?, integer(rest[1])?),
            Verb::StrLen => Ok(Reply::count(self.text(key)?.unwrap_or_default().len())),
            Verb::Exists => count(arguments, |key| self.exists(key)),
            Verb::Type => {
                Ok(Reply::Status(self.value(key)?.map_or("none", Value::type_name).into()))
            }
            Verb::Ttl(scale) => self.remaining(key, scale).map(Reply::Integer),
            Verb::Token => self.token(key, rest[0]),
            Verb::ReadHash(read) => self.read_hash(read, key, rest),
            Verb::WriteHash(write) => self.write_hash(write, key, rest),
        }
    }

    /// The message is sent after the commit, so its receivers are not known.
    fn publish(&mut self, channel: &[u8], message: &[u8]) -> Result<Reply, Error> {
        if self.messages.len() == MESSAGES_MAX || channel.len() + message.len() > MESSAGE_BYTES_MAX
        {
            return Err(Error::limit(format_args!(
                "it must not publish more than {MESSAGES_MAX} messages, or one of more \
                 than {MESSAGE_BYTES_MAX} bytes"
            )));
        }
        self.effects += 1;
        self.messages.push((Bytes::copy_from_slice(channel), Bytes::copy_from_slice(message)));
        Ok(Reply::Integer(0))
    }

    fn token(&mut self, key: &[u8], holder: &[u8]) -> Result<Reply, Error> {
        let key = self.read(key)?;
        key.was_value_read = true;
        let is_holder = |value: &Value| value.encode().is_ok_and(|it| *it.value == *holder);
        if !key.value().is_some_and(is_holder) {
            return Ok(Reply::Nil);
        }
        let Some(stored) = key.stored.as_ref().filter(|it| is_holder(&it.value)) else {
            return Err(Error::script(
                "the lock that it acquires has no token yet; send TENURE.TOKEN after the \
                 script",
            ));
        };
        Ok(match stored.value {
            Value::Native(_) => Reply::Nil,
            _ => Reply::Integer(stored.token.get().cast_signed()),
        })
    }
}

/// For how many keys `test` is true.
fn count(
    keys: &[&[u8]],
    mut test: impl FnMut(&[u8]) -> Result<bool, Error>,
) -> Result<Reply, Error> {
    keys.iter().map(|key| test(key).map(i64::from)).sum::<Result<_, _>>().map(Reply::Integer)
}
