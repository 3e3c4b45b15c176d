-- The globals of scripts: those of Lua 5.1 in Redis, read-only. Returns them, and the function that
-- runs a script.

local native = ...

-- Maximum product of the lengths of a text and a pattern, because one step of a search cannot be
-- interrupted. A larger search stops the script.
local SEARCH_MAX = 2 ^ 27
-- Maximum length of a log entry, and number of entries of one run. The rest is left out.
local LOG_BYTES_MAX, LOG_ENTRIES_MAX = 1024, 100
-- Maximum length of a raised error. The rest is left out.
local ERROR_BYTES_MAX = 65536
-- Maximum number of values of `unpack`. Some libraries find it by trying ever larger tables, so it
-- must be reached well within the time of a script.
local UNPACKED_MAX = 100000

-- The state of the running script.
local inputs = {}
local command, line, log_entries, next_seed

local find, format, gsub, sub = string.find, string.format, string.gsub, string.sub
local sort, randomseed = table.sort, math.randomseed

-- Removes all but the named functions from a library.
local function keep(library: any, names: string): any
    for name in library do
        if not find(names, "%f[%w]" .. name .. "%f[%W]") then
            library[name] = nil
        end
    end
    return library
end

local function to_string(...: any): string
    local value = ...
    return if type(value) == "number" then format("%.14g", value) else tostring(...)
end

local function is_text(value: any): boolean
    return type(value) == "string" or type(value) == "number"
end

-- Returns the result of a native function, or raises its error at the script's line.
local function checked(value: any, problem: string?): any
    if problem then
        error(problem, 3)
    end
    return value
end

-- The library `redis`.

local redis: any = { LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3 }
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.2.0", 0x070200

function redis.call(...: any): any
    local reply, is_error = command({ ... }, select("#", ...))
    if is_error then
        error(reply)
    end
    return reply
end

function redis.pcall(...: any): any
    return (command({ ... }, select("#", ...)))
end

function redis.error_reply(...: any): any
    local text = ...
    if select("#", ...) ~= 1 or type(text) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    text = gsub(text, "^%-", "")
    return { err = if find(text, " ", 1, true) then text else "ERR " .. text }
end

function redis.status_reply(...: any): any
    local text = ...
    if select("#", ...) ~= 1 or type(text) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    return { ok = text }
end

function redis.sha1hex(...: any): string
    if select("#", ...) ~= 1 then
        error({ err = "ERR wrong number of arguments" })
    end
    return checked(native.sha1hex(if is_text(...) then to_string(...) else ""))
end

function redis.log(level: any, ...: any)
    level = tonumber(level or "")
    if select("#", ...) == 0 then
        error({ err = "ERR redis.log() requires two arguments or more." })
    elseif not level then
        error({ err = "ERR First argument must be a number (log level)." })
    elseif level < 0 or level > 3 then
        error({ err = "ERR Invalid debug level." })
    end
    log_entries += 1
    if log_entries <= LOG_ENTRIES_MAX then
        local text = ""
        for _, word in { ... } do
            if is_text(word) and #text <= LOG_BYTES_MAX then
                text ..= " " .. sub(to_string(word), 1, LOG_BYTES_MAX)
            end
        end
        checked(native.log({ level // 1, sub(text, 2, LOG_BYTES_MAX + 1) }))
    end
end

function redis.replicate_commands(): boolean
    return true
end

-- Every write is replicated, whatever a script asks for.
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_REPLICA, redis.REPL_SLAVE, redis.REPL_ALL = 0, 1, 2, 2, 3

function redis.set_repl() end

-- The library `cjson`.

local cjson: any = { null = native.null }

function cjson.encode(...: any): string
    if select("#", ...) ~= 1 then
        error("bad argument #1 to 'encode' (expected 1 argument)", 2)
    end
    return checked(native.encode(...))
end

function cjson.decode(text: any): any
    if not is_text(text) then
        error("bad argument #1 to 'decode' (string expected, got " .. type(text) .. ")", 2)
    end
    return checked(native.decode(to_string(text)))
end

-- The library `cmsgpack`.

local cmsgpack = {}

function cmsgpack.pack(...: any): string
    if select("#", ...) == 0 then
        error("bad argument #0 to 'pack' (MessagePack pack needs input.)", 2)
    end
    return checked(native.pack({ n = select("#", ...), ... }))
end

-- Returns the offset of the rest or -1, and at most `limit` values.
function cmsgpack.unpack_limit(text: any, limit: any, offset: any): ...any
    limit, offset = tonumber(limit or ""), tonumber(offset or 0)
    if not is_text(text) or not limit or not offset then
        error("bad argument to 'unpack' (a string and numbers are expected)", 2)
    end
    text = to_string(text)
    if not (limit >= 0 and offset >= 0 and offset <= #text) then
        error("Invalid request to unpack: the limit is negative, or the offset lies outside", 2)
    end
    local rest = if offset == 0 then text else sub(text, offset + 1)
    local found = checked(native.unpack({ text = rest, limit = math.min(limit, #text) // 1 }))
    return if found.left == 0 then -1 else #text - found.left, unpack(found, 1, found.n)
end

function cmsgpack.unpack_one(text: any, offset: any): ...any
    return cmsgpack.unpack_limit(text, 1, offset)
end

function cmsgpack.unpack(text: any): ...any
    return select(2, cmsgpack.unpack_limit(text, math.huge))
end

-- The library `struct`.

local struct = {}

local function text_of(value: any, position: number, name: string): string
    if not is_text(value) then
        error(format("bad argument #%d to '%s' (string expected, got %s)", position, name, type(value)), 3)
    end
    return to_string(value)
end

function struct.pack(layout: any, ...: any): string
    return checked(native.struct_pack({ layout = text_of(layout, 1, "pack"), ... }))
end

-- Returns the values, and the position after them.
function struct.unpack(layout: any, text: any, position: any): ...any
    local found = checked(native.struct_unpack({
        layout = text_of(layout, 1, "unpack"), text = text_of(text, 2, "unpack"), position = tonumber(position or 1),
    }))
    return unpack(found)
end

function struct.size(layout: any): number
    return checked(native.struct_size(text_of(layout, 1, "size")))
end

-- The library `bit`. Unlike those of `bit32`, its results have a sign.

local bit: any = {}

local function signed(number: number): number
    return (number + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
end

for name, unsigned in { tobit = bit32.bor, bnot = bit32.bnot, band = bit32.band, bor = bit32.bor,
    bxor = bit32.bxor, bswap = bit32.byteswap } do
    bit[name] = function(...: number): number
        return signed(unsigned(...))
    end
end

for name, shift in { lshift = bit32.lshift, rshift = bit32.rshift, arshift = bit32.arshift,
    rol = bit32.lrotate, ror = bit32.rrotate } do
    bit[name] = function(number: number, count: number): number
        return signed(shift(number, count % 32))
    end
end

function bit.tohex(number: number, digits: number?): string
    local count = digits or 8
    local text = format(if count < 0 then "%08X" else "%08x", bit32.bor(number))
    return sub(text, 9 - math.min(math.abs(count), 8))
end

-- The standard libraries, without the functions that Luau adds.

local strings = keep(string, "byte char find format gmatch gsub len lower match rep reverse sub upper")
for _, name in { "find", "gmatch", "gsub", "match" } do
    local search = strings[name]
    strings[name] = function(text: any, pattern: any, ...: any): ...any
        if type(text) == "string" and type(pattern) == "string" and #text * #pattern > SEARCH_MAX then
            checked(native.reach("the text and the pattern are too long to search"))
        end
        return search(text, pattern, ...)
    end
end

strings.gfind = strings.gmatch

local tables = keep(table.clone(table), "concat foreach foreachi getn insert maxn remove")

-- Compares in Lua, where the limits are checked.
function tables.sort(list: any, is_less: any)
    sort(list, function(left: any, right: any): boolean
        return if is_less == nil then left < right else is_less(left, right)
    end)
end

local maths = keep(table.clone(math), [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod
    frexp huge ldexp log log10 max min modf pi pow rad random sin sinh sqrt tan tanh]])
maths.mod = math.fmod

-- Draws a seed for the next script first, so that this script cannot choose its numbers.
function maths.randomseed(seed: number)
    next_seed = next_seed or math.random(2 ^ 30)
    randomseed(seed)
end

-- Stops the script if a caught error is a lack of memory. Otherwise returns its arguments.
local function unless_limit(is_done: boolean, ...: any): ...any
    if not is_done and rawequal((...), "not enough memory") then
        checked(native.reach(...))
    end
    return is_done, ...
end

-- Returns the results of `pcall`, with the text in place of an error of `redis.call`.
local function caught(is_done: boolean, ...: any): ...any
    local problem = ...
    if not is_done and type(problem) == "table" and type(rawget(problem, "err")) == "string" then
        return false, problem.err
    end
    return is_done, ...
end

local globals: any = {
    _VERSION = "Lua 5.1", assert = assert, error = error, getmetatable = getmetatable,
    ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
    rawset = rawset, select = select, setmetatable = setmetatable, tonumber = tonumber,
    tostring = to_string, type = type,
    bit = bit, cjson = cjson, cmsgpack = cmsgpack, math = maths, redis = redis, server = redis,
    string = strings, struct = struct, table = tables,
}
globals._G = globals

function globals.unpack(list: any, first: any, last: any): ...any
    if type(list) ~= "table" then
        error(format("invalid argument #1 to 'unpack' (table expected, got %s)", type(list)), 2)
    elseif (tonumber(last) or rawlen(list)) - (tonumber(first) or 1) >= UNPACKED_MAX then
        error("too many results to unpack", 2)
    end
    return unpack(list, first, last)
end

function globals.pcall(...: any): ...any
    return caught(unless_limit(pcall(...)))
end

function globals.xpcall(run: any, handle: any, ...: any): ...any
    if type(handle) ~= "function" then
        error("bad argument #2 to 'xpcall' (function expected, got " .. type(handle) .. ")", 2)
    end
    local function handle_unless_limit(problem: any): any
        unless_limit(false, problem)
        return handle(problem)
    end
    return unless_limit(xpcall(run, handle_unless_limit, ...))
end

-- As in Redis, a missing global is an error. A missing function of a library is nil.
local lacking = { coroutine = true, load = true, loadstring = true, collectgarbage = true, gcinfo = true }
local function refuse_global(_: any, name: any)
    if lacking[name] then
        error(name .. " is not supported by Meridian", 2)
    end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end
setmetatable(inputs, table.freeze({ __index = refuse_global, __metatable = false }))

setmetatable(globals, { __index = inputs, __metatable = false })
for _, shared in { globals, bit, cjson, cmsgpack, maths, redis, strings, struct, tables, getmetatable("") } do
    native.freeze(shared)
end

-- Notes the line of the script at which an error is raised.
local function note_line(problem: any): any
    for level = 2, 8 do
        local source, number = debug.info(level, "sl")
        if source == "user_script" then
            line = number
            break
        end
    end
    return problem
end

-- Returns true and the script's result, or false, the error and its line.
local function run(script: () -> any, call: any, keys: { string }, arguments: { string }): ...any
    if next_seed then
        randomseed(next_seed)
    end
    inputs.KEYS, inputs.ARGV = keys, arguments
    command, line, log_entries, next_seed = call, nil, 0, nil
    local is_done, value = unless_limit(xpcall(script, note_line))
    if is_done or (type(value) == "userdata" and value ~= native.null) then
        return is_done, value
    elseif type(value) == "table" then
        local text = rawget(value, "err")
        value = if type(text) == "string" then sub(text, 1, ERROR_BYTES_MAX) else "ERR unknown error"
    else
        value = "ERR " .. sub(to_string(value), 1, ERROR_BYTES_MAX)
        value = gsub(value, "attempt to modify a readonly table$", "Attempt to modify a readonly table")
    end
    return false, value, line
end

return globals, run
