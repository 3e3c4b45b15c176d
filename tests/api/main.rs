//! The HTTP API, the command line and the Rust client, against the quick build. No test here
//! asserts a time, or needs a program that a bare Debian lacks.

#![cfg_attr(debug_assertions, allow(dead_code, reason = "only `make check` runs the `heavy_` tests"))]

mod abuse;
mod backup;
mod bounded;
mod cli;
mod cli_guesses;
mod contents;
mod documents;
mod edit;
mod elements;
mod http_buckets;
mod http_inspect;
mod http_kv;
mod http_limits;
mod http_listing;
mod http_types;
mod large_values;
mod sdk;
mod shortcut;
mod sorted;
mod strong;
mod three_nodes;
mod together;
mod transfer;
mod typed_input;
