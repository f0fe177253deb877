-- SPDX-License-Identifier: Apache-2.0

local t = require "t4test"

local function call(name, args)
  args.queue = "/q"
  return t.call("queue." .. name, args)
end

local function take_bodies(args)
  local bodies = {}
  for i, message in ipairs(call("take", args)) do bodies[i] = message.body end
  return bodies
end

t.test("delivers in order, and delayed messages when they are due", function()
  call("push", {body = "late", delay = 5})
  for _, body in ipairs {"c", "b", "a"} do call("push", {body = body}) end
  t.eq(call("stats", {}), {ready = 3, waiting = 1, dead = 0})
  t.eq(take_bodies {}, {"c"})
  t.eq(take_bodies {count = 9}, {"b", "a"})
  t.advance(4.999)
  t.eq(take_bodies {}, {})
  t.effects {}
  t.advance(0.001)
  t.eq(take_bodies {}, {"late"})
end)

t.test("delivers again after the timeout, and the old receipt stops working", function()
  local id = call("push", {body = "job"})
  local first = call("take", {timeout = 10})[1]
  local extended = call("postpone", {receipt = first.receipt, delay = 20})
  t.advance(19)
  t.eq(take_bodies {}, {})
  t.advance(1)
  local second = call("take", {})[1]
  t.eq({second.id, second.attempts}, {id, 2})
  t.fails("NOT_FOUND", call, "ack", {receipt = extended})
  t.fails("INVALID_ARGUMENT", call, "ack", {receipt = "../head"})
  call("ack", {receipt = second.receipt})
  t.eq(call("stats", {}), {ready = 0, waiting = 0, dead = 0})
end)

t.test("sets aside a message that keeps failing", function()
  local id = call("push", {body = "bad"})
  call("postpone", {receipt = call("take", {})[1].receipt, delay = 0})
  call("push", {body = "good"})
  t.eq(take_bodies {max_attempts = 1}, {"good"})
  t.eq(t.keys("/q/dead/"), {["/q/dead/" .. id] = "bad"})
  call("revive", {id = id})
  t.eq(take_bodies {max_attempts = 1}, {"bad"})
end)

t.test("loses nothing when the clock goes back", function()
  t.seed {["/q/head"] = (t.time() + 3600) * 1000}
  call("push", {body = "job"})
  t.eq(take_bodies {}, {"job"})
end)

t.test("can deliver whatever it accepts", function()
  local largest = ("\1"):rep(128 * 1024)
  t.fails("INVALID_ARGUMENT", call, "push", {body = ("x"):rep(#largest + 1)})
  call("push", {body = largest})
  call("push", {body = "next"})
  assert(table.concat(take_bodies {count = 2}) == largest)
end)

t.test("serves waiting workers in order", function()
  local first = t.start("queue.take", {queue = "/q"}, {wait = 60})
  local second = t.start("queue.take", {queue = "/q"}, {wait = 60})
  t.put("/elsewhere", "x")
  t.eq({first.waiting, first.runs}, {true, 1})
  call("push", {body = "a"})
  t.eq({first.waiting, first.result[1].body, second.waiting}, {false, "a", true})
  call("ack", {receipt = first.result[1].receipt})
  t.advance(60)
  t.eq({second.waiting, second.result}, {false, {}})
end)

t.test("wakes a worker when a message is due, or comes back", function()
  local start = t.time()
  call("push", {body = "late", delay = 20})
  call("push", {body = "soon", delay = 2.5})
  t.eq(t.call("queue.take", {queue = "/q", timeout = 5}, {wait = 60})[1].body, "soon")
  t.eq(t.time(), start + 2.5)
  t.eq(t.call("queue.take", {queue = "/q"}, {wait = 60})[1].attempts, 2)
  t.eq(t.time(), start + 7.5)
end)
