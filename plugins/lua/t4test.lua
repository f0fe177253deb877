-- t4test.lua - the library of `t4 script test`. The manual is ref/lua/testing.md.
--
-- SPDX-License-Identifier: Apache-2.0

local declare, send = ...
local encode = base64.encode

local CODES = {
  "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
  "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE",
  "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS",
}
local START_MS, END_MS = 1700000000000, 9000000000000

-- Every test starts from these values, because it starts from the module's image.
local t = {}
local clock_ms, leases_granted, last_failure = START_MS, 0, nil
local revision_before -- the last call, write or move of the clock
local waiting = {} -- the calls of t.start that have no result yet, oldest first

local function decode(text)
  return base64.decode(text or "")
end

local function encode_all(list)
  local encoded = json.array()
  for i, text in ipairs(list or {}) do encoded[i] = encode(text) end
  return encoded
end

-- Raises an error at the line of the test, not at a line of this file.
local function stop(format, ...)
  local message = format:format(...)
  for level = 3, 20 do
    local _, where = pcall(error, "", level)
    if where ~= "" and not where:find("^t4test:") then error(where .. message, 0) end
  end
  error(message, 0)
end

local function show(value)
  if value == nil then return "nil" end
  local ok, text = pcall(json.encode, value)
  return ok and text or tostring(value)
end

local function log_lines(response)
  local lines = json.array()
  for i, line in ipairs(response.log or {}) do lines[i] = decode(line.text) end
  return lines
end

local function request(message)
  local response = send(message)
  local failure = response.failure
  if failure then
    local ok, details = pcall(json.decode, decode(failure.details))
    last_failure = {code = CODES[failure.code], message = failure.message, details = ok and details or nil}
    local stack = failure.details and failure.cause ~= "script-refusal" and "; at " .. decode(failure.details) or ""
    stop("%s: %s%s%s", last_failure.code, failure.message, stack, response.log and "; log: " .. show(log_lines(response)) or "")
  end
  return response
end

local function start_change()
  revision_before = request {op = "Range", key = encode "\0"}.header.revision
end

local function request_as(message, options)
  message.user, message.roles = encode(options.user or ""), encode_all(options.roles)
  return request(message)
end

-- Returns a table from keys to rows.
local function read(key, range_end, revision)
  local rows = {}
  local response = request {op = "Range", key = encode(key), range_end = encode(range_end), revision = revision}
  for _, row in ipairs(response.kvs or {}) do
    rows[decode(row.key)] = {
      key = decode(row.key), value = decode(row.value), mod = row.mod_revision, create = row.create_revision,
      version = row.version, lease = row.lease and tostring(row.lease),
    }
  end
  return rows
end

local function write_of(key, value, lease_id)
  if type(value) == "table" then value = json.encode(value) end
  return {key = encode(key), value = value and encode(value) or nil, lease = lease_id and tonumber(lease_id)}
end

local function equal(a, b)
  if type(a) ~= "table" or type(b) ~= "table" then return a == b end
  for key, value in pairs(a) do
    if not equal(value, b[key]) then return false end
  end
  for key in pairs(b) do
    if a[key] == nil then return false end
  end
  return true
end

local function run(call)
  call.message.may_wait = clock_ms < call.deadline
  local response, state = request_as(call.message, call.options), call.state
  state.runs, state.waiting = state.runs + 1, response.wait ~= nil
  if response.wait then
    call.bounds, call.revision = response.wait.bounds or {}, response.header.revision
    call.due = math.min(call.deadline, clock_ms + math.ceil((response.wait.us or math.huge) / 1000))
    return
  end
  state.result = json.decode(decode(response.result))
  if state.result == json.null then state.result = nil end
  t.last = {revision = response.header.revision, fuel = response.fuel, log = log_lines(response)}
end

local function is_woken(call)
  for i = 1, #call.bounds, 2 do
    local key, range_end = decode(call.bounds[i]), decode(call.bounds[i + 1])
    if not equal(read(key, range_end, call.revision), read(key, range_end)) then return true end
  end
  return call.due <= clock_ms
end

-- Runs the waiting calls that a change or the clock has woken. One may wake an older one.
local function settle()
  for i, call in ipairs(waiting) do
    if is_woken(call) then
      table.remove(waiting, i)
      call.state.waiting = false -- if it fails
      run(call)
      if call.state.waiting then table.insert(waiting, i, call) end
      return settle()
    end
  end
end

-- Returns the seconds until the next lease ends.
local function expire_leases()
  local soonest = math.huge
  -- A late keepalive makes the database expire the lease now, instead of in the background.
  for _, entry in ipairs(request {op = "LeaseLeases"}.leases or {}) do
    local left = request {op = "LeaseTimeToLive", id = entry.ID}.TTL or 0
    if left <= 0 then request {op = "LeaseKeepAlive", id = entry.ID} else soonest = math.min(soonest, left) end
  end
  return soonest
end

-- Moves the clock to the next moment that matters to a waiting call, but not beyond `limit`.
local function step(limit)
  for _, call in ipairs(waiting) do limit = math.min(limit, call.due) end
  if #waiting > 0 then limit = math.min(limit, clock_ms - clock_ms % 1000 + expire_leases() * 1000) end
  request {op = "Advance", ms = limit - clock_ms}
  clock_ms = limit
  expire_leases()
  settle()
end

function t.test(name, body)
  declare(name, function() body() end)
end

function t.load(module)
  request {op = "Load", module = encode(module)}
  for _, call in ipairs(waiting) do call.due = clock_ms end
  settle()
end

function t.start(name, arguments, options)
  options = options or {}
  local call = {
    message = {
      op = "Call", name = encode(name), json = encode(arguments == nil and "" or json.encode(arguments)),
      strings = encode_all(options.strings),
    },
    options = options, deadline = clock_ms + math.floor((options.wait or 0) * 1000 + 0.5), state = {runs = 0},
  }
  start_change()
  run(call)
  if call.state.waiting then waiting[#waiting + 1] = call end
  local last = t.last
  settle()
  t.last = last
  return call.state
end

function t.call(name, arguments, options)
  local state = t.start(name, arguments, options)
  while state.waiting do step(END_MS) end
  return state.result
end

function t.txn(values, options)
  options = options or {}
  local writes = json.array()
  for key, value in sorted(values) do writes[#writes + 1] = write_of(key, value, options.lease) end
  start_change()
  request_as({op = "Txn", writes = writes}, options)
  settle()
end

function t.put(key, value, options)
  if not value then stop("t.put needs a value") end
  t.txn({[key] = value}, options)
end

function t.delete(key, options)
  t.txn({[key] = false}, options)
end

function t.seed(values)
  for key, value in sorted(values) do
    request {op = "Txn", writes = {write_of(key, value)}, no_triggers = true}
  end
  settle()
end

function t.get(key)
  return read(key, "")[key]
end

function t.value(key)
  local row = t.get(key)
  return row and row.value
end

function t.keys(prefix)
  local values = {}
  for key, row in pairs(read(prefix == "" and "\0" or prefix, "\0")) do
    if key:sub(1, #prefix) == prefix then values[key] = row.value end
  end
  return values
end

function t.lease(ttl)
  leases_granted = leases_granted + 1
  request {op = "LeaseGrant", id = leases_granted, ttl = ttl}
  return tostring(leases_granted)
end

function t.advance(seconds)
  local ms = math.floor(seconds * 1000 + 0.5)
  if not (ms >= 0 and clock_ms + ms <= END_MS) then stop("the clock only moves forward, up to the year 2255") end
  start_change()
  local goal = clock_ms + ms
  repeat step(goal) until clock_ms == goal
end

function t.time(seconds)
  if seconds then t.advance(seconds - clock_ms / 1000) end
  return clock_ms / 1000
end

function t.eq(actual, expected)
  if not equal(actual, expected) then stop("expected %s, got %s", show(expected), show(actual)) end
end

function t.contains(text, part)
  if not tostring(text):find(part, 1, true) then stop("expected %s to contain %s", show(text), show(part)) end
end

function t.fails(code, action, ...)
  if type(action) == "string" then return t.fails(code, t.call, action, ...) end
  last_failure = nil
  local ok, problem = pcall(action, ...)
  if ok then stop("expected %s, but the request succeeded", code) end
  if not last_failure then error(problem, 0) end
  if last_failure.code ~= code then stop("expected %s, got %s: %s", code, last_failure.code, last_failure.message) end
  return last_failure
end

function t.effects(expected)
  local before, after, effects = read("\0", "\0", revision_before), read("\0", "\0"), {}
  for key in pairs(before) do
    if not after[key] then effects[key] = false end
  end
  for key, row in pairs(after) do
    if not equal(row, before[key]) then effects[key] = row.value end
  end
  t.eq(effects, expected)
end

function t.budget(limits)
  if t.last.fuel > limits.fuel then stop("the call used %d fuel; its budget is %d", t.last.fuel, limits.fuel) end
end

return t
