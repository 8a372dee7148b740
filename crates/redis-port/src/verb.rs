//! The commands on keys: their names, their arguments, and the role that they need.

use tenure_core::Role;

use crate::error::Error;
use crate::request::UpperCase;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Set,
    SetNx,
    SetEx(Scale),
    GetSet,
    MSet,
    MSetNx,
    Expire(Scale),
    Persist,
    /// Also `UNLINK`.
    Del,
    DelEx,
    DelIfEq,
    Get,
    GetDel,
    GetEx,
    MGet,
    GetRange,
    Exists,
    StrLen,
    Type,
    Ttl(Scale),
    Token,
    ReadHash(HashRead),
    WriteHash(HashWrite),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashRead {
    Get,
    MGet,
    Exists,
    Len,
    Keys,
    Vals,
    GetAll,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashWrite {
    Set,
    MSet,
    SetNx,
    IncrBy,
    Del,
}

/// How a command counts time: from now, or from 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl Scale {
    pub(crate) fn unit_millis(self) -> i64 {
        match self {
            Scale::Seconds | Scale::UnixSeconds => 1_000,
            Scale::Millis | Scale::UnixMillis => 1,
        }
    }
}

impl Verb {
    /// The verb of a command, if it has a valid number of arguments.
    pub(crate) fn parse(name: &[u8], arguments: usize) -> Result<Self, Error> {
        let (verb, is_valid) = match UpperCase::of(name).bytes() {
            b"SET" => (Verb::Set, arguments >= 2),
            b"SETNX" => (Verb::SetNx, arguments == 2),
            b"SETEX" => (Verb::SetEx(Scale::Seconds), arguments == 3),
            b"PSETEX" => (Verb::SetEx(Scale::Millis), arguments == 3),
            b"MSET" => (Verb::MSet, arguments >= 2 && arguments.is_multiple_of(2)),
            b"MSETNX" => (Verb::MSetNx, arguments >= 2 && arguments.is_multiple_of(2)),
            b"EXPIRE" => (Verb::Expire(Scale::Seconds), arguments >= 2),
            b"PEXPIRE" => (Verb::Expire(Scale::Millis), arguments >= 2),
            b"EXPIREAT" => (Verb::Expire(Scale::UnixSeconds), arguments >= 2),
            b"PEXPIREAT" => (Verb::Expire(Scale::UnixMillis), arguments >= 2),
            b"PERSIST" => (Verb::Persist, arguments == 1),
            b"DEL" | b"UNLINK" => (Verb::Del, arguments >= 1),
            b"DELEX" => (Verb::DelEx, arguments >= 1),
            b"DELIFEQ" => (Verb::DelIfEq, arguments == 2),
            b"GET" => (Verb::Get, arguments == 1),
            b"GETSET" => (Verb::GetSet, arguments == 2),
            b"GETDEL" => (Verb::GetDel, arguments == 1),
            b"GETEX" => (Verb::GetEx, arguments >= 1),
            b"STRLEN" => (Verb::StrLen, arguments == 1),
            b"TYPE" => (Verb::Type, arguments == 1),
            b"MGET" => (Verb::MGet, arguments >= 1),
            b"GETRANGE" => (Verb::GetRange, arguments == 3),
            b"EXISTS" => (Verb::Exists, arguments >= 1),
            b"TTL" => (Verb::Ttl(Scale::Seconds), arguments == 1),
            b"PTTL" => (Verb::Ttl(Scale::Millis), arguments == 1),
            b"EXPIRETIME" => (Verb::Ttl(Scale::UnixSeconds), arguments == 1),
            b"PEXPIRETIME" => (Verb::Ttl(Scale::UnixMillis), arguments == 1),
            b"HGET" => (Verb::ReadHash(HashRead::Get), arguments == 2),
            b"HMGET" => (Verb::ReadHash(HashRead::MGet), arguments >= 2),
            b"HEXISTS" => (Verb::ReadHash(HashRead::Exists), arguments == 2),
            b"HLEN" => (Verb::ReadHash(HashRead::Len), arguments == 1),
            b"HKEYS" => (Verb::ReadHash(HashRead::Keys), arguments == 1),
            b"HVALS" => (Verb::ReadHash(HashRead::Vals), arguments == 1),
            b"HGETALL" => (Verb::ReadHash(HashRead::GetAll), arguments == 1),
            b"HSET" => (Verb::WriteHash(HashWrite::Set), arguments >= 3 && arguments % 2 == 1),
            b"HMSET" => (Verb::WriteHash(HashWrite::MSet), arguments >= 3 && arguments % 2 == 1),
            b"HSETNX" => (Verb::WriteHash(HashWrite::SetNx), arguments == 3),
            b"HINCRBY" => (Verb::WriteHash(HashWrite::IncrBy), arguments == 3),
            b"HDEL" => (Verb::WriteHash(HashWrite::Del), arguments >= 2),
            b"TENURE.TOKEN" => (Verb::Token, arguments == 2),
            _ => return Err(Error::unknown_command(name)),
        };
        if is_valid { Ok(verb) } else { Err(Error::arity(name)) }
    }

    /// The distance between the arguments that are keys; `None`: only the first one is.
    pub(crate) fn key_step(self) -> Option<usize> {
        match self {
            Verb::Del | Verb::MGet | Verb::Exists => Some(1),
            Verb::MSet | Verb::MSetNx => Some(2),
            _ => None,
        }
    }

    pub(crate) fn role(self) -> Role {
        use Verb::{Exists, Get, GetRange, MGet, ReadHash, StrLen, Token, Ttl, Type};
        match self {
            Get | MGet | GetRange | Exists | StrLen | Type | Ttl(_) | Token | ReadHash(_) => {
                Role::Read
            }
            _ => Role::Lock,
        }
    }
}
