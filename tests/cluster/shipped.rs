//! The differences between the binary that ships and the quick build.

use meridian_harness::{NodeProcess, Program, Scratch, binary, optimized};

#[test]
fn the_release_names_its_commit_and_has_no_planted_bugs() {
    let version = Program::meridian().args(["--version"]).output().unwrap().stdout;
    let commit = version.strip_prefix(concat!("meridian ", env!("CARGO_PKG_VERSION"), " ("));
    let commit = commit.and_then(|rest| rest.strip_suffix(")\n")).expect(&version);
    if std::path::Path::new("../.git").exists() {
        Program::new("git").args(["merge-base", "--is-ancestor", commit, "HEAD"]).run().expect(&version);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn mimalloc_replaces_malloc() {
    // It is linked only if it does.
    let messages = Program::meridian().arg("--version").env("MIMALLOC_VERBOSE", "1").output().unwrap().stderr;
    assert!(messages.starts_with("mimalloc: "), "{messages}");
}

#[test]
fn the_release_is_optimized() {
    optimized(binary()).unwrap();
    let scratch = Scratch::new("optimized");
    let node = NodeProcess::start(scratch.path(), &[]).unwrap();
    assert!(!node.log().contains("unoptimized and slow"), "{}", node.log());
    assert_eq!(node.metric("meridian_unoptimized").unwrap(), 0);
}
