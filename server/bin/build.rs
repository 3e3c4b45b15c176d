//! Links the check of the processor, `processor.c`, into the binaries for Linux on x86-64.

use std::env;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=processor.c");
    if env::var("CARGO_CFG_TARGET_ARCH")? == "x86_64" && env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        // Nothing refers to the check, so the linker would not take it from an archive.
        for object in cc::Build::new().file("processor.c").compile_intermediates() {
            println!("cargo::rustc-link-arg-bins={}", object.display());
        }
    }
    Ok(())
}
