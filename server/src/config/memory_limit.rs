//! The memory that this process may use. The build script of RocksDB includes this file too.

use std::path::Path;

/// Returns a field of `/proc/meminfo` in bytes, or the limit of a control group if that is lower.
/// `read` returns the files of the system, any of which may be missing.
pub(super) fn bytes(field: &str, read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let line = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse::<usize>().ok()?.checked_mul(1024)
    });
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().filter_map(|line| group_limit(line, read));
    limits.chain(machine).min()
}

/// Returns the lowest limit of the control group in a line of `/proc/self/cgroup`, and of the
/// groups above it. In a container only the topmost directory may exist.
fn group_limit(line: &str, read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
    let (root, files) = match controllers {
        "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
        "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..]),
        _ => return None,
    };
    let directories = Path::new(group).ancestors().map(|group| Path::new(root).join(group));
    let paths = directories.flat_map(|directory| files.iter().map(move |file| directory.join(file)));
    // A group without a limit has the word `max`.
    paths.filter_map(|path| read(&path)?.trim().parse().ok()).min()
}
