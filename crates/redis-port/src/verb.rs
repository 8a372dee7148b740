//! The commands on keys: their names, their arguments, and the role that they need.

use tenure_core::Role;

use crate::error::Error;
use crate::request::UpperCase;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Set,
    SetNx,
    SetEx,
    PSetEx,
    MSet,
    MSetNx,
    Expire,
    PExpire,
    /// Also `UNLINK`.
    Del,
    DelEx,
    DelIfEq,
    Get,
    MGet,
    GetRange,
    Exists,
    Ttl,
    PTtl,
    Token,
}

impl Verb {
    /// The verb of a command, if it has a valid number of arguments.
    pub(crate) fn parse(name: &[u8], arguments: usize) -> Result<Self, Error> {
        let (verb, is_valid) = match UpperCase::of(name).bytes() {
            b"SET" => (Verb::Set, arguments >= 2),
            b"SETNX" => (Verb::SetNx, arguments == 2),
            b"SETEX" => (Verb::SetEx, arguments == 3),
            b"PSETEX" => (Verb::PSetEx, arguments == 3),
            b"MSET" => (Verb::MSet, arguments >= 2 && arguments.is_multiple_of(2)),
            b"MSETNX" => (Verb::MSetNx, arguments >= 2 && arguments.is_multiple_of(2)),
            b"EXPIRE" => (Verb::Expire, arguments >= 2),
            b"PEXPIRE" => (Verb::PExpire, arguments >= 2),
            b"DEL" | b"UNLINK" => (Verb::Del, arguments >= 1),
            b"DELEX" => (Verb::DelEx, arguments >= 1),
            b"DELIFEQ" => (Verb::DelIfEq, arguments == 2),
            b"GET" => (Verb::Get, arguments == 1),
            b"MGET" => (Verb::MGet, arguments >= 1),
            b"GETRANGE" => (Verb::GetRange, arguments == 3),
            b"EXISTS" => (Verb::Exists, arguments >= 1),
            b"TTL" => (Verb::Ttl, arguments == 1),
            b"PTTL" => (Verb::PTtl, arguments == 1),
            b"TENURE.TOKEN" => (Verb::Token, arguments == 2),
            _ => return Err(Error::unknown_command(name)),
        };
        if is_valid { Ok(verb) } else { Err(Error::arity(name)) }
    }

    /// The arguments that are keys.
    pub(crate) fn keys<W>(self, arguments: &[W]) -> impl Iterator<Item = &W> {
        let step = match self {
            Verb::Del | Verb::MGet | Verb::Exists => 1,
            Verb::MSet | Verb::MSetNx => 2,
            _ => arguments.len(),
        };
        arguments.iter().step_by(step)
    }

    pub(crate) fn role(self) -> Role {
        use Verb::{Exists, Get, GetRange, MGet, PTtl, Token, Ttl};
        match self {
            Get | MGet | GetRange | Exists | Ttl | PTtl | Token => Role::Read,
            _ => Role::Lock,
        }
    }
}
