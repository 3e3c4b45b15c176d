//! The commands whose first argument names a subcommand, like CLIENT LIST.

use meridian_redis::error::{Error, quoted};

/// Returns the name of a subcommand in lower case, and its arguments.
pub(super) fn subcommand(words: &[Vec<u8>]) -> (String, &[Vec<u8>]) {
    (quoted(&words[1]).to_ascii_lowercase(), &words[2..])
}

/// Returns the error for a subcommand that is not in `supported`, or has wrong arguments.
pub(super) fn bad_subcommand(words: &[Vec<u8>], supported: &[&str]) -> Error {
    let command = quoted(&words[0]).to_ascii_lowercase();
    let (name, _) = subcommand(words);
    if supported.contains(&name.as_str()) {
        return Error::arity(&format!("{command}|{name}"));
    }
    let supported = format!("{command} {}", supported.join(", ")).to_ascii_uppercase();
    format!("ERR unknown subcommand '{}': it is not supported, Meridian has {supported}", quoted(&words[1]))
        .into()
}
