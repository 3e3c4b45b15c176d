//! Finds the commit and the level of optimization for `--version`, and links the code that runs
//! before `main` into the binaries: `allocator.c`, and `processor.c` for Linux on x86-64.

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let given = env::var("SOURCE_COMMIT").ok().filter(|commit| !commit.is_empty());
    println!("cargo::rustc-env=COMMIT={}", given.or_else(checked_out).as_deref().unwrap_or("unknown commit"));
    println!("cargo::rustc-env=OPTIMIZATION={}", env::var("OPT_LEVEL")?);
    println!("cargo::rerun-if-changed=allocator.c");
    println!("cargo::rerun-if-changed=processor.c");
    let mut build = cc::Build::new();
    build.include(env::var("DEP_MIMALLOC_INCLUDE_DIR")?).file("allocator.c");
    if env::var("CARGO_CFG_TARGET_ARCH")? == "x86_64" && env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        build.file("processor.c");
    }
    // Nothing refers to this code, so the linker would not take it from an archive.
    for object in build.compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
    Ok(())
}

/// Returns the commit that is checked out, and asks to be run again when it changes.
fn checked_out() -> Option<String> {
    for name in ["HEAD", "logs/HEAD"] {
        let path = rev_parse(&["--git-path", name])?;
        // Cargo would take a missing file as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["--short=8", "HEAD"])
}

/// Asks git about this repository, and never one around it. Returns `None` for an unpacked archive.
fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(["--git-dir=../../.git", "rev-parse"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().into())
}
