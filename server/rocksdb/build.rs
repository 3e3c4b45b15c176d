//! Compiles RocksDB from the sources in `librocksdb-sys`.
//!
//! That crate compiles 343 files one by one, which takes 16 minutes on two cores, because every
//! file includes the same large headers. Here each compiler run gets a group of files, and all of
//! them take 5 minutes. `.cargo/config.toml` sets `ROCKSDB_LIB_DIR`, so `librocksdb-sys` itself
//! compiles nothing.
//!
//! The archive is kept in the user's cache directory and is shared by all clones. The quick build
//! has an unoptimized one of its own.

mod cache_key;
#[path = "../src/config/memory_limit.rs"]
mod memory_limit;

use anyhow::{Context as _, Result};
use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::SystemTime;

/// Number of compiler runs. Fewer runs take less time and more memory: with 7, up to 2.5 GB each.
const GROUPS: usize = 7;
/// Maximum number of compilers that run at a time.
const JOBS_MAX: usize = 4;
/// Sources that nothing in Meridian calls, by the beginning of their path, and the exceptions. The
/// linker drops the functions of the C API that refer to them.
const UNUSED: [&str; 13] = [
    "db/experimental.cc",
    "test_util/",
    "tools/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/cassandra/",
    "utilities/checkpoint/",
    "utilities/copy_engine/",
    "utilities/fault_injection",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/transactions/",
];
const USED: [&str; 1] = ["utilities/transactions/snapshot_checker.cc"];
/// Free memory for each compiler. With less, fewer of them run.
const JOB_MEMORY_BYTES: usize = 3 << 30;

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=arc4random.cc");
    let sources = PathBuf::from(variable("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    let mut compiler = compiler()?;
    let cache = cache()?.join(key(&sources, &compiler)?);
    // These paths differ between clones, so they are no part of the key.
    compiler.includes([sources.join("rocksdb/include"), sources.join("rocksdb"), sources.clone()]);
    compiler.include(variable("DEP_LZ4_INCLUDE")?);
    fs::create_dir_all(&cache)?;
    let archive = cache.join("librocksdb.a");
    // Another build may be compiling RocksDB right now: this one waits for it.
    let lock = File::create(cache.join("lock"))?;
    lock.lock()?;
    if !archive.exists() {
        let built = compile(&sources, &compiler)?;
        let partial = cache.join("librocksdb.a.partial");
        fs::copy(&built, &partial)?;
        // Cargo would run this script again for an archive that is newer than the run.
        File::options().write(true).open(&partial)?.set_modified(SystemTime::UNIX_EPOCH)?;
        fs::rename(&partial, &archive)?;
    }
    println!("cargo::rerun-if-changed={}", archive.display());
    link_statically(&compiler, &cache)?;
    println!("cargo::rustc-link-search=native={}", cache.display());
    Ok(())
}

/// Puts the static C++ library beside the archive. The linker finds it there before the shared one,
/// so that the binary runs where no C++ library is installed.
fn link_statically(compiler: &cc::Build, cache: &Path) -> Result<()> {
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" {
        return Ok(());
    }
    let output = compiler.try_get_compiler()?.to_command().arg("-print-file-name=libstdc++.a").output()?;
    let library = PathBuf::from(String::from_utf8(output.stdout)?.trim());
    let copy = cache.join("libstdc++.a");
    if !library.is_absolute() {
        println!("cargo::warning=no static libstdc++ found: the binary needs the shared one");
    } else if !copy.exists() {
        // A linker may be reading the directory.
        let partial = cache.join("libstdc++.a.partial");
        fs::copy(library, &partial)?;
        fs::rename(partial, copy)?;
    }
    Ok(())
}

/// Returns the C++ compiler with the options that RocksDB's own build uses.
fn compiler() -> Result<cc::Build> {
    // RocksDB's own build uses level 2, also where cargo uses level 3.
    let level = if variable("OPT_LEVEL")? == "0" { 0 } else { 2 };
    // `cc` tells cargo to run this script again when `CXXFLAGS` or a similar variable changes.
    let mut build = cc::Build::new();
    build
        .cpp(true)
        .std("c++20")
        .opt_level(level)
        .debug(false)
        .warnings(false)
        .flag("-include")
        .flag("cstdint")
        .define("LZ4", "1")
        .define("NDEBUG", "1")
        .define("HAVE_ALIGNED_NEW", None)
        .define("HAVE_UINT128_EXTENSION", None)
        .define("ROCKSDB_PLATFORM_POSIX", None)
        .define("ROCKSDB_LIB_IO_POSIX", None);
    if env::var("CARGO_CFG_TARGET_OS")? == "macos" {
        build.define("OS_MACOSX", None);
    } else {
        build
            .define("OS_LINUX", None)
            .define("ROCKSDB_SCHED_GETCPU_PRESENT", None)
            .define("ROCKSDB_AUXV_GETAUXVAL_PRESENT", None)
            .define("ROCKSDB_FALLOCATE_PRESENT", None)
            .define("ROCKSDB_RANGESYNC_PRESENT", None);
    }
    // Checksums in hardware. RocksDB does not detect instruction sets at run time, so it may use
    // only those of x86-64-v2. PCLMUL is not among them, and common virtual processors lack it.
    if env::var("CARGO_CFG_TARGET_ARCH")? == "x86_64" {
        build.flag("-msse4.2");
    }
    Ok(build)
}

/// Returns the directory below which archives are kept.
fn cache() -> Result<PathBuf> {
    let directory = match env::var_os("XDG_CACHE_HOME") {
        Some(directory) => PathBuf::from(directory),
        None => PathBuf::from(variable("HOME")?).join(".cache"),
    };
    Ok(directory.join("meridian/rocksdb"))
}

/// Returns a name that changes with everything that the archive depends on.
fn key(sources: &Path, compiler: &cc::Build) -> Result<String> {
    let inputs = [env::var("TARGET")?, fs::read_to_string("build.rs")?, fs::read_to_string("arc4random.cc")?];
    let hash = cache_key::hash(&compiler.try_get_compiler()?, &inputs)?;
    let version = sources.file_name().context("the sources lie in a directory")?.to_string_lossy();
    Ok(format!("{version}-{hash:016x}"))
}

/// Compiles all groups and returns the archive.
fn compile(sources: &Path, compiler: &cc::Build) -> Result<PathBuf> {
    yield_to_cargo();
    let out = PathBuf::from(variable("OUT_DIR")?);
    let groups = write_groups(sources, &out)?;
    let jobs = env::var("NUM_JOBS")?.parse::<usize>()?.min(jobs_in_memory()).clamp(1, JOBS_MAX);
    let next = AtomicUsize::new(0);
    let run = || -> Result<Vec<PathBuf>> {
        let mut objects = Vec::new();
        while let Some(group) = groups.get(next.fetch_add(1, Ordering::Relaxed)) {
            report(&format!("{}/{}", next.load(Ordering::Relaxed).min(groups.len()), groups.len()));
            objects.extend(compiler.clone().file(group).try_compile_intermediates()?);
        }
        Ok(objects)
    };
    let objects = thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|_| scope.spawn(run)).collect();
        let results = threads.into_iter().map(|thread| thread.join().expect("a compiler thread panicked"));
        results.collect::<Result<Vec<_>>>()
    })?;
    let mut archive = cc::Build::new();
    archive.cargo_metadata(false).objects(objects.concat()).try_compile("rocksdb")?;
    Ok(out.join("librocksdb.a"))
}

/// Lowers the priority of this process. The crates depend on each other, so a delay of one delays
/// the whole build. The groups of RocksDB fill the rest of the time.
fn yield_to_cargo() {
    let lowered = Command::new("renice").args(["-n", "10", "-p", &std::process::id().to_string()]).output();
    if !lowered.is_ok_and(|output| output.status.success()) {
        println!("cargo::warning=renice does not work: the first build takes a little longer");
    }
}

/// Returns how many compilers fit into the free memory, as far as it is known.
fn jobs_in_memory() -> usize {
    let free = memory_limit::bytes("MemAvailable", &|path| fs::read_to_string(path).ok());
    free.map_or(JOBS_MAX, |bytes| bytes / JOB_MEMORY_BYTES)
}

/// Writes files that include the sources, about the same number each.
fn write_groups(sources: &Path, out: &Path) -> Result<Vec<PathBuf>> {
    let list = fs::read_to_string(sources.join("rocksdb_lib_sources.txt"))?;
    let mut files: Vec<PathBuf> = list
        .split_whitespace()
        .filter(|file| *file != "util/build_version.cc")
        .filter(|file| USED.contains(file) || !UNUSED.iter().any(|unused| file.starts_with(unused)))
        .map(|file| sources.join("rocksdb").join(file))
        .collect();
    // `librocksdb-sys` has this file with the version filled in.
    files.push(sources.join("build_version.cc"));
    if env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        files.push(env::current_dir()?.join("arc4random.cc"));
    }
    let mut groups = Vec::new();
    for (number, files) in files.chunks(files.len().div_ceil(GROUPS)).enumerate() {
        let group = out.join(format!("group{number}.cc"));
        let includes = files.iter().map(|file| format!("#include \"{}\"\n", file.display()));
        fs::write(&group, includes.collect::<String>())?;
        groups.push(group);
    }
    Ok(groups)
}

/// Shows the progress on the terminal. Cargo hides what build scripts print.
fn report(progress: &str) {
    if let Ok(mut terminal) = File::options().write(true).open("/dev/tty") {
        // Progress is no reason to fail.
        let _ = writeln!(terminal, "\r\x1b[K\x1b[1;32m   Compiling\x1b[0m RocksDB {progress}");
    }
}

fn variable(name: &str) -> Result<OsString> {
    env::var_os(name).with_context(|| format!("{name} is not set"))
}
