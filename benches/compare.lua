-- The load that compare.py has wrk send. Prints "done COUNT SECONDS ERRORS" at the end.
--
-- Arguments: "produce" TOPICS ROUTE CONTENT_TYPE BODY_FILE, which counts requests, or "queue", which acquires and
-- accepts one message at a time and counts the accepted ones.

local threads = {}

function setup(thread)
  table.insert(threads, thread)
end

local function produce(topics, route, kind, file)
  local body = assert(io.open(file)):read("*a")
  local all = {}
  for topic = 1, topics do
    all[topic] = wrk.format("POST", "/v1/topics/t" .. topic - 1 .. "/" .. route, { ["content-type"] = kind }, body)
  end
  request = function() return all[math.random(topics)] end
end

local function consume()
  local headers = { ["content-type"] = "application/json" }
  local acquire = wrk.format("POST", "/v1/queues/t0/acquire", headers, '{"max":1}')
  local tokens = {}
  accepted = 0
  request = function()
    local token = table.remove(tokens)
    return token and wrk.format("POST", "/v1/queues/t0/acknowledge", headers, '{"accept":["' .. token .. '"]}') or acquire
  end
  response = function(_, _, body)
    tokens[#tokens + 1] = body:match('"token":"(%w+)"')
    accepted = accepted + (body:match('"acknowledged":(%d+)') or 0)
  end
end

function init(args)
  if args[1] == "queue" then
    consume()
  else
    produce(tonumber(args[2]), args[3], args[4], args[5])
  end
end

function done(summary)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status
  print("done", threads[1]:get("accepted") or summary.requests, summary.duration / 1e6, failed)
end
