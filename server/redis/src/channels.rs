//! The names of channels within and between nodes. Shard channels are a second set of names, which
//! patterns do not match. They travel as ordinary channels with a reserved beginning.

use crate::error::Error;
use meridian_core::base::name::KEY_BYTES_MAX;

/// The database as whose keys channels count for rights.
pub const CHANNELS: u8 = 0;
/// The beginning of the inner name of a shard channel. It is not valid UTF-8.
const SHARD: &[u8] = b"\xff\0shard\0";

/// Returns the inner name for the name that a client gives to a channel or a shard channel.
///
/// # Errors
/// The name is too long, or has the reserved beginning.
pub fn inner_name(name: &[u8], is_shard: bool) -> Result<Vec<u8>, Error> {
    let start = if is_shard { SHARD } else { &[] };
    let bytes_max = KEY_BYTES_MAX - start.len();
    if name.len() > bytes_max {
        return Err(Error::Size(format!("ERR channel too long: the limit is {bytes_max} bytes").into()));
    } else if !is_shard && name.starts_with(SHARD) {
        return Err(format!("ERR a channel cannot begin with \"{}\"", SHARD.escape_ascii()).into());
    }
    Ok([start, name].concat())
}

/// Returns the name that clients know, and true if it is that of a shard channel.
pub fn outer_name(inner: &[u8]) -> (&[u8], bool) {
    inner.strip_prefix(SHARD).map_or((inner, false), |name| (name, true))
}
