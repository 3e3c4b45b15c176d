//! The commands of `docs/deploy.md`, on addresses of loopback.

use meridian_harness::redis_server::program;
use meridian_harness::{Process, Program, Scratch, binary, ports, wait_until};

/// A directory in which the commands of the page run, with free ports.
struct Reader {
    scratch: Scratch,
    page: String,
}

impl Reader {
    fn new(name: &str) -> Reader {
        let page = include_str!("../../../docs/deploy.md").replace("10.0.0.", "127.0.0.1");
        let free = |page: String, shown: &str| page.replace(shown, &format!("<{shown}>"));
        let page = ["7481", "7443", "7680"].into_iter().fold(page, free);
        let free = |page: String, shown: &str| {
            page.replace(shown, &ports::unused().expect("a port").port().to_string())
        };
        Reader {
            scratch: Scratch::new(name),
            page: ["<7481>", "<7443>", "<7680>"].into_iter().fold(page, free),
        }
    }

    /// Returns the first block of the page that contains a text.
    fn block(&self, text: &str) -> &str {
        let mut blocks = self.page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
        blocks.find(|block| block.contains(text)).expect("the page has the block")
    }

    fn shell(&self, script: &str) -> Program {
        let redis_cli = program("redis-cli");
        let [own, redis] =
            [binary(), redis_cli.path()].map(|path| path.parent().expect("a directory").display());
        let path = format!("{own}:{redis}:{}", std::env::var("PATH").expect("there is a path"));
        // Debian's package of Redis may be only unpacked.
        let script = script
            .replace("redis-cli", &format!("LD_LIBRARY_PATH=$(echo {redis}/../lib/*-linux-*) redis-cli"));
        let shell = Program::new("bash").args(["-ec", &script]).current_dir(self.scratch.path());
        let shell = shell.env("PATH", path).env("no_proxy", "*");
        shell.env("HOME", self.scratch.path()).env_remove("XDG_DATA_HOME")
    }

    /// Starts the node with a number.
    fn start(&self, number: usize, script: &str) -> Process {
        let node = self
            .shell(&format!("exec {script}"))
            .env("NAME", format!("n{number}"))
            .env("MERIDIAN_SHARDS", "4");
        let node =
            node.env("ADDRESS", format!("127.0.0.1{number}")).env("REGION", ["eu", "us", "ap"][number - 1]);
        let node = node.env("MERIDIAN_HTTP", ports::unused().expect("a port").to_string());
        node.log(self.scratch.path().join(format!("{}.log", ports::unused().expect("a port").port())))
            .start()
            .expect("it starts")
    }
}

#[test]
fn the_secure_setup_works_as_printed() {
    let reader = Reader::new("secure-setup");
    let run = |text| reader.shell(reader.block(text)).run().unwrap();
    run("tls init");
    let nodes = [1, 2, 3].map(|number| reader.start(number, reader.block("meridian start")));
    run("token create");
    let used = || reader.shell(reader.block("redis-cli")).output().unwrap();
    // The Redis port opens a moment after the others.
    wait_until(|| used().stdout == "tea1\n", || format!("{:?}", used()));
    assert!(nodes.iter().all(|node| !node.log().contains("will refuse it")));

    let status = "meridian cluster status --check";
    let refused = reader.shell(&format!("{}\n{status}", reader.block("redis-cli").lines().next().unwrap()));
    refused.output().unwrap().assert_exit(1, "give --data-dir DIR");
    for command in ["cluster convergence", "bucket declare carts --ttl 1d", "restore --from backups/first -y"]
    {
        if command.starts_with("restore") {
            run("meridian backup");
        }
        let script = format!("until MERIDIAN_DATA_DIR=n2 meridian {command}; do sleep 1; done");
        reader.shell(&script).run().unwrap();
    }
    reader.shell("meridian token revoke shop --data-dir n1").run().unwrap();
    wait_until(|| used().ended_with(1, "revoked"), || format!("{:?}", used()));
}

#[test]
fn a_node_without_certificates_is_told_how_to_get_ones_that_work() {
    let reader = Reader::new("secure-growth");
    let peer = ports::unused().unwrap();
    let mut alone = reader.start(1, &format!("meridian start --name n1 --data-dir n1 --peer {peer}"));
    alone.wait_for_log("serves http");
    alone.kill().unwrap();
    let start = || reader.start(1, reader.block("meridian start"));
    reader
        .shell("meridian tls init --dir authority; meridian tls issue n1 --dir authority --out n1-tls")
        .run()
        .unwrap();
    let mut refused = start();
    assert!(!refused.wait().unwrap().success());
    let log = refused.log();
    assert!(log.contains("tls issue NAME --dir ~/.local/share/meridian/development"), "{log}");
    assert!(log.contains("will refuse it: issue a new one with `meridian tls issue n1 --host"), "{log}");
    reader.shell(&format!("rm -r n1-tls; {}", reader.block(".local/share"))).run().unwrap();
    start().wait_for_log("serves http");
}
