//! The commands of Redis that Meridian refuses, with the reasons.

use crate::error::{Error, quoted};
use std::fmt::Write as _;

/// Maximum number of bytes of the arguments in the error for an unknown command.
const ARGUMENTS_BYTES_MAX: usize = 128;

/// The reasons, each with the names of its commands.
pub const REASONS: [(&str, &str); 5] = [
    (
        "geographic indexes are not supported",
        "geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore",
    ),
    ("functions are not supported: use EVAL", "fcall fcall_ro function"),
    (
        "administration is not supported on this port: use the command `meridian`",
        "acl bgrewriteaof bgsave debug dump failover lastsave migrate module monitor object psync replconf \
         replicaof restore save shutdown slaveof swapdb sync waitaof",
    ),
    (
        "this operation on documents is not supported: use JSON.GET and JSON.SET, in a script if need be",
        "json.arrindex json.arrtrim json.clear json.debug json.mset json.nummultby \
         json.resp json.strappend json.strlen json.toggle",
    ),
    ("it is not supported by Meridian: compare in the client", "lcs"),
];

/// Returns the error for a command of Redis that Meridian lacks.
pub(crate) fn refusal(name: &[u8]) -> Option<Error> {
    let is_named = |other: &&str| name.eq_ignore_ascii_case(other.as_bytes());
    REASONS.iter().find_map(|(reason, names)| {
        let name = names.split(' ').find(is_named)?;
        Some(format!("ERR unsupported command '{name}': {reason}").into())
    })
}

/// Returns the error for a command that Redis lacks too.
pub(crate) fn unknown(words: &[Vec<u8>]) -> Error {
    let mut arguments = String::new();
    let mut bytes = 0;
    for word in &words[1..] {
        let Some(room @ 1..) = ARGUMENTS_BYTES_MAX.checked_sub(bytes) else { break };
        let length = word.iter().take(room).take_while(|byte| **byte != 0).count();
        write!(arguments, "'{}' ", quoted(&word[..length])).expect("a string takes any text");
        bytes += length + "'' ".len();
    }
    format!("ERR unknown command '{}', with args beginning with: {arguments}", quoted(&words[0])).into()
}
