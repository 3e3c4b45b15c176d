//! All decoders of the server, with their checks, for tests and fuzzers. They read frames, hellos
//! and requests of peers, tokens, requests of clients, options, and files of a node. The
//! decoders of the core are in the test kit.

use crate::auth;
use crate::config;
use crate::decoder::Decoder;
use crate::disk::data_dir;
use crate::http;
use crate::identity;
use crate::peers;
use crate::resp;
use crate::service;
use crate::token;

/// Returns all decoders of the server.
pub fn all() -> Vec<Decoder> {
    [
        &peers::DECODERS[..],
        &token::DECODERS,
        &service::decoders::DECODERS,
        &http::DECODERS,
        &resp::decoders::DECODERS,
        &data_dir::DECODERS,
        &http::head_decoders::DECODERS,
        &auth::decoders::DECODERS,
        &config::decoders::DECODERS,
        &identity::decoders::DECODERS,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_tests::decoders::{Target, short_run};

    /// Number of mutated inputs for each decoder.
    const MUTATIONS: u64 = 50_000;
    /// The decoders that get a tenth of that, because they are slow without optimization.
    const SLOW: [&str; 6] =
        ["http-query", "http-header", "access-token", "config", "memory-limit", "identity"];

    #[test]
    fn no_bytes_break_a_decoder() {
        for Decoder { name, check, seeds, memory_per_byte } in all() {
            let target = Target { name, check, seeds, memory_per_byte };
            let found = meridian_tests::decoders::found(name);
            let mutations = if SLOW.contains(&name) { MUTATIONS / 10 } else { MUTATIONS };
            short_run(&target, &found, mutations, &|run| allocation_counter::measure(run).bytes_max);
        }
    }
}
