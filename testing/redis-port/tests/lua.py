"""Scripts of the kinds that lock libraries send. `ARGV[1]` is the value, and `ARGV[2]` the TTL in milliseconds."""

ACQUIRE = """
for _, key in ipairs(KEYS) do
  if redis.call('exists', key) == 1 then return 0 end
end
for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'px', ARGV[2]) end
return #KEYS
"""

ACQUIRE_OR_REENTER = """
local holder = redis.call('get', KEYS[1])
if holder and holder ~= ARGV[1] then return 0 end
redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2])
return 1
"""

EXTEND = """
for _, holder in ipairs(redis.call('mget', unpack(KEYS))) do
  if holder ~= ARGV[1] then return 0 end
end
for _, key in ipairs(KEYS) do redis.call('pexpire', key, ARGV[2]) end
return #KEYS
"""

RELEASE = """
for _, key in ipairs(KEYS) do
  if redis.call('get', key) ~= ARGV[1] then return 0 end
end
return redis.call('del', unpack(KEYS))
"""

RELEASE_REMAINING = """
local released = 0
for _, key in ipairs(KEYS) do
  released = released + (redis.call('get', key) == ARGV[1] and redis.pcall('del', key) or 0)
end
return released
"""

ACQUIRE_ANY = """
local holders, slot = redis.call('mget', unpack(KEYS)), 1
while holders[slot] do slot = slot + 1 end
return KEYS[slot] and redis.call('psetex', KEYS[slot], ARGV[2], ARGV[1]) and slot
"""

# These three have a hash whose field is the holder.
ENTER = """
if redis.call('hlen', KEYS[1]) > redis.call('hexists', KEYS[1], ARGV[1]) then return 0 end
return redis.call('hincrby', KEYS[1], ARGV[1], 1) * redis.call('pexpire', KEYS[1], ARGV[2])
"""

LEAVE = """
local entries = tonumber(redis.call('hget', KEYS[1], ARGV[1]))
if entries == 1 then return redis.call('del', KEYS[1]) - 1 end
return entries and redis.call('hincrby', KEYS[1], ARGV[1], -1)
"""

EXTEND_ENTERED = """
local extended = {}
for at, key in ipairs(KEYS) do
  extended[at] = redis.call('hget', key, ARGV[1]) and redis.call('pexpire', key, ARGV[2])
end
return extended
"""

# `ARGV[3]` is the time by which earlier holders expire.
ACQUIRE_SORTED_SET = """
redis.call('zremrangebyscore', KEYS[1], '-inf', ARGV[3])
if redis.call('zcount', KEYS[1], '-inf', '+inf') > 0 and not redis.call('zscore', KEYS[1], ARGV[1]) then return 0 end
for _, member in ipairs({ARGV[1], '__write__'}) do redis.call('zadd', KEYS[1], ARGV[2] + ARGV[3], member) end
redis.call('pexpire', KEYS[1], ARGV[2])
return redis.call('zrevrange', KEYS[1], 0, 0, 'withscores')
"""
