-- Runs the manual's health check for Argo CD on the operator's statuses, which `cargo test` keeps current in statuses.txt.
-- Run it in the root of the repository with Lua 5.1, the version that Argo CD implements.

local page = assert(io.open("docs/kubernetes/platforms.md")):read("*a")
local script = assert(page:match("quorate.dev_CoordinationEnsemble: |\n(.-)```"), "the page has no health check")
local check = assert(loadstring(script, "health check"))

local function expect(name, wanted, obj)
  -- Argo CD hides most of the standard library from a script.
  local health = setfenv(check, {obj = obj, ipairs = ipairs})()
  assert(health.status == wanted, ("%s: %s instead of %s"):format(name, health.status, wanted))
  assert(health.message and health.message ~= "", name .. ": no message")
end

local cases = {}
for line in io.lines("tests/charts/monitoring/statuses.txt") do
  local name, ready, replicas, health = line:match("^(.+), (%d+) of (%d+) ready: (%a+)$")
  if name then
    local status = {observedGeneration = 1, readyReplicas = tonumber(ready), conditions = {}}
    table.insert(cases, {name = name, health = health, spec = {replicas = tonumber(replicas)}, status = status})
  else
    local kind, status, reason = assert(line:match("^  (%w+) (%w+) (%w+)$"))
    table.insert(cases[#cases].status.conditions, {type = kind, status = status, reason = reason, message = line})
  end
end
assert(#cases > 0, "statuses.txt is empty")

expect("no status", "Progressing", {metadata = {generation = 1}})
for _, case in ipairs(cases) do
  expect(case.name, case.health, {metadata = {generation = 1}, spec = case.spec, status = case.status})
  expect(case.name .. ", new spec", "Progressing", {metadata = {generation = 2}, spec = case.spec, status = case.status})
end
print(("the health check for Argo CD is right for %d statuses"):format(#cases))
