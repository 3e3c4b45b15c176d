//! The hash that names a compiled archive in the cache.

use anyhow::{Result, ensure};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Hashes the compiler's version, all its arguments, and further inputs. The arguments include
/// `CXXFLAGS`, so an archive for one processor never reaches a package for others.
pub(crate) fn hash(compiler: &cc::Tool, inputs: &[String]) -> Result<u64> {
    let version = compiler.to_command().arg("--version").output()?;
    ensure!(version.status.success(), "{} does not run", compiler.path().display());
    let mut hasher = DefaultHasher::new();
    (version.stdout, compiler.args(), inputs).hash(&mut hasher);
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_argument_of_the_compiler_changes_the_key() {
        let key = |level: u32, flags: &[&str], input: &str| {
            let target = "x86_64-unknown-linux-gnu";
            let mut build = cc::Build::new();
            build.cpp(true).host(target).target(target).cargo_metadata(false).opt_level(level).flags(flags);
            hash(&build.try_get_compiler().unwrap(), &[input.into()]).unwrap()
        };
        assert_eq!(key(2, &[], "a"), key(2, &[], "a"));
        for other in [key(0, &[], "a"), key(2, &["-DNATIVE"], "a"), key(2, &[], "b")] {
            assert_ne!(key(2, &[], "a"), other);
        }
    }
}
