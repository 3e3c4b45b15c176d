//! Scripts. They run on Luau, which can stop a script at a limit, with the libraries,
//! conversions and errors of Redis's Lua 5.1.

mod limits;
mod checkpoints;
mod script;
mod values;
mod json;
mod msgpack;
mod structs;
mod machine;
#[cfg(test)]
mod tests;

pub(crate) use limits::READER_TIME_MAX;
pub use limits::{ScriptTime, TIME_USUAL, charge, is_running, reached_limit};
pub use machine::{rehearse, run};
pub use script::{Script, ScriptCache};
