-- Returns the globals of all scripts, and the table behind them. Nothing that a script can reach through them can be changed,
-- so no run leaves anything to the next one. Scripts have no `pcall`: an error, and so a limit, always ends them.
--
-- No limit can end a function that is written in C. So those that could run for long check their arguments first.
local call, protected_call, sha1, words_max, refusal_mark = ...

local INDEX_MAX = 2 ^ 22
-- Matching recurses once for each item of a pattern.
local PATTERN_BYTES_MAX = 256
local MATCH_STEPS_MAX = 5e7

local views = {}

-- Like `error`, for what Redis may execute.
local function refuse(text, level)
  error(refusal_mark .. text, level + 1)
end

-- Reading an unknown member is an error, because Redis may have it. It has none of those in `absent`.
local function read_only(name, members, absent)
  local missing = function(_, key)
    if not (absent and absent[key]) then
      refuse(name .. tostring(key) .. " is not available", 2)
    end
  end
  local view = setmetatable({}, {
    __index = setmetatable(members, { __index = missing }),
    __newindex = function(_, key)
      error(name .. tostring(key) .. " cannot be set: use a local variable", 2)
    end,
  })
  views[view] = true
  return view
end

local function with(members, library, names)
  for name in string.gmatch(names, "%S+") do
    members[name] = assert(library[name], name)
  end
  return members
end

-- Rust needs a reference to each argument.
local function bounded(command)
  return function(...)
    if select("#", ...) > words_max then
      refuse("a command has too many arguments", 2)
    end
    return command(...)
  end
end

-- For functions that ignore metatables.
local function not_on_views(operation)
  return function(list, ...)
    if views[list] then
      error("members of a library cannot be set or listed", 2)
    end
    return operation(list, ...)
  end
end

local function index(number)
  if not (math.abs(number) <= INDEX_MAX) then
    refuse("an index or count is above " .. INDEX_MAX, 3)
  end
  return number
end

-- A sparse table with few items can have any length.
local function insert(list, ...)
  if select("#", ...) ~= 1 then
    index(#list)
    index((...))
  end
  table.insert(list, ...)
end

local function remove(list, ...)
  index(#list)
  return table.remove(list, ...)
end

local function is_less(left, right)
  return left < right
end

-- Comparisons in Lua count as instructions.
local function sort(list, compare)
  if compare == nil then
    compare = is_less
  end
  assert(type(compare) == "function", "sort needs a function")
  index(#list)
  table.sort(list, function(left, right)
    return compare(left, right)
  end)
end

-- In the worst case, matching tries each way to divide the text among the start and the repetitions.
local function check_match(text, pattern, replacement_bytes)
  local _, repetitions = string.gsub(string.gsub(string.sub(pattern, 1, PATTERN_BYTES_MAX), "%%[^b%d]", ""), "[*+%-%%]", "")
  local _, options = string.gsub(pattern, "%?", "")
  local steps = (string.len(pattern) + replacement_bytes + 1) * 2 ^ options
  for part = 1, repetitions + 1 do
    steps = steps * (string.len(text) + part) / part
  end
  if string.len(pattern) > PATTERN_BYTES_MAX or steps > MATCH_STEPS_MAX then
    refuse("a pattern is too complex for a text of this length", 3)
  end
end

local function matching(operation)
  return function(text, pattern, start)
    check_match(text, pattern, 0)
    return operation(text, pattern, start)
  end
end

local strings = with({ match = matching(string.match) }, string, "byte char format len lower reverse sub upper")

function strings.find(text, pattern, start, is_plain)
  if is_plain then
    check_match(text, "", string.len(pattern))
  else
    check_match(text, pattern, 0)
  end
  return string.find(text, pattern, start, is_plain)
end

function strings.gmatch(text, pattern)
  local next_match = string.gmatch(text, pattern)
  -- After the last match, each call searches again.
  return function()
    check_match(text, pattern, 0)
    return next_match()
  end
end

-- A function as the replacement could nest calls, each with a large buffer on the stack of the thread.
function strings.gsub(text, pattern, replacement, count)
  if type(replacement) == "function" then
    refuse("string.gsub with a function is not available", 2)
  end
  check_match(text, pattern, type(replacement) == "table" and 0 or string.len(replacement))
  return string.gsub(text, pattern, replacement, count)
end

function strings.rep(text, count)
  return string.rep(text, index(count))
end

local redis = { call = bounded(call), pcall = bounded(protected_call), LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3 }

local function only_string(...)
  assert(select("#", ...) == 1 and type((...)) == "string", "one string is expected")
  return (...)
end

function redis.error_reply(...)
  local text = string.gsub(only_string(...), "^%-", "")
  return { err = string.find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.status_reply(...)
  return { ok = only_string(...) }
end

function redis.sha1hex(...)
  return sha1(only_string(...))
end

function redis.log(level, text)
  assert(level >= redis.LOG_DEBUG and level <= redis.LOG_WARNING and text, "a level and a text are expected")
end

function redis.replicate_commands()
  return true
end

local tables = with({ insert = not_on_views(insert), remove = remove, sort = sort }, table, "concat getn maxn")
local numbers = with({}, math, [[
  abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min modf pi pow rad sin sinh sqrt tan tanh
]])

local variables = with({
  next = not_on_views(next),
  pairs = not_on_views(pairs),
  rawget = not_on_views(rawget),
  unpack = function(list, first, last)
    index(first or 1)
    index(last or #list)
    return unpack(list, first, last)
  end,
  math = read_only("math.", numbers, { tointeger = true, type = true }),
  -- Scripts test each reply for `err` and `ok`, also a string.
  string = read_only("string.", strings, { err = true, ok = true, pack = true, unpack = true }),
  table = read_only("table.", tables, { move = true, pack = true, unpack = true }),
  redis = read_only("redis.", redis),
}, _G, "_VERSION assert error ipairs rawequal select tonumber tostring type")

getmetatable("").__index = variables.string

return read_only("", variables), variables
