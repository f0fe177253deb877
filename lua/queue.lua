#!t4 lua name=queue api=1 fuel=2000000 timeout=2s
-- A work queue with delays, redelivery and dead letters.
--
-- SPDX-License-Identifier: Apache-2.0

local lib = require "t4lib"

-- A message is stored at QUEUE/due/TIME.ID.ATTEMPTS, where TIME is when it can be taken.
-- Taking it moves it into the future, so it comes back unless the worker acknowledges it.
-- The last part of the key is the receipt.
--
-- QUEUE/head is a time before which there are no messages. Scans start there, so they do not
-- walk over all the deleted keys that compaction has yet to remove.
local HEAD_STEP_MS, BATCH_MAX = 100, 100
-- Even if JSON has to escape every byte, a message of this size fits into a result.
local MESSAGE_MAX = 128 * 1024

local function stamp(ms)
  return ("%015d"):format(ms)
end

local function open(name)
  local head = tonumber(kv.value(name .. "/head") or 0)
  -- The clock can go back at a restart, but no message may land before the head.
  return {due = name .. "/due/", dead = name .. "/dead/", head = head, now = math.max(now_ms(), head)}
end

local function schedule(q, id, attempts, delay, value)
  local receipt = ("%s.%s.%d"):format(stamp(q.now + math.ceil(delay * 1000)), id, attempts)
  kv.put(q.due .. receipt, value)
  return receipt
end

local function parse(receipt)
  local time, id, attempts = receipt:match("^(%d+)%.(%w+)%.(%d+)$")
  if not time then lib.invalid("'%s' is not a receipt", receipt) end
  return id, tonumber(attempts), tonumber(time)
end

-- Removes a message that a worker holds.
local function claim(q, receipt)
  local id, attempts = parse(receipt)
  local row = kv.delete(q.due .. receipt)
  if not row then fail("NOT_FOUND", "the receipt is outdated: the message was acknowledged or taken again") end
  return id, attempts, row.value
end

-- Reading the first message that is not due yet also wakes the call for any earlier one.
local function await(q)
  -- A cluster may still have a server without kv.wait.
  if not (kv.wait and kv.wait()) then return end
  local row = kv.range(q.due .. stamp(q.now + 1), q.due .. "\255", {limit = 1, keys_only = true})[1]
  if row then kv.wait((select(3, parse(row.key:sub(#q.due + 1))) - now_ms()) / 1000) end
end

function push(args)
  lib.check(args, {queue = "key", body = "string", delay = "amount?"})
  if #args.body > MESSAGE_MAX then lib.invalid("the body is longer than %d bytes", MESSAGE_MAX) end
  -- Another module can pass any bytes, and take() could never return them.
  if not pcall(json.encode, args.body) then lib.invalid("the body is not UTF-8") end
  local id = kv.uid()
  schedule(open(args.queue), id, 0, args.delay or 0, args.body)
  return id
end

function take(args)
  lib.check(args, {queue = "key", count = "count?", timeout = "positive?", max_attempts = "count?"})
  local q, messages, bytes = open(args.queue), json.array(), 0
  local head = q.head
  for _ = 1, BATCH_MAX do
    local row = kv.range(q.due .. stamp(head), q.due .. stamp(q.now + 1), {limit = 1})[1]
    if not row or bytes > 0 and bytes + #row.value > MESSAGE_MAX then break end
    local id, attempts, time = parse(row.key:sub(#q.due + 1))
    head, bytes = time, bytes + #row.value
    kv.delete(row.key)
    if attempts >= (args.max_attempts or math.huge) then
      kv.put(q.dead .. id, row.value)
    else
      local receipt = schedule(q, id, attempts + 1, args.timeout or 30, row.value)
      messages[#messages + 1] = {id = id, receipt = receipt, attempts = attempts + 1, body = row.value}
      if #messages == (args.count or 1) then break end
    end
  end
  -- Producers read the head, so moving it rarely avoids conflicts with them.
  if head >= q.head + HEAD_STEP_MS then kv.put(args.queue .. "/head", head) end
  if #messages == 0 then await(q) end
  return messages
end

function ack(args)
  lib.check(args, {queue = "key", receipt = "key"})
  claim(open(args.queue), args.receipt)
  return true
end

function postpone(args)
  lib.check(args, {queue = "key", receipt = "key", delay = "amount"})
  local q = open(args.queue)
  local id, attempts, value = claim(q, args.receipt)
  return schedule(q, id, attempts, args.delay, value)
end

function revive(args)
  lib.check(args, {queue = "key", id = "key"})
  local q = open(args.queue)
  local row = kv.delete(q.dead .. args.id)
  if not row then fail("NOT_FOUND", "there is no dead message with this id") end
  schedule(q, args.id, 0, 0, row.value)
  return true
end

function stats(args)
  lib.check(args, {queue = "key"})
  local q = open(args.queue)
  local future = q.due .. stamp(q.now + 1)
  return {
    ready = kv.count(q.due .. stamp(q.head), future),
    waiting = kv.count(future, q.due .. "\255"),
    dead = kv.count(q.dead),
  }
end

readonly("stats")
