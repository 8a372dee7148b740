use tenure_core::{Time, Token};
use tenure_service::{NamedValue, NewTtl};

use super::*;
use crate::keys::{Grant, checked};

const LEFT: Duration = Duration::from_secs(10);
const DEADLINE: Time = Time::from_micros(7);

/// `free` and `spare` are missing. `mine` and `mine2` are one grant of the caller, `other` is a second one, and `theirs`
/// has another API key. All have the value `v`.
pub(crate) fn transaction() -> Transaction {
    let entry = |lease: Option<u8>| Entry {
        value: Value::Text(checked(b"v").unwrap()),
        expires_in: Some(LEFT),
        token: Token::new(5),
        is_own: lease.is_some(),
        grant: lease.map(|it| Grant { lease: [it; 32], expires_at: DEADLINE, expires_in: LEFT }),
    };
    let [mine, mine2, other, theirs] = [Some(1), Some(1), Some(2), None].map(|it| Some(entry(it)));
    let names = names(&["free", "mine", "mine2", "other", "spare", "theirs"]);
    let stored = [None, mine, mine2, other, None, theirs];
    Transaction::new(Database::default(), Duration::from_secs(1_000), &names, stored)
}

fn names(keys: &[&str]) -> Vec<LockName> {
    keys.iter().map(|key| LockName::new(key).unwrap()).collect()
}

/// The last reply to commands that `;` separates, and their changes.
fn run(commands: &str) -> Result<(Reply, Vec<Change>), Error> {
    let (mut transaction, mut reply) = (transaction(), Reply::Nil);
    for command in commands.split(';') {
        let words: Vec<&[u8]> = command.split_whitespace().map(str::as_bytes).collect();
        reply = transaction.call(words[0], &words[1..])?;
    }
    Ok((reply, transaction.changes()?))
}

#[test]
fn writes_become_one_change_for_each_grant() {
    let value = NamedValue { value: checked(b"x").unwrap(), details: None };
    let (ttl, if_expires_at) = (Duration::from_secs(3), DEADLINE);
    let amend = |ttl| Action::Amend { value: value.clone(), ttl };
    let change = |keys: &[&str], lease: Option<u8>, action| Change {
        names: names(keys),
        lease: lease.map(|it| [it; 32]),
        action,
    };
    let cases = [
        ("SET mine v EX 10", Action::Renew { ttl: LEFT }),
        ("SETEX mine 10 v", Action::Renew { ttl: LEFT }),
        ("SET mine v XX EX 10", Action::Renew { ttl: LEFT }),
        ("EXPIREAT mine 1010", Action::Renew { ttl: LEFT }),
        ("GET mine; DEL mine; SETEX mine 3 v", Action::Shorten { ttl, if_expires_at }),
        ("TTL mine; EXPIRE mine 10", Action::RenewIf { ttl: LEFT, if_expires_at }),
        ("SET mine x XX KEEPTTL", amend(NewTtl::Keep)),
        ("SET mine x XX EX 10", amend(NewTtl::AtLeast(LEFT))),
        ("SET mine x IFEQ v EX 3", amend(NewTtl::Exactly { ttl, if_expires_at })),
    ];
    for (commands, action) in cases {
        assert_eq!(run(commands).unwrap().1, [change(&["mine"], Some(1), action)], "{commands}");
    }
    assert_eq!(
        run("MSETNX free x spare x; PEXPIRE free 3000; EXPIRE spare 10").unwrap().1,
        [
            change(&["free"], None, Action::Acquire { value: value.clone(), ttl }),
            change(&["spare"], None, Action::Acquire { value, ttl: LEFT })
        ]
    );
    assert_eq!(
        run("DEL mine other; PEXPIRE mine2 0").unwrap().1,
        [
            change(&["mine", "mine2"], Some(1), Action::Release { latch: None }),
            change(&["other"], Some(2), Action::Release { latch: None })
        ]
    );
    assert_eq!(run("SETNX free x; DEL free").unwrap().1, []);
}

#[test]
fn condition_that_is_not_met_changes_nothing() {
    for command in ["SET mine v NX", "SET mine x IFNE v", "SET free v XX", "SET theirs x IFEQ x"] {
        assert_eq!(run(command), Ok((Reply::Nil, Vec::new())), "{command}");
    }
    for command in
        ["MSETNX free x mine x", "DELIFEQ mine x", "DELEX theirs IFEQ x", "EXPIRE free 1"]
    {
        assert_eq!(run(command), Ok((Reply::Integer(0), Vec::new())), "{command}");
    }
}

#[test]
fn what_one_command_cannot_do_or_check_is_rejected() {
    let cases = [
        ("SET free x", Reason::Unsupported),
        ("HINCRBY free f 1", Reason::Unsupported),
        ("HSETNX free f 1; HSET free g 1", Reason::Unsupported),
        ("ZADD free 1 reader; EXPIRE free 9", Reason::Unsupported),
        ("SETNX free x; PUBLISH channel x", Reason::Unsupported),
        ("SET redisson_unlock_latch:{a}:1 1 PX 9", Reason::Unsupported),
        ("SET mine x XX; SET mine2 x XX", Reason::Unsupported),
        ("EXPIRE mine 20; EXPIRE mine2 30", Reason::Unsupported),
        ("PTTL mine; DEL mine", Reason::Unsupported),
        ("DEL theirs", Reason::Forbidden),
        ("SET theirs v XX", Reason::Forbidden),
        ("SET mine x XX; TENURE.TOKEN mine x", Reason::Script),
        ("GET undeclared", Reason::Script),
        ("SETNX free x; TENURE.TOKEN free x", Reason::Script),
        ("SET free x NX EX 31536001", Reason::Limit),
    ];
    for (commands, expected) in cases {
        let Err(Error::Rejected(reason, text)) = run(commands) else { panic!("{commands}") };
        assert_eq!((reason, text.contains("Tenure")), (expected, true), "{commands}: {text}");
    }
}

#[test]
fn any_bytes_are_a_value() {
    let bytes: Vec<u8> = (0..=255).chain(*b"%41").collect();
    assert_eq!(*checked(&bytes).unwrap(), *bytes);
}
