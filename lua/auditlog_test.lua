-- SPDX-License-Identifier: Apache-2.0

local t = require "t4test"

local function record(more)
  t.load('#!t4 lua name=m\nprune = require("auditlog").record {name = "a", prefix = "/c/", log = "/log/", ' .. more .. "}.prune")
end

local function entries()
  local list, keys = {}, {}
  for key, value in sorted(t.keys("/log/")) do
    list[#list + 1], keys[#keys + 1] = json.decode(value), key
  end
  return list, keys
end

t.test("records each change in order, without its value", function()
  record ""
  t.put("/c/a", "secret", {user = "ann"})
  t.txn({["/c/a"] = "2", ["/c/b"] = "3", ["/other"] = "4"}, {lease = t.lease(5)})
  t.delete("/c/a")
  t.advance(5)
  local list, seen = entries(), {}
  t.eq(list[1], {
    key = "/c/a", type = "create", user = "ann", cause = "client", address = "", revision = 2, time_ms = 1700000000000,
  })
  for i, entry in ipairs(list) do seen[i] = entry.type .. " " .. entry.key end
  t.eq(seen, {"create /c/a", "update /c/a", "create /c/b", "delete /c/a", "expire /c/b"})
end)

t.test("records any key and value", function()
  local large = ("x"):rep(1024 * 1024)
  record "values = true"
  t.put("/c/\255", "text")
  t.put("/c/\255", "\255")
  t.put("/c/\255", large)
  local list = entries()
  t.eq({list[2].key_base64, list[2].old, list[2].new_base64}, {base64.encode("/c/\255"), "text", "/w=="})
  t.eq(list[3].new_sha256, sha256(large))
end)

t.test("a record cannot be changed, or deleted before its time", function()
  record "keep = 60"
  t.put("/c/a", "1")
  t.advance(30)
  t.put("/c/a", "2")
  local _, keys = entries()
  t.fails("FAILED_PRECONDITION", t.delete, keys[1])
  t.eq(t.call("m.prune"), 0)
  t.advance(30)
  t.fails("FAILED_PRECONDITION", t.put, keys[1], "{}")
  t.eq(t.call("m.prune"), 1)
  t.effects {[keys[1]] = false}
  record ""
  t.advance(1e6)
  t.fails("FAILED_PRECONDITION", t.delete, keys[2])
end)
