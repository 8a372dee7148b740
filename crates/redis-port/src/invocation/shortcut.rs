//! Decides the usual acquire and release without a copy of the keys and without the interpreter.
//!
//! It knows only their success. In each other case the program runs as any other does.

use std::time::Duration;

use bytes::Bytes;
use tenure_core::{LockName, limits};
use tenure_service::NamedValue;

use super::{Call, Program};
use crate::keys::{Entry, TTL_MAX, Value, checked};
use crate::reply::Reply;
use crate::request::{UpperCase, integer};
use crate::transaction::{Action, Change};
use crate::verb::Verb;

#[derive(Clone, Copy)]
pub(super) enum Shortcut<'a> {
    Acquire { value: &'a [u8], ttl: Duration },
    Release { value: &'a [u8] },
}

impl<'a> Shortcut<'a> {
    pub(super) fn of(program: &'a Program) -> Option<Self> {
        match program {
            Program::Single(Call::Command(Verb::Set, words)) => {
                let [_set, _key, value, options @ ..] = &words[..] else { return None };
                Some(Shortcut::Acquire { value, ttl: ttl_of_acquire(options)? })
            }
            Program::Single(Call::Script { script, keys: 1, words }) if script.is_release => {
                let [_eval, _script, _count, _key, value] = &words[..] else { return None };
                Some(Shortcut::Release { value })
            }
            _ => None,
        }
    }

    /// The reply and the change, if the command succeeds on this key.
    pub(super) fn decide(self, name: &LockName, stored: Option<Entry>) -> Option<(Reply, Change)> {
        match (self, stored) {
            (Shortcut::Acquire { value, ttl }, None) => {
                let value = NamedValue { value: checked(value).ok()?, details: None };
                let action = Action::Acquire { value, ttl };
                Some((Reply::OK, Change { names: vec![name.clone()], lease: None, action }))
            }
            (
                Shortcut::Release { value },
                Some(Entry { value: Value::Text(text), grant: Some(grant), is_own: true, .. }),
            ) if *text == *value => {
                Some((Reply::Integer(1), Change::release(name.clone(), grant.lease)))
            }
            _ => None,
        }
    }
}

/// The TTL, if the options of `SET` are `NX` and a TTL that needs no correction.
fn ttl_of_acquire(options: &[Bytes]) -> Option<Duration> {
    let (unit, number) = match options {
        [condition, unit, number] | [unit, number, condition]
            if condition.eq_ignore_ascii_case(b"NX") =>
        {
            (unit, number)
        }
        _ => return None,
    };
    let number = u64::try_from(integer(number).ok()?).ok()?;
    let ttl = match UpperCase::of(unit).bytes() {
        b"PX" => Duration::from_millis(number),
        b"EX" => Duration::from_secs(number),
        _ => return None,
    };
    (limits::TTL_MIN..=TTL_MAX).contains(&ttl).then_some(ttl)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Scripts;
    use crate::script::release::FORMS;
    use crate::transaction::tests::transaction;

    fn words(command: String) -> Vec<Bytes> {
        command.split(' ').map(|word| word.to_owned().into()).collect()
    }

    /// The number of keys on which the shortcut applies. It must decide as the program does.
    fn count_shortcuts(call: impl Fn(&LockName) -> Call) -> usize {
        let keys = transaction();
        let compared = keys.stored().filter_map(|(name, stored)| {
            let (program, mut copy) = (Program::Single(call(name)), transaction());
            let (reply, change) = Shortcut::of(&program)?.decide(name, stored.clone())?;
            assert_eq!(program.execute(&mut copy), Ok(reply));
            assert_eq!(copy.changes(), Ok(vec![change]));
            Some(())
        });
        compared.count()
    }

    #[test]
    fn acquire_is_decided_as_on_a_copy() {
        let count = |options| {
            count_shortcuts(|key| Call::Command(Verb::Set, words(format!("SET {key} v {options}"))))
        };
        assert_eq!(["NX PX 100", "px 5000 nx", "NX EX 31536000"].map(count), [2; 3]);
        let others =
            ["NX", "NX PX 99", "NX EX -1", "NX EX 31536001", "XX EX 5", "NX EXAT 5", "NX EX 5 GET"];
        assert_eq!(others.map(count), [0; 7]);
    }

    #[test]
    fn release_is_decided_as_by_the_interpreter() {
        for form in FORMS {
            let script = Scripts::default().load(form.as_bytes()).unwrap();
            let count = |value| {
                count_shortcuts(|key| Call::Script {
                    script: script.clone(),
                    keys: 1,
                    words: words(format!("EVAL script 1 {key} {value}")),
                })
            };
            assert_eq!(["v", "w"].map(count), [3, 0], "{form}");
        }
    }
}
