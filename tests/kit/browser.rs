//! Chromium without a window.

use meridian_harness::Program;
use std::env;
use std::path::Path;

/// The names that Chromium has on different systems.
const BROWSERS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// Returns the command for a browser that reaches only this machine.
///
/// # Panics
/// If none is installed.
pub fn command(profile: &Path) -> Program {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut programs =
        env::split_paths(&path).flat_map(|directory| BROWSERS.map(|name| directory.join(name)));
    let program = programs.find(|program| program.is_file());
    Program::new(program.expect("this test needs a browser: install the package `chromium`"))
        .words("--headless --disable-gpu --no-first-run --disable-background-networking")
        .words("--disable-component-update --disable-sync --no-proxy-server")
        .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
        .arg(format!("--user-data-dir={}", profile.display()))
        // Chromium refuses to run as root with its sandbox.
        .args(rustix::process::geteuid().is_root().then_some("--no-sandbox"))
        .with_children()
}
