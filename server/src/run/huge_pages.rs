//! Transparent huge pages, only for a node with much data.
//!
//! The allocator asks Linux for pages of 2 MiB. They make writes faster, but each thread uses only
//! a part of its first ones, which would add half to the memory of a small node.

use std::sync::atomic::{AtomicBool, Ordering};

/// Bytes of data, or of memtables and caches, from which a node uses huge pages.
const LARGE_BYTES: u64 = 32 << 20;

/// True while this module has switched them off.
static ARE_HELD_BACK: AtomicBool = AtomicBool::new(false);

/// Switches huge pages off for now, unless the operator has done so for good.
pub(super) fn hold_back() {
    ARE_HELD_BACK.store(switch(false), Ordering::Relaxed);
}

/// Allows huge pages again if the node has that many bytes.
pub(super) fn allow_at(bytes: u64) {
    if bytes >= LARGE_BYTES && ARE_HELD_BACK.swap(false, Ordering::Relaxed) {
        switch(true);
    }
}

/// Switches huge pages on or off. Returns true if that is a change.
#[cfg(target_os = "linux")]
fn switch(on: bool) -> bool {
    use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
    let switched = transparent_huge_pages_are_disabled().and_then(|are_off| {
        if are_off == on { disable_transparent_huge_pages(!on).map(|()| true) } else { Ok(false) }
    });
    switched.inspect_err(|error| tracing::debug!(%error, on, "cannot switch huge pages")).unwrap_or(false)
}

#[cfg(not(target_os = "linux"))]
fn switch(_on: bool) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_come_with_the_data_unless_they_were_off() {
        let are_on = || std::fs::read_to_string("/proc/self/status").unwrap().contains("THP_enabled:\t1");
        for is_allowed in [false, true] {
            switch(is_allowed);
            let were_on = are_on();
            hold_back();
            allow_at(LARGE_BYTES - 1);
            assert!(!are_on());
            allow_at(LARGE_BYTES);
            assert_eq!(are_on(), were_on);
        }
    }
}
