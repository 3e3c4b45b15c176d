//! The process's limit of open files, divided between the database and the clients. The database
//! must always be able to open its files, however many clients connect.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::LazyLock;

/// Number of open files that a node keeps for logs, listeners and the small files of its directory.
/// A quarter of the hard `ulimit -n` is for tables, and the rest limits the connections. Below
/// about 16,000 files the node warns.
const OTHER_FILES: usize = 192;
/// Limit beyond which more files are of no use.
const FILES_MAX: u64 = 1 << 24;

/// The shares of this process. The first use raises the limit as far as the system allows.
pub(crate) static FILES: LazyLock<FileShares> = LazyLock::new(|| {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    // `None` stands for no limit.
    let limit = if is_raised { maximum } else { current };
    FileShares::of(limit.unwrap_or(FILES_MAX).min(FILES_MAX) as usize)
});

/// Maximum numbers of open files, by their use.
pub(crate) struct FileShares {
    /// The limit of the process.
    pub(crate) all: usize,
    /// Table files. At the limit the least recently used is closed, and reopened by its next read.
    pub(crate) tables: usize,
    /// Sockets of clients in any state. Further ones are accepted when one is closed.
    pub(crate) sockets: usize,
    /// Sockets that are served.
    pub(crate) served: usize,
    /// Sockets that wait to be served. Further ones are refused at once.
    pub(crate) waiting: usize,
    /// Refused sockets that stay open until the client has read the answer. Further ones are closed
    /// without an answer.
    pub(crate) refused: usize,
}

impl FileShares {
    /// Divides a limit.
    pub(crate) fn of(all: usize) -> FileShares {
        let tables = (all / 4).min(16_384);
        let sockets = all - tables - OTHER_FILES.min(all / 2);
        let waiting = (sockets / 8).min(1_000);
        let refused = (sockets / 8).min(500);
        // These are on their way to the thread that serves or refuses them.
        let arriving = (sockets / 8).min(32);
        FileShares { all, tables, sockets, served: sockets - waiting - refused - arriving, waiting, refused }
    }
}
