//! Links the check of the processor, `processor.c`, into the binaries for Linux on x86-64, and lets
//! the linker fold identical functions if it can.

use std::env;
use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Keeps one copy of functions with the same code. LLD, gold and mold have this option; GNU ld and
/// Apple's linker refuse it.
const FOLD: &str = "-Wl,--icf=all";
/// Lets a string share the end of a longer one.
const SHARE_STRINGS: &str = "-Wl,-O2";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=processor.c");
    if env::var("CARGO_CFG_TARGET_ARCH")? == "x86_64" && env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        // Nothing refers to the check, so the linker would not take it from an archive.
        for object in cc::Build::new().file("processor.c").compile_intermediates() {
            println!("cargo::rustc-link-arg-bins={}", object.display());
        }
    }
    for argument in [FOLD, SHARE_STRINGS] {
        if linker_takes(argument)? {
            println!("cargo::rustc-link-arg-bins={argument}");
        }
    }
    Ok(())
}

/// True if an empty program links with this argument, and with the linker and the flags of this
/// build.
fn linker_takes(argument: &str) -> Result<bool, Box<dyn Error>> {
    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let source = directory.join("empty.rs");
    fs::write(&source, "fn main() {}\n")?;
    let mut rustc = Command::new(env::var_os("RUSTC").ok_or("RUSTC is not set")?);
    rustc.arg(source).arg("--out-dir").arg(directory).args(["--target", &env::var("TARGET")?]);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split('\x1f').filter(|flag| !flag.is_empty()));
    Ok(rustc.arg(format!("-Clink-arg={argument}")).output()?.status.success())
}
