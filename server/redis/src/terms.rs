//! The terms on which a client's commands run. They travel with the commands, so that the node
//! which runs a script can check each of its accesses.

use crate::error::Error;
use meridian_core::base::name::Bucket;

/// The beginning of the error for a value beyond the limit.
pub const VALUE_TOO_LARGE: &str = "ERR value too large";

/// The rights and limits of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The databases that the client may read, one bit for each.
    pub reads: u32,
    /// The databases that it may write.
    pub writes: u32,
    /// The prefix of the keys and channels that it may use.
    pub prefix: Vec<u8>,
    /// Maximum size of a value, in bytes.
    pub value_bytes_max: usize,
}

impl Terms {
    /// Returns the terms of a client that may use all keys.
    pub fn unlimited(value_bytes_max: usize) -> Terms {
        Terms { reads: u32::MAX, writes: u32::MAX, prefix: Vec::new(), value_bytes_max }
    }

    /// True if the client may read a key.
    pub fn may_read(&self, database: u8, key: &[u8]) -> bool {
        self.reads & (1 << database) != 0 && key.starts_with(&self.prefix)
    }

    /// Checks the right to read or write all keys of a database that begin with `start`.
    pub(crate) fn check(&self, database: u8, start: &[u8], writes: bool) -> Result<(), Error> {
        let (databases, right) = if writes { (self.writes, "write") } else { (self.reads, "read") };
        if databases & (1 << database) == 0 {
            let bucket = Bucket::of_database(database);
            Err(format!("NOPERM the token does not allow `{right}` in the bucket `{}`", bucket.as_str())
                .into())
        } else if start.starts_with(&self.prefix) {
            Ok(())
        } else {
            Err(format!("NOPERM the token is limited to the prefix \"{}\"", self.prefix.escape_ascii())
                .into())
        }
    }

    /// Checks the length of a value.
    pub(crate) fn check_value(&self, bytes: usize) -> Result<(), Error> {
        if bytes > self.value_bytes_max {
            let limit = self.value_bytes_max;
            return Err(Error::Size(
                format!("{VALUE_TOO_LARGE}: the limit is {limit} bytes (--value-bytes-max)").into(),
            ));
        }
        Ok(())
    }
}
