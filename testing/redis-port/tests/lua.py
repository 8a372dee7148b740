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
