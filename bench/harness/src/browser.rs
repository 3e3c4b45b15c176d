//! Chromium without a window.

use crate::program::Program;
use std::env;
use std::ffi::OsString;
use std::path::Path;

/// The names that Chromium has on different systems.
const BROWSERS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// Returns the command for a browser that reaches only this machine.
///
/// # Panics
/// If none is installed.
pub fn command(profile: &Path) -> Program {
    let words = command_line(profile);
    Program::new(&words[0]).args(&words[1..]).with_children()
}

/// Returns the path of that browser, and then its arguments.
pub(crate) fn command_line(profile: &Path) -> Vec<OsString> {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut programs =
        env::split_paths(&path).flat_map(|directory| BROWSERS.map(|name| directory.join(name)));
    let program = programs.find(|program| program.is_file());
    let program = program.expect("this test needs a browser: install the package `chromium`");
    let profile = format!("--user-data-dir={}", profile.display());
    let mut arguments = vec!["--headless", "--disable-gpu", "--no-first-run", &profile];
    arguments.extend(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
    arguments.extend(["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]);
    // Chromium refuses to run as root with its sandbox.
    arguments.extend(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
    [program.into()].into_iter().chain(arguments.into_iter().map(OsString::from)).collect()
}
