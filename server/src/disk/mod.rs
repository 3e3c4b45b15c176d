//! Storage: the RocksDB database, and the data directory around it.
//!
//! Before a node opens its database for writing, it opens it read-only, reads the write-ahead log
//! (WAL), and compares the sequence number with `SYNCED`. After *damage*, a node with peers
//! replaces the database, and one without peers refuses to start. `server/tests/damage` tests these
//! cases:
//!
//! | what happened | result |
//! |---|---|
//! | another process holds the directory; it has files but no `FORMAT`; `FORMAT` is newer; `NODE` has another name | refused |
//! | `NODE`, `FORMAT` or both copies in `SYNCED` are invalid | refused |
//! | the process was killed, also while it created the database | starts with all that was synced |
//! | beyond `SYNCED`, the WAL or the last record of the manifest has zeros, holes or wrong bytes | starts, warns, and catches up before it is ready, votes or sells |
//! | the WAL has those up to `SYNCED` | damage |
//! | `db/`, a column family, a WAL file, a table or the manifest is missing, shortened or damaged | damage |
//! | `Meta` rows are damaged, the logs and the number of applied deltas disagree, or `DAMAGED` exists | damage |
//! | a bit in a table has flipped | the read writes `DAMAGED`; the node restarts itself if peers have the data, and otherwise serves the rest |
//! | a compaction reads a damaged block | the node stops; with peers it restarts itself |
//! | the operating system cannot read or write a file | no damage: the node stops, or does not start |

pub mod rocks;
pub mod data_dir;
pub mod reclaimer;
