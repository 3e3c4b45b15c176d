//! The runbook's steps for a deleted bucket, as they are printed. The test of S3 follows them too.

use meridian_harness::{NodeProcess, Program, Scratch, binary};

/// Makes a chain in a place, with a delete ten minutes ago, and undoes that. `prepare` gives a
/// command what it needs for the place.
pub(crate) fn undo_a_delete(scratch: &Scratch, place: &str, prepare: impl Fn(Program) -> Program) {
    let node = NodeProcess::start(&scratch.path().join("node"), &["--shards=4"]).expect("it starts");
    let library = scratch.path().join("clock.so");
    let compiler = Program::new("cc").words("-shared -fPIC -Wall -x c - -o").arg(&library);
    compiler.input(include_str!("clock.c")).run().expect("it compiles");
    let back_up = |minutes_ago: i64| {
        let command =
            prepare(node.cli(&["backup", "--full-every=24h", "--to", place])).current_dir(scratch.path());
        let command =
            command.env("LD_PRELOAD", &library).env("CLOCK_AHEAD_S", (-60 * minutes_ago).to_string());
        command.env("MERIDIAN_ENDPOINTS", node.url()).run().expect("it is saved");
    };
    let put = |key: &str, value| node.prints(&["put", key, value]);
    put("users/1", "Ada");
    put("users/2", "Bob");
    back_up(14);
    put("users/3", "Cy");
    back_up(12);
    node.prints(&["del", "users", "--all", "--yes"]);
    back_up(9);
    put("users/2", "Bo");
    back_up(0);

    let runbook = include_str!("../../../docs/runbook.md");
    let (_, section) = runbook.split_once("I deleted a bucket ten minutes ago\n").expect("the section");
    let section = section.split("\n#").next().expect("its text");
    let commands = section.lines().map(str::trim).filter_map(|line| line.strip_prefix("meridian "));
    let run = |line: &str| {
        let script = format!("exec \"$0\" {}", line.replace("backups/chains", place));
        let shell =
            prepare(Program::new("/bin/sh").args(["-c", &script]).arg(binary())).current_dir(scratch.path());
        shell.env("MERIDIAN_ENDPOINTS", node.url()).run().expect(line)
    };
    let printed = Vec::from_iter(commands.map(run));
    assert!(printed[1].contains(r#""create":{"keys":2,"#), "{printed:?}");
    let values = ["users/1", "users/2", "users/3"].map(|key| node.prints(&["get", key]));
    assert_eq!(values, ["Ada", "Bo", "Cy"]);
}
