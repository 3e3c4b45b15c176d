//! The shares of `memory-bytes`, and its default: the memory that the process may use.

use super::memory_limit;
use std::fs;
use std::path::Path;

/// Minimum of the option. A node with less memory takes the shares of this size.
pub(super) const MEMORY_BYTES_MIN: usize = 512 << 20;
/// The default if the memory is unknown.
const UNKNOWN_BYTES: usize = 1 << 30;
/// The cache takes this part of the memory. The rest is for the page cache, which holds the same
/// rows compressed, and for other nodes on the machine.
const CACHE_PART: usize = 16;
/// The memory of a node for each row that a command may touch, in bytes. A write takes a quarter.
const ROW_BYTES: usize = 8 << 10;
/// Lowest limit of touched keys, members and fields, at a node with little memory. The limit is one
/// for each 8 KiB of `memory-bytes`.
const UNIT_ROWS_MIN: usize = 100_000;
/// Minimum bytes of the default cache.
pub(super) const CACHE_BYTES_MIN: usize = 64 << 20;

/// The shares of `memory-bytes` for the buffers that have no option. Clients never get the rest,
/// which is for the database and for replication. A node with less than 512 MiB takes the shares of
/// that size. `meridian_memory_waiting` counts the requests that wait for a share.
///
/// A node can still exceed `memory-bytes`. The shares leave room for one kind of heavy load at a
/// time. Each connection takes up to about 200 KiB beside them, and each peer has its own buffers.
/// Some replies are counted only when they exist: those that a script makes up, those of writes at
/// another node, those that are joined from spread data, and answers over HTTP. If Redis replies
/// fill their share twice, a connection that adds one is closed.
#[derive(Clone, Copy, Debug)]
pub struct MemoryShares {
    /// The value of `memory-bytes`.
    pub all: usize,
    /// Redis requests that are arriving or running. At the limit large ones are read one at a time,
    /// the oldest first.
    pub requests: usize,
    /// The data and the replies of Redis commands that run at the node. At the limit large ones
    /// wait, the oldest first. An eighth is kept for commands of up to 4 MiB.
    pub replies: usize,
    /// The replies of other nodes to this node's Redis clients. At the limit large reads wait.
    pub relayed: usize,
    /// Writes that wait for a sync. At the limit further writes wait.
    pub turns: usize,
    /// Messages that wait for subscribers. At the limit the slowest subscribers are closed.
    pub messages: usize,
    /// The keys that Redis clients track, at 32 bytes each. At the limit the largest caches are
    /// dropped.
    pub tracked: usize,
    /// Events that wait for watchers. At the limit the slowest watcher is closed, and can resume.
    /// If `http-bytes-in-flight-max` is set, it is this limit too.
    pub events: usize,
    /// The writes of one command, MULTI or script to a queue database. A node has about eight
    /// copies of them for a moment. At the limit they are undone.
    pub queue_unit: usize,
    /// The number of rows that one touches in any database. At the limit it is undone too.
    pub unit_rows: usize,
}

impl MemoryShares {
    /// Divides the memory. `events` is the size that an option gives to that share.
    pub(super) fn of(all: usize, events: Option<usize>) -> MemoryShares {
        let part = |part: usize| all.max(MEMORY_BYTES_MIN) / part;
        MemoryShares {
            all,
            requests: part(16),
            replies: part(4),
            relayed: part(8),
            turns: part(32).min(128 << 20),
            messages: part(16).min(256 << 20),
            tracked: part(12).min(256 << 20),
            events: events.unwrap_or(part(32).min(64 << 20)),
            queue_unit: part(32).min(64 << 20),
            unit_rows: part(ROW_BYTES).clamp(UNIT_ROWS_MIN, meridian_redis::job::UNIT_ROWS_MAX),
        }
    }
}

/// Returns the default of `--memory-bytes`.
pub(super) fn memory_bytes() -> usize {
    memory_bytes_of(&|path| fs::read_to_string(path).ok())
}

/// Returns that default for the files of a system. Any of them may be missing.
pub(super) fn memory_bytes_of(read: &dyn Fn(&Path) -> Option<String>) -> usize {
    memory_limit::bytes("MemTotal", read).unwrap_or(UNKNOWN_BYTES)
}

/// Returns the default of `--cache-bytes`.
pub(super) fn cache_bytes(memory_bytes: usize) -> usize {
    (memory_bytes / CACHE_PART).max(CACHE_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache_mib(files: &[(&str, &str)]) -> usize {
        let read = |path: &Path| files.iter().find(|file| path == file.0).map(|file| file.1.into());
        cache_bytes(memory_bytes_of(&read)) >> 20
    }

    #[test]
    fn the_cache_follows_the_lowest_limit_of_machine_and_control_groups() {
        let machine = ("/proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");
        let version_2 = ("/proc/self/cgroup", "0::/a/b\n");
        let version_1 = ("/proc/self/cgroup", "5:cpu:/x\n4:memory:/docker/x\n0::/\n");
        let unlimited = ("/sys/fs/cgroup/a/b/memory.max", "max\n");
        assert_eq!(cache_mib(&[]), 64);
        assert_eq!(cache_mib(&[machine, version_2, unlimited]), 1024);
        for (groups, file, limit, expected) in [
            (version_2, "/sys/fs/cgroup/a/memory.max", "4294967296\n", 256),
            (version_2, "/sys/fs/cgroup/a/b/memory.high", "268435456\n", 64),
            (version_1, "/sys/fs/cgroup/memory/memory.limit_in_bytes", "2147483648\n", 128),
            (version_1, "/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n", 1024),
        ] {
            assert_eq!(cache_mib(&[machine, groups, unlimited, (file, limit)]), expected, "{file}");
        }
    }

    #[test]
    fn the_free_memory_of_a_container_is_at_most_its_limit() {
        let read = |path: &Path| match path.to_str()? {
            "/proc/meminfo" => Some("MemTotal: 67108864 kB\nMemAvailable: 33554432 kB\n".into()),
            "/proc/self/cgroup" => Some("0::/\n".into()),
            "/sys/fs/cgroup/memory.max" => Some("4294967296\n".into()),
            _ => None,
        };
        assert_eq!(memory_limit::bytes("MemAvailable", &read), Some(4 << 30));
        let on_the_host = |path: &Path| if path.starts_with("/sys") { None } else { read(path) };
        assert_eq!(memory_limit::bytes("MemAvailable", &on_the_host), Some(32 << 30));
    }
}
