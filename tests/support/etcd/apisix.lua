-- lua apisix.lua URL [CA USER PASSWORD]: sends the requests of APISIX, and prints how many worked.
--
-- As in APISIX's core/config_etcd.lua and core/etcd.lua, revisions become Lua numbers, and lease
-- IDs stay strings. lua-resty-etcd encodes both with cjson.safe.

local json = require("cjson.safe")
local http = require("socket.http")
local https = require("ssl.https")
local ltn12 = require("ltn12")
local mime = require("mime")
local socket = require("socket")
local ssl = require("ssl")

local URL, CA, USER, PASSWORD = unpack(arg)
local ROUNDS = 10  -- with 3 writes in a round, each step sees every last digit
local FIRST, END = mime.b64("/apisix/"), mime.b64("/apisix0")
local counts = {}
local login = nil  -- the value of the header Authorization

local function count(outcome)
    counts[outcome] = (counts[outcome] or 0) + 1
end

local function send(method, path, body)
    local parts = {}
    local _, status = assert((CA and https or http).request({
        method = method, url = URL .. path, cafile = CA, verify = "peer",
        headers = {["Content-Length"] = #body, Authorization = login},
        source = ltn12.source.string(body), sink = ltn12.sink.table(parts),
    }))
    return json.decode(table.concat(parts)), status
end

local function post(path, request)
    return send("POST", "/v3/" .. path, json.encode(request))
end

local function connect()
    local stream = assert(socket.connect(URL:match("//(.*):(%d+)")))
    if CA then
        local options = {mode = "client", protocol = "any", cafile = CA, verify = "peer"}
        stream = assert(ssl.wrap(stream, options))
        assert(stream:dohandshake())
    end
    return stream
end

-- Returns the first event of a watch, if any, and the status.
local function first_event(start_revision)
    local create = {key = FIRST, range_end = END, start_revision = start_revision}
    local body = json.encode({create_request = create})
    local stream = connect()
    stream:settimeout(10)
    stream:send("POST /v3/watch HTTP/1.0\r\n")
    if login then stream:send("Authorization: " .. login .. "\r\n") end
    stream:send("Content-Length: " .. #body .. "\r\n\r\n" .. body)
    local status, event = stream:receive():match(" (%d+)"), nil
    while status == "200" and not event do
        local line = stream:receive()
        if not line then break end
        local response = json.decode(line)
        event = response and (response.result.events or {})[1]
    end
    stream:close()
    return event, status
end

-- As in APISIX's cli/etcd.lua, the check of the version comes before the login.
assert(send("GET", "/version", "").etcdcluster)
if USER then
    login = assert(post("auth/authenticate", {name = USER, password = PASSWORD}).token)
end

for round = 1, ROUNDS do
    local key, value = mime.b64("/apisix/routes/" .. round), (mime.b64("{}"))
    local listed = tonumber(post("kv/range", {key = FIRST, range_end = END}).header.revision)
    local written = post("kv/put", {key = key, value = value}).header.revision
    local event, status = first_event(listed + 1)
    count(event and event.kv.mod_revision == written and "seen" or "missed with " .. status)

    local swap, swap_status = post("kv/txn", {
        compare = {{key = key, target = "MOD", result = "EQUAL", mod_revision = tonumber(written)}},
        success = {{requestPut = {key = key, value = value}}},
    })
    count(swap.succeeded and "swapped" or "not swapped with " .. swap_status)

    local lease = post("lease/grant", {TTL = 600, ID = 0}).ID
    local info = mime.b64("/apisix/data_plane/server_info/1")
    assert(post("kv/put", {key = info, lease = lease}).header)
    assert(post("lease/keepalive", {ID = lease}).result.TTL == "600")
end
print(json.encode(counts))
