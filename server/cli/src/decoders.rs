//! All decoders of the command line, with their checks, for tests and fuzzers. They read arguments,
//! files to import, backups, and the replies of a Redis server. None opens a connection.

use super::transfer::backup::decoders as backup;
use super::transfer::decoders as import;
use super::transfer::live::decoders as live;
use super::{args, connect};
use meridian_api::ttl;
#[cfg(not(test))]
use meridian_server::decoder::Decoder;
#[cfg(test)]
use meridian_tests::decoders::Target as Decoder;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// Returns all decoders of the command line.
pub fn all() -> Vec<Decoder> {
    let decoder = |name, check: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>, memory_per_byte| Decoder {
        name,
        check,
        seeds,
        memory_per_byte,
    };
    vec![
        // An import has buffers of a fixed size.
        decoder("import-export", import::export, import::exports, 16 << 10),
        decoder("import-records", import::records, import::files, 16 << 10),
        decoder("backup-part", backup::part, backup::parts, 1024),
        decoder("backup-increment", backup::increment, backup::increments, 1024),
        decoder("backup-manifest", backup::manifest, backup::manifests, 256),
        // The memory for a string, up to 32 MiB, is allocated before it arrives.
        decoder("source-reply", live::reply, live::replies, 4 << 20),
        decoder("source-text", live::text, live::texts, 64),
        decoder("cli-argument", argument, arguments, 256),
    ]
}

/// Parses a text as each kind of argument. Endpoints and times survive being written again.
fn argument(bytes: &[u8]) -> bool {
    let text = &String::from_utf8_lossy(bytes);
    let endpoints = connect::endpoint_list(text).unwrap_or_default();
    for endpoint in &endpoints {
        assert_eq!(endpoint.to_string().parse().as_ref(), Ok(endpoint));
    }
    let time =
        args::time_to_live(text).inspect(|time| assert_eq!(ttl::parse(&ttl::format(*time)), Some(*time)));
    !endpoints.is_empty()
        | time.is_ok()
        | connect::seconds(text).is_ok()
        | connect::parse_token(bytes).is_ok()
        | args::key_or_bucket(OsString::from_vec(bytes.into())).is_ok()
        | args::field(text).is_ok()
        | args::names(text).is_ok()
}

fn arguments() -> Vec<Vec<u8>> {
    let endpoints = "a:7480, HTTPS://[::1]:7443/\nhttp://b";
    [endpoints, "1w 2.5h", "5e-1", r#"{"token":"mdn_a"}"#, "b/k", "/a~1b/c", "eu=2, us=1"]
        .map(Vec::from)
        .into()
}

#[cfg(test)]
mod tests {
    use meridian_tests::decoders::{found, short_run};

    /// Number of mutated inputs for each decoder.
    const MUTATIONS: u64 = 5_000;

    #[test]
    fn no_bytes_break_a_decoder() {
        for target in super::all() {
            let found = found(target.name);
            short_run(&target, &found, MUTATIONS, &|run| allocation_counter::measure(run).bytes_max);
        }
    }
}
