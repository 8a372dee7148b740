//! Commands on hashes of one field, with which libraries make re-entrant locks.

use super::Transaction;
use crate::error::Error;
use crate::keys::{Field, Value, checked};
use crate::reply::Reply;
use crate::request::integer;
use crate::verb::{HashRead, HashWrite};

impl Transaction {
    pub(super) fn read_hash(
        &mut self,
        read: HashRead,
        key: &[u8],
        names: &[&[u8]],
    ) -> Result<Reply, Error> {
        let field = self.field(key)?;
        let find = |name: &[u8]| field.as_ref().filter(|field| *field.name == *name);
        let name_of = |field: &Field| Reply::bytes(&field.name);
        let content_of = |field: &Field| Reply::bytes(&field.content);
        let get = |name: &&[u8]| find(name).map_or(Reply::Nil, content_of);
        Ok(match read {
            HashRead::Get => get(&names[0]),
            HashRead::MGet => Reply::Array(names.iter().map(get).collect()),
            HashRead::Exists => Reply::flag(find(names[0]).is_some()),
            HashRead::Len => Reply::flag(field.is_some()),
            HashRead::Keys => Reply::Array(field.iter().map(name_of).collect()),
            HashRead::Vals => Reply::Array(field.iter().map(content_of).collect()),
            HashRead::GetAll => {
                Reply::Pairs(field.iter().map(|it| [name_of(it), content_of(it)]).collect())
            }
        })
    }

    pub(super) fn write_hash(
        &mut self,
        write: HashWrite,
        key: &[u8],
        rest: &[&[u8]],
    ) -> Result<Reply, Error> {
        match write {
            HashWrite::Set | HashWrite::MSet => {
                self.require_read(key)?;
                let is_new = self.field(key)?.is_none();
                rest.chunks(2).try_for_each(|pair| self.set_field(key, pair[0], pair[1]))?;
                Ok(if write == HashWrite::Set { Reply::flag(is_new) } else { Reply::OK })
            }
            HashWrite::SetNx => match self.field(key)? {
                Some(field) if *field.name == *rest[0] => Ok(Reply::flag(false)),
                _ => self.set_field(key, rest[0], rest[1]).map(|()| Reply::flag(true)),
            },
            HashWrite::IncrBy => {
                self.increment(key, rest[0], integer(rest[1])?).map(Reply::Integer)
            }
            HashWrite::Del => {
                let is_named = self.field(key)?.is_some_and(|field| rest.contains(&&*field.name));
                Ok(Reply::flag(is_named && self.delete(key)?))
            }
        }
    }

    fn increment(&mut self, key: &[u8], name: &[u8], step: i64) -> Result<i64, Error> {
        self.require_read(key)?;
        let field = self.field(key)?.filter(|field| *field.name == *name);
        let count = field.map_or(Ok(0), |field| integer(&field.content));
        let count =
            count.map_err(|_| Error::usual("hash value is not an integer"))?.checked_add(step);
        let count = count.ok_or_else(|| Error::usual("increment or decrement would overflow"))?;
        self.set_field(key, name, count.to_string().as_bytes()).map(|()| count)
    }

    fn set_field(&mut self, key: &[u8], name: &[u8], content: &[u8]) -> Result<(), Error> {
        let latch = match self.field(key)? {
            Some(field) if *field.name != *name => return Err(Error::shared_lock()),
            field => field.and_then(|field| field.latch),
        };
        let field = Field { name: checked(name)?, content: checked(content)?, latch };
        self.replace(key, Value::Hash(Box::new(field)))
    }

    fn field(&mut self, key: &[u8]) -> Result<Option<Field>, Error> {
        match self.value(key)? {
            None => Ok(None),
            Some(Value::Hash(field)) => Ok(Some(Field::clone(field))),
            Some(Value::Native(name)) => {
                Ok(Some(Field { name: name.clone(), content: b"1"[..].into(), latch: None }))
            }
            Some(_) => Err(Error::wrong_type()),
        }
    }
}
