-- Edge cases of the host functions and declarations. The manual's examples cover ordinary use.
--
-- SPDX-License-Identifier: Apache-2.0

local t = require "t4test"

local function load(text)
  t.load("#!t4 lua name=m timeout=1m\n" .. text)
end

local function run(body, ...)
  load("function f(args, ...)\n" .. body .. "\nend")
  return t.call("m.f", ...)
end

t.test("ranges and iterators agree with a model", function()
  local keys = {"\0", "a", "a\0", "a\255", "a\255\255", "b", "\255", "\255\255"}
  for i = 10, 33 do keys[#keys + 1] = "a" .. i end
  table.sort(keys)
  for _, key in ipairs(keys) do t.seed {[key] = ""} end
  load [[
    function f(options, prefix, after)
      local all, paged = {}, {}
      options.after = after
      for i, row in ipairs(kv.prefix(prefix, options)) do all[i] = hex.encode(row.key) end
      for row in kv.each(prefix, options) do paged[#paged + 1] = hex.encode(row.key) end
      return {all, paged}
    end]]
  for _, prefix in ipairs {"", "a", "a\255", "\255"} do
    for _, after in ipairs {false, "", "\0", "a", "a20", "z"} do
      for order, limit in sorted {asc = after and 0 or 9, desc = after and 8 or 0} do
        local expected = {}
        for i = 1, #keys do
          local key = keys[order == "asc" and i or #keys + 1 - i]
          local follows = not after or order == "asc" and key > after or order == "desc" and key < after
          if follows and key:sub(1, #prefix) == prefix and (limit == 0 or #expected < limit) then
            expected[#expected + 1] = hex.encode(key)
          end
        end
        t.eq(t.call("m.f", {order = order, limit = limit}, {strings = {prefix, after or nil}}), {expected, expected})
      end
    end
  end
end)

t.test("numbers and bytes arrive intact", function()
  run("kv.put(2^53 - 1, 0.1 + 0.2) kv.put(...)", {}, {strings = {"\0\255", "\128\0"}})
  t.effects {["9007199254740991"] = "0.30000000000000004", ["\0\255"] = "\128\0"}
  t.eq(run("return {tostring(2^53 - 1), 2^53, _G.args}", false), {"9007199254740991", 2 ^ 53, false})
  for n = 0, 5 do t.eq(base64.decode(base64.encode(("\251"):rep(n))), ("\251"):rep(n)) end
  t.eq({struct.unpack("bl>d", struct.pack("bl>d", -128, 1 - 2 ^ 53, 0.1))}, {-128, 1 - 2 ^ 53, 0.1, 18})
end)

t.test("a host function takes the value of kv.value, and not its revision", function()
  t.seed {doc = '{"a":1}', pointer = "doc"}
  t.eq(run "kv.put('copy', kv.value('doc')) return json.decode(kv.value(kv.value('pointer')))", {a = 1})
  t.effects {copy = '{"a":1}'}
  t.eq(t.last.log, {})
  t.contains(t.fails("UNKNOWN", run, "kv.put('k', kv.value('doc'), 60)").message, "the options must be a table")
end)

t.test("tonumber never takes the revision of kv.value as its base", function()
  t.seed {n = "100"}
  t.contains(t.fails("UNKNOWN", run, "return tonumber(kv.value('n'))").message, "cannot tell")
  for i = 1, 36 do t.seed {n = tostring(i)} end
  t.eq(run "return {tonumber(kv.value('n')), tonumber(kv.value('none')) or 'nil', tonumber(kv.value('n'), 16)}", {36, "nil", 54})
end)

t.test("json.decode takes all of RFC 8259", function()
  for _, text in ipairs {'"\\ud800"', '"\\udc00\\ud800x"', '"\\ud800\\u0000"', '{"a":{},"\\udfff":1}',
                         ('[{"a":'):rep(256) .. "1" .. (',"b":2},3]'):rep(256)} do
    t.eq(json.encode(json.decode(text)), text)
  end
  t.eq(json.decode '"\\ud800\\ud83d\\ude00"', "\237\160\128\240\159\152\128")
  t.eq(json.decode "\239\187\191 [1e999, -1E+9999999999999, 1e-999]", {"1e999", "-1E+9999999999999", 0})
  local value, depth = json.decode(("["):rep(20000) .. ("]"):rep(20000)), 0
  t.contains(select(2, pcall(json.encode, value)), "limit: 512 levels")
  while value do value, depth = value[1], depth + 1 end
  t.eq(depth, 20000)
  for _, text in ipairs {"", "[", "[1}", '{"a":1]', '{"a"}', '{"a":1,}', "[] []", "01", '"\\ud800\\u12"', '"\237\160\128"',
                         ("["):rep(100) .. ("]"):rep(99)} do
    t.contains(select(2, pcall(json.decode, text)), "invalid JSON at byte")
  end
  t.fails("RESOURCE_EXHAUSTED", run, "pcall(json.decode, ('['):rep(2e5) .. (']'):rep(2e5))")
end)

t.test("exact numbers survive decoding and encoding", function()
  for text in ("15947634569000323 -9007199254740992 123456789012345678901234567890123456789 9007199254740993.0 " ..
               "0.10000000000000001 3.141592653589793238462643383279502884 1e999 -1.5E-999 4e-324"):gmatch("%S+") do
    local doc = json.decode('{"n":[' .. text .. "]}", {exact = true})
    t.eq({json.encode(doc), json.type(doc.n[1]), "" .. doc.n[1]}, {'{"n":[' .. text .. "]}", "number", text})
    assert(doc.n[1] == json.number(text))
  end
  t.eq(json.decode("[9007199254740991, 1.50, 0.30000000000000004, 1e300, 0.0, 100e-2]", {exact = true}),
       {2 ^ 53 - 1, 1.5, 0.1 + 0.2, 1e300, 0, 1})
  t.eq(json.decode "15947634569000323", "15947634569000323")
  for _, text in ipairs {"", "1,2", "0x10", " 1", "1e"} do assert(not pcall(json.number, text), text) end
end)

t.test("a mistake names its line and its cause", function()
  t.seed {text = "1.5", large = 2 ^ 53 - 1}
  for code, message in sorted {
    ["kv.put('k', {})"] = "the value must be a string, got table",
    ["kv.put('k', 'v', {tll = 1})"] = "unknown option 'tll'; use lease, ttl, ignore_value or ignore_lease",
    ["kv.put('k', 'v', {ttl = 5, lease = 1})"] = "use only one of",
    ["kv.put('k', 'v', {lease = 2^60})"] = "the lease id must be a decimal integer",
    ["kv.delete_range('a')"] = "the end of the range must be a string",
    ["kv.delete_prefix(args.missing)"] = "the prefix must be a string, got nil",
    ["kv.incr('text')"] = "the value of 'text' is not an integer",
    ["kv.incr('large')"] = "the value of 'large' would be too large",
    ["json.encode {1, a = 2}"] = "cannot encode a table as JSON unless",
    ["json.encode '\\255'"] = "cannot encode a string that is not UTF-8",
    ["json.decode '[1,]'"] = "invalid JSON at byte 4",
    ["hex.decode 'abc'"] = "invalid hex at byte 4",
    ["base64.decode 'abcde'"] = "invalid base64 at byte 5",
    ["struct.pack('b', 128)"] = "bad argument #2",
    ["log('hello')"] = "unknown log level 'hello'",
  } do
    t.contains(t.fails("UNKNOWN", run, code).message, "m:3: " .. message)
  end
end)

t.test("a bad declaration fails the load", function()
  for options, message in sorted {
    ["key = 'k'"] = "either before or after",
    ["key = 'k', before = 'write'"] = "unknown event 'write'",
    ["key = 'k', before = {}"] = "at least one event",
    ["key = 'k', prefix = 'k', after = 'put'"] = "exactly one of key, prefix and range",
    ["range = {'b', 'a'}, after = 'put'"] = "range is empty",
    ["key = 'k', before = 'put', each = 'txn'"] = "works only with after",
  } do
    t.contains(t.fails("INVALID_ARGUMENT", load, "trigger {name = 'a', call = type, " .. options .. "}").message, message)
  end
  t.contains(t.fails("INVALID_ARGUMENT", load, "readonly 'f'").message, "no function 'f'")
  t.contains(t.fails("INVALID_ARGUMENT", load, "require '../lua/host_test'").message, "not a module name")
end)

t.test("triggers get their events", function()
  load [[
    trigger {name = "a", before = "create", range = {"a", "c"}, call = function(ev) return ev.new.value ~= "no" end}
    trigger {name = "b", after = {"put", "delete"}, range = {"a", "d"}, each = "txn",
      when = function(ev) return ev.key ~= "b" end,
      call = function(events) kv.put("seen", json.encode(events)) end}
    trigger {name = "c", before = "put", key = "a", enabled = false, call = error}]]
  t.fails("FAILED_PRECONDITION", t.put, "b", "no")
  t.put("b", "")
  t.effects {b = ""}
  t.seed {c = "old"}
  local old, id = t.get("c"), t.lease(5)
  t.txn({a = "new", b = "no", c = false}, {user = "ann", lease = id})
  t.eq(json.decode(t.value("seen")), {
    {type = "put", key = "a", cause = "client", user = "ann", rev0 = old.mod, lease = id,
     new = {key = "a", value = "new", lease = id}},
    {type = "delete", key = "c", cause = "client", user = "ann", rev0 = old.mod, old = old},
  })
end)

t.test("repeated scans of a range see every write in between", function()
  run [[
    local model = {}
    local function key(i) return ("/k/%03d"):format(i) end
    for i = 1, 120 do model[i] = true kv.put(key(i), "") end
    for round = 1, 300 do
      local order, limit, expected = round % 3 == 0 and "desc" or "asc", round % 4 + 1, {}
      for i = 1, 120 do
        local at = order == "asc" and i or 121 - i
        if model[at] and #expected < limit then expected[#expected + 1] = at end
      end
      local rows = kv.prefix("/k/", {order = order, limit = limit})
      assert(#rows == #expected, round)
      for i, at in ipairs(expected) do assert(rows[i].key == key(at), round) end
      if rows[1] then model[ expected[1] ] = nil kv.delete(rows[1].key) end
      if round > 60 and round % 2 == 0 then
        local at = round * 37 % 120 + 1
        model[at] = true kv.put(key(at), "")
      end
    end]]
end)

t.test("a waiting call sees a lease end, and a failure", function()
  load [[
    function gone() if kv.exists("k") then kv.wait() end return now() end
    function picky() if kv.exists("bad") then fail("bad") end kv.wait() end
    function wrong() kv.wait("soon") end]]
  local start = t.time()
  t.put("k", "", {lease = t.lease(5)})
  t.eq(t.call("m.gone", nil, {wait = 60}), start + 5)
  t.start("m.picky", nil, {wait = 60})
  t.fails("FAILED_PRECONDITION", t.put, "bad", "")
  t.contains(t.fails("UNKNOWN", "m.wrong").message, "a number of seconds")
end)
