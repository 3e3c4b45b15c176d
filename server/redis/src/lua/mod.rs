//! Scripts. They run on Luau, which can stop a script at a deadline, with the libraries,
//! conversions and errors of Redis's Lua 5.1.

mod script;
mod limits;
mod values;
mod json;
mod machine;
#[cfg(test)]
mod tests;

pub use limits::TIME_MAX;
pub use machine::run;
pub use script::{Script, ScriptCache};
