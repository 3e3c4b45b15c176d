//! Compresses the OpenAPI document, so that it takes a tenth of the room in the binary.

use std::env;
use std::error::Error;
use std::fs;
use std::path::PathBuf;

const DOCUMENT: &str = "src/http/openapi/openapi.json";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={DOCUMENT}");
    let text = fs::read(DOCUMENT)?;
    let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(text.len()));
    zstd_safe::compress(&mut compressed, &text, 9).map_err(zstd_safe::get_error_name)?;
    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    Ok(fs::write(directory.join("openapi.json.zst"), compressed)?)
}
