#!t4 lua name=jobs fuel=100000000 memory=64MiB timeout=5s reads=1000000 writes=1000000
-- The functions and triggers of the group `lua`. Each function gets the number of keys.
-- SPDX-License-Identifier: Apache-2.0

local function key(prefix, i)
  return ("%s%08d"):format(prefix, i)
end

function put(n)
  for i = 1, n do kv.put(key("/p/", i), "v") end
end

function get(n)
  for i = 1, n do kv.get(key("/p/", i)) end
end

function each()
  for _ in kv.each("/p/") do end
end

function each_backwards()
  for _ in kv.each("/p/", {order = "desc"}) do end
end

function put_and_range(n)
  for i = 1, n do
    kv.put(key("/r/", i), "v")
    kv.prefix(key("/r/", i))
  end
end

function pop_first(n)
  for _ = 1, n do kv.delete(kv.prefix("/p/", {limit = 1})[1].key) end
end

function json_round_trip(n)
  local t = {}
  for i = 1, n do t["k" .. i] = {i, "v"} end
  json.decode(json.encode(t))
end

require("index").maintain {name = "city", prefix = "/index/", field = "city", index = "/by-city/"}
require("unique").enforce {name = "id", prefix = "/unique/", field = "id", index = "/by-id/"}
trigger {name = "empty", after = "put", prefix = "/empty/", call = function() end}
