//! The size of a request, by which the driver limits a turn.

use meridian_core::base::path::Path;
use meridian_core::node::{Operation, Request};
use meridian_core::replica::write::Write;

/// Returns the approximate bytes that a write adds to the database.
pub(super) fn value_bytes(request: &Request) -> usize {
    // A write to a field also writes the maps on its path, each with its own path.
    fn path_bytes(path: &Path) -> usize {
        let bytes: usize = path.fields().iter().map(|field| field.as_bytes().len()).sum();
        bytes * path.fields().len()
    }
    fn write_bytes(write: &Write) -> usize {
        match write {
            Write::Put { value, .. } => value.len(),
            Write::Map(ops) => ops.iter().map(|op| write_bytes(&op.write) + path_bytes(&op.path)).sum(),
            Write::Sorted(ops) => ops.iter().filter_map(|op| op.member()).map(<[u8]>::len).sum(),
            other => other.element_values().map(<[u8]>::len).sum(),
        }
    }
    match &request.operation {
        Operation::Write(request) => write_bytes(&request.write),
        Operation::Read(_) => 0,
    }
}
