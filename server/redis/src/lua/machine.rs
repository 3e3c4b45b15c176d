//! The Lua state of a thread, and the run of one script on it.

use std::cell::Cell;
use std::collections::HashMap;

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Error, Function, Lua, LuaOptions, Result, StdLib, Table, Value, VmState};

use super::limits::{self, MEMORY_BYTES_MAX, ScriptTime, check_limits, failure, reach};
use super::script::{Script, sha1_hex};
use super::values::{list, string, to_lua, to_reply, to_words};
use super::{json, msgpack, structs};
use crate::reply::Reply;

/// Maximum memory of a state between two scripts. A larger state is replaced, so that compiled
/// functions and garbage take little of the next script's memory.
const IDLE_BYTES_MAX: usize = 16 << 20;
/// Maximum memory of a state in a rehearsal, and between two of them. Many threads may have one.
const REHEARSAL_BYTES_MAX: [usize; 2] = [4 << 20, 1 << 20];

/// A function that `sandbox.luau` calls. It raises the error as a string.
type Native = fn(&Lua, &Value) -> Result<Value>;

const NATIVES: [(&str, Native); 11] = [
    ("encode", json::encode),
    ("decode", |lua, text| json::decode(lua, &bytes_of(text)?)),
    ("pack", |lua, values| msgpack::pack(lua, table_of(values)?)),
    ("unpack", |lua, input| {
        let input = table_of(input)?;
        msgpack::unpack(lua, &bytes_of(&input.raw_get("text")?)?, input.raw_get("limit")?)
    }),
    ("struct_pack", |lua, input| {
        let input = table_of(input)?;
        structs::pack(lua, &bytes_of(&input.raw_get("layout")?)?, input)
    }),
    ("struct_unpack", |lua, input| {
        let input = table_of(input)?;
        let (layout, text) = (bytes_of(&input.raw_get("layout")?)?, bytes_of(&input.raw_get("text")?)?);
        structs::unpack(lua, &layout, &text, &input.raw_get("position")?)
    }),
    ("struct_size", |_, layout| structs::size(&bytes_of(layout)?)),
    ("sha1hex", |lua, text| string(lua, sha1_hex(&bytes_of(text)?).as_bytes())),
    ("log", log),
    ("reach", |_, text| Err(reach(String::from_utf8_lossy(&bytes_of(text)?)))),
    // `table.freeze` refuses a table whose metatable is hidden.
    ("freeze", |_, table| table_of(table).map(|table| table.set_readonly(true)).map(|()| Value::Nil)),
];

thread_local! {
    static MACHINE: Cell<Option<Box<Machine>>> = const { Cell::new(None) };
    static IS_REHEARSAL: Cell<bool> = const { Cell::new(false) };
}

/// Runs a function in which scripts log nothing, and get little memory.
pub fn rehearse<T>(run: impl FnOnce() -> T) -> T {
    IS_REHEARSAL.set(true);
    let result = run();
    IS_REHEARSAL.set(false);
    result
}

/// A function that runs the command of a `redis.call`. It returns `None` to stop the script.
type RunCall<'a> = &'a mut dyn FnMut(Vec<Vec<u8>>) -> Option<Reply>;

/// Runs a script and returns its reply, which may be an error. Adds its time to `time`.
///
/// # Errors
/// Returns the text of an error if the script has reached a limit, or `call` has stopped it.
pub fn run(
    script: &Script,
    keys: &[Vec<u8>],
    arguments: &[Vec<u8>],
    time: &mut ScriptTime,
    call: RunCall<'_>,
) -> std::result::Result<Reply, String> {
    let machine = MACHINE.take().map_or_else(Machine::new, Ok);
    let mut machine = machine.map_err(|error| format!("ERR cannot start Lua: {}", message(&error)))?;
    let [bytes_max, idle_bytes_max] =
        if IS_REHEARSAL.get() { REHEARSAL_BYTES_MAX } else { [MEMORY_BYTES_MAX, IDLE_BYTES_MAX] };
    machine
        .lua
        .set_memory_limit(bytes_max)
        .map_err(|error| format!("ERR cannot start Lua: {}", message(&error)))?;
    // The sandbox catches the errors of the script. Only those of limits get past it.
    let run = || machine.run(script, keys, arguments, call).map_err(|error| reach(message(&error))).ok();
    let reply = limits::within(time, run);
    if machine.lua.used_memory() + machine.text_bytes <= idle_bytes_max {
        MACHINE.set(Some(machine));
    }
    let reply = reply.map_err(|limit| format!("ERR {limit} script: {}.", script.sha()))?;
    Ok(reply.expect("a script without a reply has reached a limit"))
}

struct Machine {
    /// The globals of all scripts. They are read-only.
    globals: Table,
    /// The function of `sandbox.luau` that runs a script.
    entry: Function,
    /// The loaded scripts by their text.
    functions: HashMap<Vec<u8>, Function>,
    /// The length of those texts.
    text_bytes: usize,
    lua: Lua,
}

impl Machine {
    fn new() -> Result<Box<Machine>> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::BIT | StdLib::DEBUG;
        // A panic in a command must end the process, although the script calls it with `pcall`.
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let natives = lua.create_table()?;
        natives.raw_set("null", Value::NULL)?;
        for (name, native) in NATIVES {
            let function = lua.create_function(move |lua, argument: Value| match native(lua, &argument) {
                Ok(value) => Ok((value, None)),
                Err(error) => Ok((Value::Nil, Some(message(&note_memory(error))))),
            })?;
            natives.raw_set(name, Value::Function(function))?;
        }
        // Without line numbers, no error points into the sandbox.
        let sandbox =
            Compiler::new().set_debug_level(0).compile(include_bytes!("sandbox.luau").as_slice())?;
        let (globals, entry) = load(&lua, "=sandbox", &sandbox, lua.globals())?.call(natives)?;
        lua.set_interrupt(|_| check_limits().map(|()| VmState::Continue));
        Ok(Box::new(Machine { globals, entry, functions: HashMap::new(), text_bytes: 0, lua }))
    }

    /// Returns the loaded script, or the reply if it does not compile.
    fn function(&mut self, script: &Script) -> Result<std::result::Result<Function, Reply>> {
        if let Some(function) = self.functions.get(script.text()) {
            return Ok(Ok(function.clone()));
        }
        // The scripts of a `MULTI` share their time, and the compiler cannot be stopped.
        check_limits()?;
        let bytecode = match script.bytecode() {
            Ok(bytecode) => bytecode,
            Err(reply) => return Ok(Err(reply)),
        };
        let function = load(&self.lua, "@user_script", bytecode, self.globals.clone())?;
        self.functions.insert(script.text().into(), function.clone());
        self.text_bytes += script.text().len();
        Ok(Ok(function))
    }

    fn run(
        &mut self,
        script: &Script,
        keys: &[Vec<u8>],
        arguments: &[Vec<u8>],
        call: RunCall<'_>,
    ) -> Result<Reply> {
        let function = match self.function(script)? {
            Ok(function) => function,
            Err(reply) => return Ok(reply),
        };
        let lua = &self.lua;
        let strings = |words: &[Vec<u8>]| list(lua, &mut words.iter().map(|word| string(lua, word)));
        let (is_done, value, line): (bool, Value, Option<u32>) = lua.scope(|scope| {
            let command = scope.create_function_mut(|lua, (words, count): (Table, usize)| {
                let reply = to_words(&words, count).map_or_else(Some, &mut *call);
                let reply = reply.ok_or_else(|| reach("a command has stopped the script"))?;
                Ok((to_lua(lua, &reply).map_err(note_memory)?, matches!(reply, Reply::Error(_))))
            })?;
            self.entry.call((function, command, strings(keys)?, strings(arguments)?))
        })?;
        if is_done {
            return to_reply(value);
        }
        let text = match value {
            Value::Error(error) => return Err(*error),
            other => String::from_utf8_lossy(&bytes_of(&other)?).into_owned(),
        };
        let place = line.map(|line| format!(", on @user_script:{line}")).unwrap_or_default();
        Ok(Reply::error(format!("{text} script: {}{place}.", script.sha())))
    }
}

/// Loads the compiler's output. A client's bytes must never be taken for it.
fn load(lua: &Lua, name: &str, bytecode: &[u8], globals: Table) -> Result<Function> {
    lua.load(bytecode).set_name(name).set_mode(ChunkMode::Binary).set_environment(globals).into_function()
}

/// Logs a list of a level and a text. The text is quoted, so that it cannot forge a line.
fn log(_: &Lua, entry: &Value) -> Result<Value> {
    let entry = table_of(entry)?;
    let text = bytes_of(&entry.raw_get(2_usize)?)?;
    let text = String::from_utf8_lossy(&text);
    match entry.raw_get(1_usize)? {
        _ if IS_REHEARSAL.get() => {}
        Value::Integer(3) => tracing::warn!("a script logs {text:?}"),
        Value::Integer(2) => tracing::info!("a script logs {text:?}"),
        _ => tracing::debug!("a script logs {text:?}"),
    }
    Ok(Value::Nil)
}

fn bytes_of(value: &Value) -> Result<mlua::BorrowedBytes> {
    value.as_string().map(mlua::LuaString::as_bytes).ok_or_else(|| failure("a string is expected"))
}

fn table_of(value: &Value) -> Result<&Table> {
    value.as_table().ok_or_else(|| failure("a table is expected"))
}

/// Takes a lack of memory for the limit that it is.
fn note_memory(error: Error) -> Error {
    if let Error::MemoryError(text) = error { reach(text) } else { error }
}

/// Returns the cause of an error, without a traceback.
fn message(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => message(cause),
        Error::RuntimeError(text) | Error::MemoryError(text) => text.clone(),
        other => other.to_string(),
    }
}
