-- The load that sqs.py has wrk send. Prints "done DELETED RECEIVES SECONDS ERRORS" at the end.
--
-- Arguments: "sqs" or "native", the queue's URL, and the bytes of a body. A free connection deletes a received batch,
-- or else receives a sent one, or else sends ten messages, so no backlog builds up.

local thread

function setup(only)
  thread = only
end

local function list(format, items)
  local entries = {}
  for index, item in ipairs(items) do entries[index] = format:format(item, index) end
  return "[" .. table.concat(entries, ",") .. "]"
end

local apis = {}

function apis.sqs(url, bodies)
  local function call(name, fields)
    local headers = { ["content-type"] = "application/x-amz-json-1.0", ["x-amz-target"] = "AmazonSQS." .. name }
    return wrk.format("POST", "/", headers, '{"QueueUrl":"' .. url .. '",' .. fields .. "}")
  end
  return {
    send = call("SendMessageBatch", '"Entries":' .. list('{"MessageBody":"%s","Id":"s%d"}', bodies)),
    receive = call("ReceiveMessage", '"MaxNumberOfMessages":10,"WaitTimeSeconds":1'),
    delete = function(handles) return call("DeleteMessageBatch", '"Entries":' .. list('{"ReceiptHandle":"%s","Id":"d%d"}', handles)) end,
    count = function(body) return select(2, body:gsub('"Id"', "")) end,
    deleted = '"Id":"d', handle = '"ReceiptHandle":"', failed = '"SenderFault"',
  }
end

function apis.native(url, bodies)
  local function call(path, body)
    return wrk.format("POST", path:format(url:match("[^/]+$")), { ["content-type"] = "application/json" }, body)
  end
  return {
    send = call("/v1/topics/%s/records", list('{"value":"%s"}', bodies)),
    receive = call("/v1/queues/%s/acquire", '{"max":10,"wait":"1s"}'),
    delete = function(handles) return call("/v1/queues/%s/acknowledge", '{"accept":' .. list('"%s"', handles) .. "}") end,
    count = function(body) return body:match('"acknowledged":(%d+)') end,
    deleted = '"acknowledged"', handle = '"token":"', failed = '"lost":["',
  }
end

function init(args)
  local bodies, deletes, unclaimed = {}, {}, 0
  for index = 1, 10 do bodies[index] = ("x"):rep(tonumber(args[3])) end
  local api = apis[args[1]](args[2], bodies)
  deleted, receives, failed = 0, 0, 0

  request = function()
    if #deletes > 0 then return table.remove(deletes) end
    if unclaimed < 10 then return api.send end
    unclaimed = unclaimed - 10
    return api.receive
  end

  -- wrk does not say which request a response belongs to. Plain searches keep the client's cost low.
  response = function(_, _, body)
    local function find(text, from) return select(2, body:find(text, from or 1, true)) end
    local handles, at = {}, find(api.handle)
    while at do
      handles[#handles + 1] = body:sub(at + 1, find('"', at + 1) - 1)
      at = find(api.handle, at)
    end
    if #handles > 0 then
      deletes[#deletes + 1] = api.delete(handles)
      receives, unclaimed = receives + 1, unclaimed + 10 - #handles
    elseif find(api.failed) then
      failed = failed + 1
    elseif find(api.deleted) then
      deleted = deleted + api.count(body)
    else
      -- A send, or an empty receive.
      unclaimed = unclaimed + 10
    end
  end
end

function done(summary)
  local errors = summary.errors
  local failures = errors.connect + errors.read + errors.write + errors.status + thread:get("failed")
  print("done", thread:get("deleted"), thread:get("receives"), summary.duration / 1e6, failures)
end
