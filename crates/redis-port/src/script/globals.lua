-- Returns the globals of all scripts. Nothing that a script can reach through them can be changed, so no run leaves anything
-- to the next one. Scripts have no `pcall`: an error, and so a limit, always ends them.
local call, protected_call, words_max = ...

local function read_only(name, members)
  local missing = function(_, key)
    error(name .. tostring(key) .. " is not available", 2)
  end
  return setmetatable({}, {
    __index = setmetatable(members, { __index = missing }),
    __newindex = function(_, key)
      error(name .. tostring(key) .. " cannot be set: use a local variable", 2)
    end,
  })
end

-- Rust needs a reference to each argument.
local function bounded(command)
  return function(...)
    if select("#", ...) > words_max then
      error("a command has too many arguments", 2)
    end
    return command(...)
  end
end

-- The one in C could move 2^50 items of a sparse table, and no limit would end it.
local function insert(list, ...)
  local position, item = ...
  if select("#", ...) == 1 then
    position, item = #list + 1, position
  end
  for index = #list, position, -1 do
    list[index + 1] = list[index]
  end
  list[position] = item
end

local strings = read_only("string.", { sub = string.sub })
getmetatable("").__index = strings

return read_only("", {
  error = error,
  ipairs = ipairs,
  pairs = pairs,
  tonumber = tonumber,
  tostring = tostring,
  type = type,
  unpack = table.unpack,
  math = read_only("math.", { floor = math.floor }),
  string = strings,
  table = read_only("table.", { insert = insert }),
  redis = read_only("redis.", {
    call = bounded(call),
    pcall = bounded(protected_call),
    error_reply = function(text)
      return { err = text }
    end,
    status_reply = function(text)
      return { ok = text }
    end,
  }),
})
