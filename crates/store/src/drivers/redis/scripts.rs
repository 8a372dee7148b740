//! The Lua scripts. Each runs atomically on the keys of one tag.
//!
//! The first two keys are always the tag's metadata (`meta`) and its counter (`rev`). The first two arguments are the run
//! id of the connected server, and the tag's floor as the client knows it. If the metadata has another run id, floor or
//! replication id, the server may have lost acknowledged writes: the script does nothing and returns `RUN`. Lua must never
//! convert large numbers to text, because that would lose digits.

use std::sync::LazyLock;

use ::redis::{Cmd, cmd};
use bytes::Bytes;

use super::hash_tags::HashTag;

/// The first line of scripts that may write when memory is full. Renewals, releases and deletions need hardly any
/// additional memory, and without them every holder would lose its lock.
const ALLOW_FULL: &str = "#!lua flags=allow-oom";
/// Reads the metadata, and the replication id. That also changes when a server becomes a master again without a restart.
/// A search with a pattern would take as long as `INFO` itself.
const READ_NOTES: &str = r"
local notes = redis.call('HMGET', KEYS[1], 'run', 'floor', 'replid', 'format', 'loss')
local replication = redis.call('INFO', 'replication')
local _, before = string.find(replication, 'master_replid:', 1, true)
local replid = before and string.sub(replication, before + 1, before + 40) or ''";

/// The version of the stored format. Data of other versions is not changed.
pub(super) const FORMAT: &str = "1";
/// Approximate number of changes kept for each tag. Older cursors need a resync.
const CHANGES_MAX: usize = 1_000;
/// Approximate number of changes kept for a tag with large values.
const LARGE_CHANGES_MAX: usize = 128;
/// The size from which a value counts as large.
const LARGE_BYTES: usize = 32 * 1024;

/// A script, and the hash by which a server knows it after loading.
pub(super) struct Script {
    text: String,
    hash: String,
}

impl Script {
    fn new(text: &str) -> Self {
        Script { hash: ::redis::Script::new(text).get_hash().into(), text: text.into() }
    }

    /// A script that returns `RUN` unless the client knows of the last loss.
    fn guarded(first_line: &str, text: &str) -> Self {
        let guard = "if notes[1] ~= ARGV[1] or notes[2] ~= ARGV[2] or notes[3] ~= replid then return {'RUN'} end";
        Script::new(&format!("{first_line}{READ_NOTES}\n{guard}{text}"))
    }

    /// The command that loads the script.
    pub(super) fn load(&self) -> Cmd {
        let mut command = cmd("SCRIPT");
        command.arg("LOAD").arg(&self.text);
        command
    }
}

/// ADOPT (keys: meta, rev; arguments: run, floor, format, whether a new tag counts as a loss) returns the tag's floor and its loss
/// mark, which is 0 if there was no loss. A master also gets a new replication id with its first replica, but then has no former id.
///
/// After a possible loss, it first raises the counter above every revision that may have been lost, and stores that as the floor and
/// the mark. The new value is derived from the clock, 64 s ahead, and grows faster than the number of writes, so it is also correct if
/// the counter itself was lost. If the clock was set back, the counter is raised by the same distance from its current value.
pub(super) static ADOPT: LazyLock<Script> = LazyLock::new(|| {
    let text = r"
if notes[4] and notes[4] ~= ARGV[3] then return {'FORMAT', notes[4]} end
local known = tonumber(ARGV[2])
local stored = tonumber(notes[2] or -1)
local is_marked = stored == known or (stored > known and (known == 0 or notes[5] == notes[2]))
local was_promoted = (notes[3] or replid) ~= replid and not string.find(replication, 'master_replid2:0+%s')
if notes[1] == ARGV[1] and is_marked and not was_promoted then
  if notes[3] ~= replid then redis.call('HSET', KEYS[1], 'replid', replid) end
  return {'OK', notes[2], notes[5] or '0'}
end
local n = math.max(tonumber(redis.call('GET', KEYS[2]) or 0), known)
local time = redis.call('TIME')
local ahead = (time[1] - 1700000000 + 64) * 262144 + math.floor(time[2] * 0.262144)
if n >= ahead then ahead = n + 16777216 end
local floor = string.format('%d', ahead)
local loss = (notes[1] or known > 0 or ARGV[4] == 'true') and floor or '0'
redis.call('SET', KEYS[2], floor)
redis.call('HSET', KEYS[1], 'format', ARGV[3], 'run', ARGV[1], 'replid', replid, 'floor', floor, 'loss', loss)
return {'OK', floor, loss}";
    Script::new(&format!("{ALLOW_FULL}{READ_NOTES}{text}"))
});

/// GET (keys: meta, rev, row; arguments: run, floor)
pub(super) static GET: LazyLock<Script> = LazyLock::new(|| {
    Script::guarded(
        "",
        r"
local row = redis.call('HMGET', KEYS[3], 'r', 'v')
if row[1] then return {'ROW', row[1], row[2]} end
return {'ABSENT', redis.call('GET', KEYS[2])}",
    )
});

/// WRITE (keys: meta, rev, row, changes, index; arguments: run, floor, key, expected revision or empty, notification
/// channel, tag, the floor of the value, and the value unless this is a deletion). The change is added first: if the stream is
/// inconsistent, the script fails before it writes anything. This variant creates rows and is refused when memory is full.
pub(super) static CREATE: LazyLock<Script> = LazyLock::new(|| Script::guarded("", &write()));

/// Like `CREATE`, for existing rows.
pub(super) static WRITE: LazyLock<Script> = LazyLock::new(|| Script::guarded(ALLOW_FULL, &write()));

fn write() -> String {
    r"
local found = redis.call('HGET', KEYS[3], 'r')
if (found or '') ~= ARGV[4] or tonumber(ARGV[7]) < tonumber(notes[2]) then return {'CONFLICT'} end
local n = string.format('%d', redis.call('INCR', KEYS[2]))
local value = ARGV[8]
local keep = (value and #value > LARGE_BYTES) and LARGE_CHANGES_MAX or CHANGES_MAX
local change = {'k', ARGV[3], 'p', found or ''}
if value then change[5] = 'v' change[6] = value end
redis.call('XADD', KEYS[4], 'MAXLEN', '~', keep, n .. '-0', unpack(change))
if value then
  redis.call('HSET', KEYS[3], 'r', n, 'v', value)
  if not found then redis.call('ZADD', KEYS[5], 0, ARGV[3]) end
else
  redis.call('DEL', KEYS[3])
  redis.call('ZREM', KEYS[5], ARGV[3])
end
redis.call('PUBLISH', ARGV[5], ARGV[6] .. ' ' .. n)
return {'AT', n}"
        .replace("LARGE_CHANGES_MAX", &LARGE_CHANGES_MAX.to_string())
        .replace("CHANGES_MAX", &CHANGES_MAX.to_string())
        .replace("LARGE_BYTES", &LARGE_BYTES.to_string())
}

/// NAMES (keys: meta, rev, index; arguments: run, floor, lowest, highest, limit) returns the counter and the names of rows
/// in order.
pub(super) static NAMES: LazyLock<Script> = LazyLock::new(|| {
    Script::guarded(
        "",
        r"
local names = redis.call('ZRANGEBYLEX', KEYS[3], ARGV[3], ARGV[4], 'LIMIT', 0, ARGV[5])
return {'OK', redis.call('GET', KEYS[2]), names}",
    )
});

/// CHANGES (keys: meta, rev, changes; arguments: run, floor, position, limit) returns the counter and the changes after the
/// position. Their numbers have no gaps; a gap means that changes were trimmed or lost.
pub(super) static CHANGES: LazyLock<Script> = LazyLock::new(|| {
    Script::guarded(
        "",
        r"
local last = redis.call('GET', KEYS[2])
if last == ARGV[3] then return {'OK', last, {}} end
local found = redis.call('XRANGE', KEYS[3], '(' .. ARGV[3] .. '-0', '+', 'COUNT', ARGV[4])
local n = tonumber(ARGV[3])
if tonumber(last) < n or #found == 0 then return {'GAP'} end
for _, change in ipairs(found) do
  n = n + 1
  if change[1] ~= string.format('%d-0', n) then return {'GAP'} end
end
return {'OK', last, found}",
    )
});

/// MAY (keys: meta, rev, row, changes, index; arguments: run, floor, notification channel) returns the commands of the other
/// scripts that the user may not run. Redis checks permissions command by command, so a script without them would
/// stop halfway.
pub(super) static CHECK_PERMISSIONS: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        r"
local missing = {}
local function need(...)
  if not redis.acl_check_cmd(...) then missing[#missing + 1] = (...) end
end
-- Servers that speak the protocol and are not Redis may lack the question.
if not redis.acl_check_cmd then return {'OK', missing} end
need('TIME')
need('INFO', 'replication')
need('HMGET', KEYS[1], 'format', 'run')
need('HGET', KEYS[1], 'run')
need('HSET', KEYS[1], 'run', '')
need('GET', KEYS[2])
need('SET', KEYS[2], '0')
need('INCR', KEYS[2])
need('DEL', KEYS[3])
need('XADD', KEYS[4], 'MAXLEN', '~', '1', '1-0', 'k', '')
need('XRANGE', KEYS[4], '-', '+', 'COUNT', '1')
need('ZADD', KEYS[5], '0', '')
need('ZREM', KEYS[5], '')
need('ZRANGEBYLEX', KEYS[5], '-', '+', 'LIMIT', '0', '1')
need('PUBLISH', ARGV[3], '')
return {'OK', missing}",
    )
});

/// All scripts, to load them on a new connection.
pub(super) fn all() -> [&'static Script; 7] {
    [&ADOPT, &GET, &CREATE, &WRITE, &NAMES, &CHANGES, &CHECK_PERMISSIONS]
}

/// A script with its keys and arguments.
pub(super) struct ScriptCall {
    pub(super) script: &'static Script,
    pub(super) tag: HashTag,
    /// The keys after `meta` and `rev`.
    pub(super) keys: Vec<String>,
    /// The arguments after the run id and the floor.
    pub(super) arguments: Vec<Bytes>,
}

impl ScriptCall {
    pub(super) fn command(&self, run: &str, floor: u64) -> Cmd {
        let mut command = cmd("EVALSHA");
        command.arg(&self.script.hash).arg(2 + self.keys.len());
        command.arg(self.tag.key("meta")).arg(self.tag.key("rev")).arg(&self.keys);
        command.arg(run).arg(floor);
        for argument in &self.arguments {
            command.arg(&argument[..]);
        }
        command
    }
}

/// A string as an argument.
pub(super) fn text(text: impl AsRef<str>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref().as_bytes())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_permission_check_covers_every_command_of_the_scripts() {
        let commands = |text: &str, call: &str| -> BTreeSet<String> {
            let calls = text.split(call).skip(1);
            calls.filter_map(|rest| Some(rest.split_once('\'')?.0.to_owned())).collect()
        };
        let used = all().iter().flat_map(|script| commands(&script.text, "redis.call('")).collect();
        assert_eq!(commands(&CHECK_PERMISSIONS.text, "need('"), used);
    }
}
