//! The two sizes of the tests that take long.

/// Returns `short` in CI, and `full` in `make test-full`, which sets `MERIDIAN_FULL_SIZE`.
pub fn sized<T>(short: T, full: T) -> T {
    if std::env::var_os("MERIDIAN_FULL_SIZE").is_some() { full } else { short }
}
