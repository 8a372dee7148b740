use bytes::Bytes;

use super::*;
use crate::fuzz::Fuzzer;
use crate::reply::Reply;
use crate::transaction::tests::transaction;

const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

fn run(source: impl AsRef<[u8]>) -> Result<Reply, Error> {
    let script = Scripts::default().load(source.as_ref())?;
    let keys = ["mine", "free", "theirs"].map(Bytes::from);
    let mut transaction = transaction();
    let reply = script.run(&mut transaction, &keys, &[Bytes::from("v")])?;
    transaction.changes().map(|_| reply)
}

#[track_caller]
fn assert_fails(source: &str, expected: &str) {
    let error = run(source).expect_err(source);
    let text = error.text().unwrap();
    assert!(text.contains("Tenure") && text.contains(expected), "{source}: {text}");
    assert_eq!(run(RELEASE), Ok(Reply::Integer(1)), "after {source}");
}

#[test]
fn hash_is_that_of_redis() {
    assert_eq!(&hash_of(b"return 1"), b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
}

#[test]
fn values_convert_as_in_redis() {
    let items = [Reply::Integer(3), Reply::Integer(1), Reply::Nil, Reply::text("v"), Reply::OK];
    let source = "return {3.9, true, redis.call('get', KEYS[2]), ARGV[1], redis.call('set', KEYS[2], 1, 'px', 4000 / 2), nil, 7}";
    assert_eq!(run(source), Ok(Reply::Array(items.into())));
    assert_eq!(run("return redis.error_reply('MY error')"), Err(Error::Usual("MY error".into())));
}

#[test]
fn insert_appends_or_moves_items() {
    let items = [2, 1, 3].map(Reply::Integer);
    let source = "local t = {1} table.insert(t, 3) table.insert(t, 1, 2) return t";
    assert_eq!(run(source), Ok(Reply::Array(items.into())));
}

#[test]
fn pcall_catches_only_what_redis_rejects_too() {
    let caught = "return type(redis.pcall('get').err) .. type(redis.pcall('select', 16).err)";
    assert_eq!(run(caught), Ok(Reply::text("stringstring")));
    assert_fails("redis.pcall('lpush', KEYS[2], 1) return 1", "unknown command 'lpush'");
    assert_fails("redis.pcall('del', KEYS[3]) return 1", "NOPERM");
}

#[test]
fn unknown_command_in_a_script_is_not_reported_like_an_unknown_eval() {
    for command in ["incr", "zcard"] {
        let error = run(format!("redis.call('{command}', KEYS[2])")).unwrap_err();
        assert!(error.text().unwrap().starts_with("LIMIT the script calls"), "{error:?}");
    }
}

#[test]
fn command_of_a_script_has_the_size_limit_of_other_commands() {
    assert_fails("local s = ('x'):rep(1e5) redis.pcall('hmget', KEYS[2], s, s, s)", "256 KiB");
}

#[test]
fn run_leaves_nothing_to_the_next_one() {
    for source in
        ["x = 1", "redis.call = 1", "string.sub = 1", "table.insert(math, 1)", "tostring = 1"]
    {
        assert_fails(source, "cannot be set");
    }
    for name in ["load", "pcall", "setmetatable", "_G", "os", "rawset", "setfenv", "('').dump"] {
        assert_fails(&format!("return {name}"), "is not available");
    }
    assert_fails("\x1bLua", "syntax error");
}

#[test]
fn limits_end_a_script() {
    let large = "local s = 'x' for i = 1, 20 do s = s .. s end";
    assert_fails("while true do end", "100000 instructions");
    for call in
        ["table.insert({}, -2^31, 0)", "unpack({}, -2^31, 2^31 - 1)", "string.rep('', 2^31 - 1)"]
    {
        assert_fails(call, "an index or count is above");
    }
    assert_fails("string.find(string.rep('a', 200), string.rep('a*', 9) .. 'b')", "too complex");
    assert_fails("string.match(string.rep('a', 40), string.rep('a?', 40) .. 'b')", "too complex");
    assert_fails("local function f() table.sort({1, 2}, f) end f()", "stack overflow");
    assert_fails("local s = 'x' while true do s = s .. s end", "4 MiB");
    assert_fails(&format!("{large} local t = s .. 'x' while s <= t and s < t do end"), "100ms");
    assert_fails(&format!("{large} return s"), "too large");
    assert_fails("local t = {} t[1] = t return t", "nested too deeply");
    assert_fails(
        "local t = {} for i = 1, 3000 do t[i] = 'mget' end redis.call(unpack(t))",
        "too many",
    );
    assert_fails(
        &format!("return {}1{}", "(".repeat(4_000), ")".repeat(4_000)),
        "too many syntax levels",
    );
    assert_fails(&" ".repeat(SCRIPT_BYTES_MAX + 1), "16 KiB");
}

#[test]
fn command_with_many_arguments_fails_when_the_memory_is_full() {
    let source = "local s, kept, keys = 'x', {}, {} for i = 1, 14 do s = s .. s end
                  for i = 1, 2000 do keys[i] = KEYS[1] end
                  while true do kept[#kept + 1] = s .. #kept if #kept > 230 then redis.call('exists', unpack(keys)) end end";
    assert_fails(source, "it needs more than");
}

#[test]
fn fuzzed_script_does_not_affect_the_next_one() {
    let sources = [
        RELEASE,
        "for i, k in ipairs(KEYS) do if redis.call('exists', k) == 1 then return i end end",
        "local t = {} for i = 1, 30 do table.insert(t, KEYS[2]) end return {redis.pcall('mget', unpack(t))}",
        "redis.call('set', KEYS[2], ARGV[1] .. 1, 'nx', 'px', math.floor(tonumber('300'))) return redis.call('pttl', KEYS[2])",
        "local function f(s, n) return n > 0 and f(s .. s, n - 1) or redis.call('getrange', KEYS[1], -1, #s) end return f('a', 9)",
    ];
    for (mut fuzzer, _seed) in Fuzzer::all() {
        let source = fuzzer.pick(&sources);
        let _any_result = run(fuzzer.mutate(source.as_bytes()));
        assert_eq!(run(RELEASE), Ok(Reply::Integer(1)));
    }
}
