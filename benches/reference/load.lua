-- The script for wrk. loads.py sets the variables. Each thread loads one node.
local ingresses = {}
for host, port in os.getenv("LOAD_INGRESSES"):gmatch("(%S+):(%d+)") do
  table.insert(ingresses, { host = host, port = port })
end
local path = os.getenv("LOAD_PATH")
local keys = tonumber(os.getenv("LOAD_KEYS"))
local body = os.getenv("LOAD_BODY")
local threads = 0

wrk.method = "POST"
wrk.body = body
if body ~= "" then wrk.headers["content-type"] = "application/json" end

function setup(thread)
  local ingress = ingresses[threads % #ingresses + 1]
  thread.addr = wrk.lookup(ingress.host, ingress.port)[1]
  thread:set("number", threads)
  threads = threads + 1
end

function init()
  math.randomseed(os.time() * 1000 + number)
end

function request()
  return wrk.format(nil, path:format(math.random(keys)))
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.status + errors.connect + errors.read + errors.write + errors.timeout
  local calls = summary.requests - errors.status
  local rate = calls / summary.duration * 1e6
  io.write(string.format('{"calls": %d, "rate": %f, "p50_ms": %f, "max_ms": %f, "failed": %d}\n',
    calls, rate, latency:percentile(50) / 1e3, latency.max / 1e3, failed))
end
