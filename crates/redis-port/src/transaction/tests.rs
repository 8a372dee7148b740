use tenure_core::Token;

use super::*;
use crate::error::Reason;
use crate::reply::Reply;
use crate::verb::Verb;

const LEFT: Duration = Duration::from_secs(10);
const DEADLINE: Time = Time::from_micros(7);

/// `free` and `spare` are missing. `mine` and `mine2` are one grant of the caller, `other` is a second one, and `theirs`
/// has another API key. All have the value `v`.
pub(crate) fn transaction() -> Transaction {
    let entry = |lease: Option<u8>| Entry {
        value: Value::new(b"v").unwrap(),
        expires_in: Some(LEFT),
        token: Some(Token::new(5)),
        own: lease.map(|it| OwnGrant { lease: [it; 32], expires_at: DEADLINE, expires_in: LEFT }),
    };
    let held = [Some(1), Some(1), Some(2), None].map(|lease| Some(entry(lease)));
    let names = names(&["free", "spare", "mine", "mine2", "other", "theirs"]);
    Transaction::new(Database::default(), &names, [None, None].into_iter().chain(held).collect())
}

fn names(keys: &[&str]) -> Vec<LockName> {
    keys.iter().map(|key| LockName::new(key).unwrap()).collect()
}

fn grant(keys: &[&str]) -> NamedGrant {
    NamedGrant { names: names(keys), lease: [1; 32] }
}

/// The last reply to commands that `;` separates, and their change.
fn run(commands: &str) -> Result<(Reply, Option<Change>), Error> {
    let (mut transaction, mut reply) = (transaction(), Reply::Nil);
    for command in commands.split(';') {
        let words: Vec<&[u8]> = command.split_whitespace().map(str::as_bytes).collect();
        reply = transaction.execute(Verb::parse(words[0], words.len() - 1)?, &words[1..])?;
    }
    Ok((reply, transaction.into_change()?))
}

fn change(commands: &str) -> Option<Change> {
    run(commands).unwrap().1
}

#[test]
fn writes_become_one_change() {
    let (value, ttl) = (Value::new(b"x").unwrap(), Duration::from_secs(3));
    assert_eq!(
        change("MSETNX free x spare x; PEXPIRE free 3000; EXPIRE spare 3"),
        Some(Change::Acquire { names: names(&["free", "spare"]), value, ttl })
    );
    assert_eq!(
        change("SET mine v XX EX 10"),
        Some(Change::Renew { grant: grant(&["mine"]), ttl: LEFT })
    );
    assert_eq!(
        change("GET mine; DEL mine; SETEX mine 3 v"),
        Some(Change::Shorten { grant: grant(&["mine"]), ttl, if_expires_at: DEADLINE })
    );
    assert_eq!(
        change("DEL mine; PEXPIRE mine2 0"),
        Some(Change::Release(grant(&["mine", "mine2"])))
    );
    assert_eq!(change("SETNX free x; DEL free"), None);
    assert_eq!(
        change("TTL mine; EXPIRE mine 10"),
        Some(Change::RenewIf { grant: grant(&["mine"]), ttl: LEFT, if_expires_at: DEADLINE })
    );
}

#[test]
fn condition_that_is_not_met_changes_nothing() {
    for command in ["SET mine v NX", "SET mine x XX", "SET free v XX", "SET theirs x IFEQ x"] {
        assert_eq!(run(command), Ok((Reply::Nil, None)), "{command}");
    }
    for command in
        ["MSETNX free x mine x", "DELIFEQ mine x", "DELEX theirs IFEQ x", "EXPIRE free 1"]
    {
        assert_eq!(run(command), Ok((Reply::Integer(0), None)), "{command}");
    }
}

#[test]
fn what_one_command_cannot_do_or_check_is_rejected() {
    let cases = [
        ("SET free x", Reason::Unsupported),
        ("GET mine; SET mine x", Reason::Unsupported),
        ("SET mine x IFEQ v", Reason::Unsupported),
        ("GET mine; SETNX free x", Reason::Unsupported),
        ("SETNX spare x; DEL spare; SETNX free x", Reason::Unsupported),
        ("MSETNX free x spare y", Reason::Unsupported),
        ("DEL mine other", Reason::Unsupported),
        ("DEL mine; SETNX free v", Reason::Unsupported),
        ("EXPIRE mine 20; EXPIRE mine2 30", Reason::Unsupported),
        ("PTTL mine; DEL mine", Reason::Unsupported),
        ("DEL theirs", Reason::Forbidden),
        ("SET theirs v XX", Reason::Forbidden),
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
    assert_eq!(Value::new(&bytes).unwrap().bytes(), bytes);
}
