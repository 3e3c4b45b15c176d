//! Backups to SeaweedFS, which the test starts on loopback with made-up keys.
//! `make s3-test` runs it.

use meridian_tests::process::{NodeProcess, Scratch, binary, bind_unused, wait_until};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);

/// A server with the bucket `backups`. It ends when this is dropped.
struct Seaweed {
    process: Child,
    master: String,
    endpoint: String,
}

fn weed() -> Command {
    Command::new(std::env::var_os("WEED").expect("WEED names the binary: use `make s3-test`"))
}

impl Seaweed {
    fn start(scratch: &Scratch) -> Seaweed {
        let directory = scratch.path().join("weed");
        fs::create_dir(&directory).expect("it is new");
        let keys = json!([{"accessKey": "dummy-id", "secretKey": "dummy-secret"}]);
        let identities = json!({"identities": [{"name": "test", "credentials": keys, "actions": ["Admin"]}]});
        fs::write(directory.join("s3.json"), identities.to_string()).expect("it is written");
        let port =
            || bind_unused(TcpListener::bind).and_then(|it| it.local_addr()).expect("a free port").port();
        let ports = ["master", "volume", "filer", "s3"].map(|service| (service, port(), port()));
        let mut command = weed();
        command.args([
            "server",
            "-s3",
            "-dir=.",
            "-s3.config=s3.json",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
        ]);
        command.args(["-master.volumeSizeLimitMB=64", "-master.telemetry=false", "-s3.port.iceberg=0"]);
        for (service, http, grpc) in ports {
            command.args([format!("-{service}.port={http}"), format!("-{service}.port.grpc={grpc}")]);
        }
        let log = File::create(directory.join("log")).expect("a file");
        let process =
            command.current_dir(&directory).stdout(Stdio::null()).stderr(log).spawn().expect("it starts");
        let master = format!("-master=127.0.0.1:{}.{}", ports[0].1, ports[0].2);
        let server = Seaweed { process, master, endpoint: format!("http://127.0.0.1:{}", ports[3].1) };
        let listens = || std::net::TcpStream::connect(("127.0.0.1", ports[3].1)).is_ok();
        wait_until(PATIENCE, listens, || fs::read_to_string(directory.join("log")).expect("a log"));
        server.shell("s3.bucket.create -name backups");
        server
    }

    fn shell(&self, line: &str) {
        let mut shell =
            weed().args(["shell", &self.master]).stdin(Stdio::piped()).spawn().expect("it starts");
        writeln!(shell.stdin.take().expect("a pipe"), "{line}").expect("it reads");
        assert!(shell.wait().expect("it ends").success(), "{line}");
    }

    /// Runs a command with a secret key. Returns its output, or its error.
    fn run(&self, secret: &str, words: &[&str]) -> Result<String, String> {
        let mut command = Command::new(binary());
        command.args(words).env_clear().env("AWS_ENDPOINT_URL", &self.endpoint);
        command.env("AWS_ACCESS_KEY_ID", "dummy-id").env("AWS_SECRET_ACCESS_KEY", secret);
        let output = command.output().expect("it runs");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).expect("it ends");
    }
}

#[test]
fn a_backup_in_s3_is_verified_and_restored() {
    let scratch = Scratch::new("s3");
    let s3 = Seaweed::start(&scratch);
    let node = NodeProcess::start(scratch.path(), &["--shards=4"]).unwrap();
    let endpoint = format!("--endpoint={}", node.address());
    // One shard needs several pieces, up and down.
    for key in 0..200 {
        let value = format!("{key:03}").repeat(if key < 16 { 300_000 } else { 1 });
        let path = if key < 16 { format!("/v1/kv/b/%7Bt%7D{key}") } else { format!("/v1/kv/b/{key}") };
        assert_eq!(node.request("PUT", &path, &[], value.as_bytes()).unwrap().status, 204);
    }
    let place = "s3://backups/shop/first day ü/";
    let backup = ["backup", "--to", place, &endpoint];
    assert!(s3.run("wrong", &backup).unwrap_err().contains("SignatureDoesNotMatch"));
    assert!(s3.run("dummy-secret\n", &backup).unwrap_err().contains("a line end"));
    let run = |words: &[&str]| s3.run("dummy-secret", words);
    for words in [&["backup", "verify", "s3://other/x"][..], &["backup", "--to=s3://other/x", &endpoint]] {
        assert!(run(words).unwrap_err().contains("S3 answers NoSuchBucket"), "{:?}", run(words));
    }
    let saved = run(&backup).unwrap();
    assert!(saved.contains(r#""keys":200"#), "{saved}");
    assert_eq!(run(&["backup", "verify", place]).unwrap(), saved);
    assert!(run(&backup).unwrap_err().contains("the folder is not empty"));
    run(&["backup", "--to", "s3://backups/shop/first", &endpoint]).expect("a longer name is another folder");
    run(&["restore", "--from", place, "--bucket=b", "--into=c", &endpoint]).unwrap();
    assert!(run(&["export", "b", &endpoint]).unwrap() == run(&["export", "c", &endpoint]).unwrap());

    s3.shell("fs.rm /buckets/backups/shop/first/shard-002.jsonl");
    let error = run(&["restore", "--from", "s3://backups/shop/first", "--yes", &endpoint]).unwrap_err();
    assert!(error.contains("shard-002.jsonl is missing. Nothing was written"), "{error}");
}
