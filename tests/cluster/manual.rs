//! Runs the examples of the manual. Each page gets a new `meridian dev --faults`, on other ports.
//!
//! - A `console` block has commands after `$ `, each with what a terminal then shows. `…` stands
//!   for any text. A command goes on after a backslash, and on lines that begin with `> `.
//! - Variables stay set. A command with `&` runs in the background, until `kill %1`.
//! - `# Repeat until …` repeats the next command until it prints what the page shows.
//!   `# Kill n2, and start it again.` does that.
//! - A `python` or `js` block is a program, which begins with the first such block of its page. A
//!   `text` block right behind it is its output.
//! - A `rust` block is a part of a file in `client/examples`.
//!
//! A reader types more slowly than nodes replicate. So the nodes agree before each step, unless a
//! link is cut.

use anyhow::{Context as _, Result, bail, ensure};
use meridian_harness::http::Client;
use meridian_harness::{
    Deadline, Process, Program, Scratch, Signal, binary, eventually, ports, redis_server,
};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The first port of `meridian dev`, and the number of ports that a page may use from there.
const SHOWN_PORT: u16 = 7480;
const SHOWN_PORTS: u16 = 210;

macro_rules! pages {
    ($($test:ident: $page:literal,)*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(#[test] fn $test() -> Result<()> { follow($page) })*
    };
}

// The primary of a queue database closes its connections if its peers stall for 2 s. So the pages
// that use one are timed.
pages! {
    readme: "README.md",
    tutorial: "docs/tutorial.md",
    concepts: "docs/concepts.md",
    types: "docs/types.md",
    consistency: "docs/consistency.md",
    http_api: "docs/http-api.md",
    redis: "docs/redis.md",
    strong: "docs/strong.md",
    timed_queue_databases: "docs/queue-databases.md",
    timed_recipes: "docs/recipes.md",
    clients: "docs/clients.md",
    rust_client: "docs/rust-client.md",
    python: "docs/python.md",
    javascript: "docs/javascript.md",
    data: "docs/data.md",
    regions: "docs/regions.md",
    runbook: "docs/runbook.md",
    backup: "docs/backup.md",
    monitoring: "docs/monitoring.md",
    security: "docs/security.md",
    upgrading: "docs/upgrading.md",
    cli: "docs/cli.md",
    options: "docs/options.md",
}

#[test]
fn every_page_with_examples_is_followed() -> Result<()> {
    for entry in fs::read_dir(root().join("docs"))? {
        let page = Path::new("docs").join(entry?.file_name());
        if page.extension().is_some_and(|it| it == "md") && !PAGES.iter().any(|it| Path::new(it) == page) {
            let text = fs::read_to_string(root().join(&page))?;
            ensure!(!text.contains("```console"), "no test follows {}", page.display());
        }
    }
    Ok(())
}

#[test]
fn only_an_ellipsis_stands_for_other_text() {
    assert!(matches("a…c…", "abcd") && matches("…", "") && matches("a\n…\nc", "a\nb\nc"));
    assert!(!matches("a", "ab") && !matches("a…c", "abcd") && !matches("ab…bc", "abc"));
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn follow(page: &str) -> Result<()> {
    let mut reader = ManualReader::start()?;
    let text = reader.with_ports(&fs::read_to_string(root().join(page))?);
    // The odd parts are blocks, each with its language.
    let parts: Vec<&str> = text.split("```").collect();
    let block = |at: usize| parts.get(at).and_then(|part| part.split_once('\n'));
    let first =
        |language| (1..parts.len()).step_by(2).find(|at| block(*at).is_some_and(|it| it.0 == language));
    let mut count = 0;
    for at in (1..parts.len()).step_by(2) {
        let (language, code) = block(at).context("a block has no end")?;
        match language {
            "console" => reader.type_in(code)?,
            "python" | "js" => {
                let setup = first(language).filter(|first| *first != at).and_then(block);
                let printed =
                    reader.run_program(language, &(setup.unwrap_or_default().1.to_owned() + code))?;
                if let Some(("text", shown)) = block(at + 2).filter(|_| parts[at + 1].trim().is_empty()) {
                    ensure!(matches(shown.trim_end(), printed.trim_end()), "{code}prints:\n{printed}");
                }
            }
            "rust" => ensure!(reader.is_in_examples(code)?, "no file in client/examples has:\n{code}"),
            _ => continue,
        }
        count += 1;
    }
    ensure!(count > 0, "{page} has no example that runs");
    Ok(())
}

/// True if a text is what a page shows.
fn matches(shown: &str, text: &str) -> bool {
    let mut parts = shown.split('…');
    let Some(rest) = text.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// A cluster, and the directory of somebody who follows a page. The processes end first.
struct ManualReader {
    /// The commands in the background.
    jobs: Vec<Process>,
    /// `meridian dev`, and the nodes that were started again.
    nodes: Vec<Process>,
    base: u16,
    is_cut: bool,
    scratch: Scratch,
}

impl ManualReader {
    fn start() -> Result<ManualReader> {
        let (scratch, base) = (Scratch::new("manual"), ports::block()?);
        fs::create_dir(scratch.path().join("work"))?;
        fs::write(scratch.path().join(".curlrc"), "no-styled-output\n")?;
        let mut reader = ManualReader { jobs: Vec::new(), nodes: Vec::new(), base, is_cut: false, scratch };
        let dev = reader.program(binary()).words(&format!("dev --faults --http-base {base}"));
        let mut dev = dev.with_children().start()?;
        while dev.line()? != "ready" {}
        reader.nodes.push(dev);
        reader.wait_healthy()?;
        Ok(reader)
    }

    /// Replaces the ports of a page by those of this cluster.
    fn with_ports(&self, text: &str) -> String {
        let is_digit = |letter: char| letter.is_ascii_digit();
        let replace = |part: &str| {
            let digits = part.trim_end_matches(|letter| !is_digit(letter));
            let offset = digits.parse::<u16>().ok().and_then(|port| port.checked_sub(SHOWN_PORT));
            match offset.filter(|offset| *offset < SHOWN_PORTS) {
                Some(offset) => format!("{}{}", self.base + offset, &part[digits.len()..]),
                None => part.to_owned(),
            }
        };
        text.split_inclusive(|letter| !is_digit(letter)).map(replace).collect()
    }

    /// Names a program with the environment of the reader.
    fn program(&self, path: impl AsRef<Path>) -> Program {
        let home = self.scratch.path();
        let program = Program::new(path.as_ref()).current_dir(home.join("work")).input("");
        let program = program.env("XDG_DATA_HOME", home).env("no_proxy", "*").env("NO_COLOR", "1");
        program.env("CURL_HOME", home).env("MERIDIAN_ENDPOINTS", format!("http://127.0.0.1:{}", self.base))
    }

    /// Runs the commands of a block, and does what its comments say.
    fn type_in(&mut self, block: &str) -> Result<()> {
        let mut lines = block.lines().peekable();
        let mut repeats = false;
        while let Some(line) = lines.next() {
            if let Some(rest) = line.strip_prefix("# Kill n") {
                self.restart(rest[..1].parse::<usize>()? - 1)?;
            } else if line.starts_with("# ") {
                repeats = line.starts_with("# Repeat until");
            } else {
                let mut command =
                    line.strip_prefix("$ ").with_context(|| format!("no command: {line}"))?.to_owned();
                while let Some(more) = lines.next_if(|line| command.ends_with('\\') || line.starts_with("> "))
                {
                    command = format!("{command}\n{}", more.strip_prefix("> ").unwrap_or(more));
                }
                let is_output = |line: &&str| !line.starts_with("$ ") && !line.starts_with("# ");
                let shown = std::iter::from_fn(|| lines.next_if(is_output)).collect::<Vec<_>>().join("\n");
                self.expect(&command, shown.trim_end(), std::mem::take(&mut repeats))?;
            }
        }
        Ok(())
    }

    fn expect(&mut self, command: &str, shown: &str, repeats: bool) -> Result<()> {
        let deadline = Deadline::default();
        loop {
            let printed = self.run(command)?;
            if matches(shown, &printed) {
                break;
            } else if !repeats || deadline.pause().is_err() {
                bail!("$ {command}\nprints:\n{printed}\ninstead of:\n{shown}");
            }
        }
        if command.contains("/v1/dev/links") {
            self.is_cut = !command.contains("[]");
        }
        self.settle()
    }

    /// Runs a command on a terminal, and returns what that shows.
    fn run(&mut self, command: &str) -> Result<String> {
        if let Some((kill, number)) = command.split_once(" %").filter(|_| command.starts_with("kill ")) {
            let job = self.jobs.get_mut(number.parse::<usize>()? - 1).context("no such job")?;
            job.signal(if kill == "kill -KILL" { Signal::KILL } else { Signal::TERM })?;
            return job.wait().map(|_| String::new());
        }
        // Debian's package of Redis may be only unpacked.
        let redis_cli = redis_server::program("redis-cli");
        let [own, redis] = [binary(), redis_cli.path()].map(|it| it.parent().expect("a directory").display());
        let head = format!(
            "set -a; touch ../variables; . ../variables; PATH={own}:{redis}:{}; \
             LD_LIBRARY_PATH=$(echo {redis}/../lib/*-linux-*)",
            env::var("PATH")?
        );
        if let Some(command) = command.strip_suffix(" &") {
            let job = self.program("bash").args(["-c", &format!("{head}; exec {command}")]);
            self.jobs.push(job.with_children().start()?);
            return Ok(String::new());
        }
        let script = format!("{head}; stty cols 100 -echo\n{command}\nexport -p >../variables\n");
        fs::write(self.scratch.path().join("step"), script)?;
        let terminal = self.program("script").args(["--quiet", "--command", "bash ../step", "/dev/null"]);
        let output = terminal.start()?.finish()?;
        ensure!(output.stderr.is_empty(), "cannot run {command}: {}", output.stderr);
        Ok(output.stdout.trim_end().lines().map(str::trim_end).collect::<Vec<_>>().join("\n"))
    }

    /// Runs a program with the built package of its language, and returns its output.
    fn run_program(&self, language: &str, code: &str) -> Result<String> {
        let built = PathBuf::from(env::var_os("BUILT_PACKAGES").context("run this test with make")?);
        let (interpreter, file) = if language == "python" {
            (built.join("python/venv/bin/python"), "example.py")
        } else {
            ("node".into(), "example.mjs")
        };
        let (file, modules) = (self.scratch.path().join(file), self.scratch.path().join("node_modules"));
        if !modules.is_symlink() {
            std::os::unix::fs::symlink(built.join("javascript/node_modules"), modules)?;
        }
        fs::write(&file, code)?;
        let output = self.program(interpreter).arg(file).start()?.finish()?;
        ensure!(output.status.success(), "{code}fails:\n{}", output.stderr);
        self.settle()?;
        Ok(output.stdout)
    }

    fn is_in_examples(&self, code: &str) -> Result<bool> {
        let squeezed = |text: &str| text.split_whitespace().collect::<String>();
        for entry in fs::read_dir(root().join("client/examples"))? {
            if squeezed(&self.with_ports(&fs::read_to_string(entry?.path())?)).contains(&squeezed(code)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Kills a node, and starts it again. This works once for each node.
    fn restart(&mut self, index: usize) -> Result<()> {
        let file = fs::read(self.scratch.path().join("work/meridian-dev/endpoints.json"))?;
        let node = &serde_json::from_slice::<Value>(&file)?["nodes"][index];
        self.program("sh").args(["-c", &format!("kill -KILL {}", node["pid"])]).run()?;
        let process = PathBuf::from(format!("/proc/{}", node["pid"]));
        eventually(|| if process.exists() { bail!("the node still runs") } else { Ok(()) })?;
        let words: Vec<String> = serde_json::from_value(node["command"].clone())?;
        let log = self.scratch.path().join(format!("{index}.log"));
        self.nodes.push(self.program(&words[0]).args(&words[1..]).log(log).start()?);
        self.wait_healthy()?;
        self.settle()
    }

    fn wait_healthy(&self) -> Result<()> {
        (0..3).try_for_each(|node| {
            let endpoint = format!("http://127.0.0.1:{}", self.base + node);
            let check = self.program(binary()).words("cluster status --check --endpoint").arg(endpoint);
            eventually(|| check.run()).map(drop)
        })
    }

    /// Waits until the nodes agree, unless a link is cut.
    fn settle(&self) -> Result<()> {
        let address = SocketAddr::from(([127, 0, 0, 1], self.base));
        let agree = || {
            let answer = Client::connect(address)?.request("GET", "/v1/cluster/convergence", &[], b"")?;
            let (text, answer) = (answer.text(), answer.json());
            ensure!(
                answer["converged"] == true && answer["unreachable"] == Value::Array(Vec::new()),
                "{text}"
            );
            Ok(())
        };
        if self.is_cut { Ok(()) } else { eventually(agree) }
    }
}
