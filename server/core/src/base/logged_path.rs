//! The part of a request's path that may be logged. The keys of a placement stay in its regions,
//! and any node may get the request.

use crate::base::planted::{Bug, Planted};

/// Number of segments up to the bucket, as in `/v1/kv/users`.
const SEGMENTS: usize = 3;

/// Returns a path up to the end of a bucket that names a placement, and any other path whole. That
/// holds for an invalid bucket or route too.
pub fn loggable_path(path: &str, planted: Planted) -> &str {
    let marks = ["@", "%40", "%2540"].into_iter().filter_map(|mark| Some(path.find(mark)? + mark.len()));
    let is_in_bucket = |start: &usize| {
        let route = &path[path[..*start].find("/v1/").unwrap_or(0)..*start];
        route.split('/').filter(|segment| !segment.is_empty()).count() <= SEGMENTS
    };
    match marks.min().filter(is_in_bucket) {
        Some(start) if !planted.has(Bug::KeyInRequestLog) => {
            &path[..start + path[start..].bytes().take(2).take_while(u8::is_ascii_alphanumeric).count()]
        }
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_placements_are_left_out() {
        for (shown, hidden) in [
            ("/v1/kv/users@eu", "/ada@example.com"),
            ("/v1/inspect/users%40eu", "%2Fada"),
            ("//v1/kv//users%2540EU", "ada"),
            ("/proxy/v1/kv/users@", "/é"),
            ("/users@eu", "/v1/ada"),
            ("/v1/kv/users/ada@example.com/v1/a@eu/b", ""),
        ] {
            assert_eq!(loggable_path(&[shown, hidden].concat(), Planted::default()), shown);
        }
    }
}
