//! The planted bug of this process. Only a build for tests can have one.

use meridian_core::base::planted::{PLANTED_BUGS, Planted};
use std::env;
use std::sync::LazyLock;

/// Returns the bug that the variable `PLANTED_BUG` names.
pub(crate) fn planted() -> Planted {
    static NAMED: LazyLock<Planted> = LazyLock::new(|| match env::var("PLANTED_BUG") {
        Ok(name) => Planted::named(&name).expect("PLANTED_BUG names a bug"),
        Err(_) => Planted::default(),
    });
    if PLANTED_BUGS { *NAMED } else { Planted::default() }
}
