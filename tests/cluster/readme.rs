//! Runs the commands of README and the recipes against three nodes, and compares the output.

use meridian_harness::{
    Cluster, Deadline, NodeProcess, Process, Program, Scratch, Signal, binary, redis_server, wait_until,
};
use std::path::Path;

/// HTTP addresses of the nodes that `make dev` starts.
const ENDPOINTS: [&str; 3] = ["http://127.0.0.1:7480", "http://127.0.0.1:7481", "http://127.0.0.1:7482"];

/// Splits a command line into words. Supports single quotes without escapes.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        if index % 2 == 0 {
            words.extend(part.split_whitespace().map(String::from));
        } else {
            words.push(part.to_string());
        }
    }
    words
}

/// Sends the request of a curl command and returns what curl prints. Supports `-X METHOD`, `-f`,
/// `--data BODY` and the address.
fn curl(cluster: &Cluster, line: &str) -> String {
    let mut method = None;
    let mut fails = false;
    let mut body = String::new();
    let mut address = String::new();
    let mut words = words(line).into_iter().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "-X" => method = words.next(),
            "-f" => fails = true,
            "--data" => body = words.next().expect("a body"),
            _ => address = word,
        }
    }
    let index = ENDPOINTS.iter().position(|endpoint| address.starts_with(endpoint));
    let index = index.expect("the address of a node of `make dev`");
    let target = &address[ENDPOINTS[index].len()..];
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let headers = if body.is_empty() { &[][..] } else { &form[..] };
    let method = method.as_deref().unwrap_or(if body.is_empty() { "GET" } else { "POST" });
    let answer = cluster.nodes[index].request(method, target, headers, body.as_bytes()).expect("it answers");
    if fails && answer.status >= 400 {
        return format!("curl: (22) The requested URL returned error: {}", answer.status);
    }
    answer.text()
}

#[test]
fn the_commands_in_the_readme_print_what_it_shows() {
    let readme = include_str!("../../README.md");
    let session =
        readme.split("```").find(|block| block.contains("$ curl")).expect("README has curl commands");
    let scratch = Scratch::new("readme");
    let cluster = Cluster::start(scratch.path(), 3).expect("it starts");
    let steps: Vec<&str> = session.split("$ ").skip(1).collect();
    assert_eq!(steps.len(), 5, "README has five commands");
    for step in steps {
        let (line, printed) = step.split_once('\n').expect("a line");
        assert_eq!(curl(&cluster, line), printed.trim_end_matches('\n'), "{line}");
        // A reader types more slowly than the nodes replicate.
        cluster.wait_converged().expect("they agree");
    }
}

/// The commands that a recipe has started in the background.
#[derive(Default)]
struct Jobs(Vec<Process>);

impl Jobs {
    /// Runs a line as a reader's shell does. Returns its output and its errors.
    fn run(&mut self, cluster: &Cluster, directory: &Path, line: &str) -> String {
        if line.starts_with("curl ") {
            return curl(cluster, line);
        }
        if let Some((node, rest)) = line.strip_prefix("redis-cli -p 768").map(|rest| rest.split_at(1)) {
            let port = cluster.nodes[node.parse::<usize>().expect("a digit")].redis().port();
            let program = redis_server::program("redis-cli").words(&format!("-p {port}")).args(words(rest));
            return program.run().expect("it runs").trim_end().to_owned();
        }
        if let Some((kill, number)) = line.split_once(" %").filter(|_| line.starts_with("kill ")) {
            let job = &mut self.0[number.parse::<usize>().expect("the number of a job") - 1];
            let signal = if kill == "kill -KILL" { Signal::KILL } else { Signal::TERM };
            job.signal(signal).expect("the job runs");
            job.wait().expect("the job ends");
            return String::new();
        }
        let real: Vec<String> = cluster.nodes.iter().map(|node| node.url()).collect();
        let line = ENDPOINTS
            .iter()
            .zip(&real)
            .fold(line.to_owned(), |line, (shown, real)| line.replace(shown, real));
        let programs = binary().parent().expect("a directory").display();
        let shell = Program::new("sh")
            .env("PATH", format!("{programs}:{}", std::env::var("PATH").expect("there is a path")))
            .env("MERIDIAN_ENDPOINTS", real.join(","))
            .current_dir(directory)
            .input("")
            .arg("-c");
        if let Some(line) = line.strip_suffix(" &") {
            self.0.push(shell.arg(format!("exec {line}")).start().expect("the shell starts"));
            return String::new();
        }
        let output = shell.arg(format!("exec 2>&1; {line}")).output().expect("the shell runs");
        output.stdout.trim_end().to_owned()
    }
}

/// Runs the commands in a section of the recipes, and does what their comments say.
fn follow_recipe(title: &str) {
    let mut sections = include_str!("../../docs/recipes.md").split("\n## ");
    let section = sections.find(|section| section.starts_with(title)).expect("the recipe is there");
    let (name, uses_redis) = (title.replace(' ', "-"), section.contains("redis-cli"));
    let scratch = Scratch::new(&name);
    let builder = Cluster::build(scratch.path()).nodes(3).faults();
    let mut cluster = if uses_redis { builder.redis() } else { builder }.start().expect("it starts");
    if uses_redis || section.contains("strong.") {
        assert!(section.contains("**It does not protect from**"), "it names its limits");
    }
    if uses_redis {
        for mut connection in cluster.nodes.iter().map(NodeProcess::redis_client) {
            wait_until(
                || connection.say("SELECT 16") == "OK" && connection.say("DBSIZE") == "0",
                String::new,
            );
        }
    } else if section.contains("strong.") {
        cluster.enable_strong().expect("it has strong keys");
    } else {
        assert!(
            section.contains("# Kill") && section.contains("/v1/dev/links"),
            "it has a restart and a cut"
        );
    }
    let blocks = section.split("```\n").skip(1).step_by(2);
    let mut lines = blocks.flat_map(str::lines).peekable();
    let mut jobs = Jobs::default();
    let mut is_cut = false;
    while let Some(line) = lines.next() {
        if let Some(rest) = line.strip_prefix("# Kill ") {
            let node = cluster.nodes.iter_mut().find(|node| rest.starts_with(node.name())).expect("a node");
            node.kill().expect("it runs");
            node.restart().expect("it starts again");
        } else {
            let repeats = line.starts_with("# Repeat until");
            let line = if repeats { lines.next().expect("a command") } else { line };
            let command = line.strip_prefix("$ ").expect("a command");
            let printed = std::iter::from_fn(|| lines.next_if(|line| !line.starts_with(['$', '#'])));
            let printed = printed.collect::<Vec<_>>().join("\n");
            let deadline = Deadline::default();
            let mut output = jobs.run(&cluster, scratch.path(), command);
            while repeats && output != printed && deadline.pause().is_ok() {
                output = jobs.run(&cluster, scratch.path(), command);
            }
            assert_eq!(output, printed, "{command}");
            if command.contains("/v1/dev/links") {
                is_cut = !command.contains("[]");
            }
        }
        if !is_cut {
            cluster.wait_converged().expect("they agree");
        }
    }
}

#[test]
fn the_recipe_for_sessions_prints_what_it_shows() {
    follow_recipe("A session store");
}

#[test]
fn the_recipe_for_a_rate_limiter_prints_what_it_shows() {
    follow_recipe("A rate limiter");
}

#[test]
fn the_recipe_for_a_cart_prints_what_it_shows() {
    follow_recipe("A cart");
}

#[test]
fn the_recipe_for_stock_prints_what_it_shows() {
    follow_recipe("Stock");
}

#[test]
fn the_recipe_for_a_profile_prints_what_it_shows() {
    follow_recipe("A profile");
}

#[test]
fn the_recipe_for_configuration_prints_what_it_shows() {
    follow_recipe("Configuration");
}

#[test]
fn the_recipe_for_naming_prints_what_it_shows() {
    follow_recipe("Naming");
}

#[test]
fn the_recipe_for_a_lock_prints_what_it_shows() {
    follow_recipe("A lock");
}

#[test]
fn the_recipe_for_an_election_prints_what_it_shows() {
    follow_recipe("An election");
}

#[test]
fn the_recipe_for_a_queue_prints_what_it_shows() {
    follow_recipe("A queue");
}

/// The home of a queue database closes its connections if its peers stall for 2 s.
#[test]
fn timed_the_recipe_for_jobs_prints_what_it_shows() {
    follow_recipe("Jobs in several regions");
}
