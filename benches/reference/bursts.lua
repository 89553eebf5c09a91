-- The script for wrk in bursts.py, which sets the variables. Each thread loads one node.
local ingresses = {}
for host, port in os.getenv("LOAD_INGRESSES"):gmatch("(%S+):(%d+)") do
  table.insert(ingresses, { host = host, port = port })
end
local orders = tonumber(os.getenv("LOAD_ORDERS"))
local batch = tonumber(os.getenv("LOAD_BATCH"))
local tag = os.getenv("LOAD_TAG")
local threads = {}
local calls = 0
refused = 0

function setup(thread)
  local ingress = ingresses[#threads % #ingresses + 1]
  thread.addr = wrk.lookup(ingress.host, ingress.port)[1]
  thread:set("number", #threads)
  table.insert(threads, thread)
end

function init()
  math.randomseed(os.time() * 1000 + number)
end

local function next_key()
  calls = calls + 1
  return string.format("%s-%d-%d", tag, number, calls)
end

if batch == 0 then
  function request()
    local headers = { ["content-type"] = "application/json", ["idempotency-key"] = next_key() }
    return wrk.format("POST", "/Order/o" .. math.random(0, orders - 1) .. "/change", headers, tostring(math.random(1e6)))
  end
else
  local item = '{"service":"Order","key":"v%d","handler":"visit","input":1,"idempotencyKey":"%s"}'

  function request()
    local items = {}
    for index = 1, batch do
      items[index] = item:format(math.random(orders), next_key())
    end
    local body = "[" .. table.concat(items, ",") .. "]"
    return wrk.format("POST", "/restate/batch/call", { ["content-type"] = "application/json" }, body)
  end

  function response(_, _, body)
    if body:find('"error"', 1, true) then refused = refused + 1 end
  end
end

function done(summary)
  local errors = summary.errors
  local failed = errors.status + errors.connect + errors.read + errors.write + errors.timeout
  for _, thread in ipairs(threads) do
    failed = failed + thread:get("refused")
  end
  io.write(string.format('{"calls": %d, "failed": %d}\n', summary.requests * math.max(batch, 1), failed))
end
