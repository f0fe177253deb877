#!t4 lua name=auditlog api=1
-- A record of who changed which key, written in the same revision as the change.
--
-- SPDX-License-Identifier: Apache-2.0

local lib = require "t4lib"

local VALUE_MAX = 16 * 1024

-- JSON cannot hold other bytes than UTF-8.
local function set_text(record, name, text)
  if pcall(json.encode, text) then record[name] = text else record[name .. "_base64"] = base64.encode(text) end
end

-- Two large values would not fit into one record, and the write would fail.
local function set_value(record, name, row)
  if row and #row.value > VALUE_MAX then
    record[name .. "_sha256"] = sha256(row.value)
  elseif row then
    set_text(record, name, row.value)
  end
end

local function record(options)
  lib.check(options, {name = "key", prefix = "key", log = "key", values = "boolean?", keep = "positive?"})
  lib.check_apart(options.prefix, options.log)

  -- What is not a record has no age, and must not block the ones behind it.
  local function may_delete(row)
    if not options.keep then return false end
    local ok, entry = pcall(json.decode, row.value)
    local time = ok and type(entry) == "table" and entry.time_ms
    return type(time) ~= "number" or now_ms() - time >= options.keep * 1000
  end

  trigger {
    name = options.name, prefix = options.prefix, after = {"put", "delete", "expire"},
    call = function(ev)
      local entry = {
        revision = tonumber(kv.REV), time_ms = now_ms(), cause = ev.cause, address = caller.address,
        type = ev.type ~= "put" and ev.type or ev.old and "update" or "create",
      }
      set_text(entry, "key", ev.key)
      set_text(entry, "user", ev.user)
      if options.values then
        set_value(entry, "old", ev.old)
        set_value(entry, "new", ev.new)
      end
      -- An undo leaves a key that a trigger created, so every record gets a new one. The id keeps
      -- it apart from the records that a merge brings from a branch.
      kv.put(options.log .. kv.REV .. "-" .. kv.uid():sub(17), json.encode(entry))
    end,
  }

  trigger {
    name = options.name .. "-guard", prefix = options.log, before = {"update", "delete"},
    call = function(ev)
      if ev.new or not may_delete(ev.old) then fail(options.log .. " is an audit log, and this record must stay") end
    end,
  }

  local function prune(args)
    lib.check(args, {limit = "count?"})
    local deleted = 0
    for row in kv.each(options.log, {limit = args.limit or 100}) do
      if not may_delete(row) then break end
      kv.delete(row.key)
      deleted = deleted + 1
    end
    return deleted
  end

  return {prune = prune}
end

return {record = record}
