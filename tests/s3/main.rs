//! Backups to SeaweedFS, which the test starts on loopback with made-up keys.
//! `make s3-test` runs it.

mod faults;
mod proxy;
#[path = "../api/backup/runbook.rs"]
mod runbook;

use meridian_harness::{NodeProcess, Process, Program, Scratch, Signal, ports, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// A server with the bucket `backups`. It ends when this is dropped.
struct Seaweed {
    _process: Process,
    master: String,
    endpoint: String,
}

fn weed() -> Program {
    Program::new(std::env::var_os("WEED").expect("WEED names the binary: use `make s3-test`"))
}

impl Seaweed {
    fn start(scratch: &Scratch) -> Seaweed {
        let directory = scratch.path().join("weed");
        fs::create_dir(&directory).expect("it is new");
        let keys = json!([{"accessKey": "dummy-id", "secretKey": "dummy-secret"}]);
        let identities = json!({"identities": [{"name": "test", "credentials": keys, "actions": ["Admin"]}]});
        fs::write(directory.join("s3.json"), identities.to_string()).expect("it is written");
        let port = || ports::unused().expect("a free port").port();
        let ports = ["master", "volume", "filer", "s3"].map(|service| (service, port(), port()));
        let mut command = weed()
            .words("server -s3 -dir=. -s3.config=s3.json -ip=127.0.0.1 -ip.bind=127.0.0.1")
            .words("-master.volumeSizeLimitMB=64 -master.telemetry=false -s3.port.iceberg=0");
        for (service, http, grpc) in ports {
            command = command.words(&format!("-{service}.port={http} -{service}.port.grpc={grpc}"));
        }
        let mut process =
            command.current_dir(&directory).log(directory.join("log")).start().expect("it starts");
        process.wait_listening(([127, 0, 0, 1], ports[3].1).into()).expect("it listens");
        let master = format!("-master=127.0.0.1:{}.{}", ports[0].1, ports[0].2);
        let server =
            Seaweed { _process: process, master, endpoint: format!("http://127.0.0.1:{}", ports[3].1) };
        server.shell("s3.bucket.create -name backups");
        server
    }

    fn shell(&self, line: &str) {
        weed().args(["shell", &self.master]).input(&format!("{line}\n")).run().expect(line);
    }

    /// Returns the binary with these arguments and a secret key.
    fn cli(&self, secret: &str, words: &[&str]) -> Program {
        self.with_access(secret, Program::meridian().args(words))
    }

    fn with_access(&self, secret: &str, program: Program) -> Program {
        let cli = program.env_clear().env("AWS_ENDPOINT_URL", &self.endpoint);
        cli.env("AWS_ACCESS_KEY_ID", "dummy-id").env("AWS_SECRET_ACCESS_KEY", secret)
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
    assert!(s3.cli("wrong", &backup).fails().unwrap().contains("SignatureDoesNotMatch"));
    assert!(s3.cli("dummy-secret\n", &backup).fails().unwrap().contains("a line end"));
    // If the check fails, the request for the machine's credentials must stay on loopback.
    let local = ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"].map(|name| (name, &s3.endpoint));
    let keyless = Program::meridian().args(backup).env_clear().envs(local);
    assert!(keyless.fails().unwrap().contains("or give --instance-credentials"));
    let cli = |words: &[&str]| s3.cli("dummy-secret", words);
    for words in [&["backup", "verify", "s3://other/x"][..], &["backup", "--to=s3://other/x", &endpoint]] {
        assert!(cli(words).fails().unwrap().contains("S3 answers NoSuchBucket"), "{words:?}");
    }
    let saved = cli(&backup).run().unwrap();
    assert!(saved.contains(r#""keys":200"#), "{saved}");
    assert_eq!(cli(&["backup", "verify", place]).run().unwrap(), saved);
    assert!(cli(&backup).fails().unwrap().contains("the folder is not empty"));
    cli(&["backup", "--to", "s3://backups/shop/first", &endpoint])
        .run()
        .expect("a longer name is another folder");
    cli(&["restore", "--from", place, "--bucket=b", "--into=c", &endpoint]).run().unwrap();
    assert!(
        cli(&["export", "b", &endpoint]).run().unwrap() == cli(&["export", "c", &endpoint]).run().unwrap()
    );

    s3.shell("fs.rm /buckets/backups/shop/first/shard-002.jsonl");
    let error = cli(&["restore", "--from", "s3://backups/shop/first", "--yes", &endpoint]).fails().unwrap();
    assert!(error.contains("shard-002.jsonl is missing. Nothing was written"), "{error}");
}

#[test]
fn a_schedule_keeps_its_newest_compressed_backups_in_s3() {
    let scratch = Scratch::new("s3-series");
    let s3 = Seaweed::start(&scratch);
    let node = NodeProcess::start(scratch.path(), &["--shards=4"]).unwrap();
    node.request("PUT", "/v1/kv/b/k", &[], b"v").unwrap();
    let (root, endpoint) = ("s3://backups/all ü", format!("--endpoint={}", node.address()));
    let cli = |words: &[&str]| s3.cli("dummy-secret", words);
    cli(&["backup", "--to", &format!("{root}/by hand ü"), &endpoint]).run().unwrap();
    let mut schedule =
        cli(&["backup", "--to", root, "--every=3s", "--keep=1", "--compress", &endpoint]).start().unwrap();
    let began =
        [(); 2].map(|()| serde_json::from_str::<Value>(&schedule.line().unwrap()).unwrap()["began"].take());
    let list = || cli(&["backup", "list", root]).run().unwrap();
    wait_until(|| !list().contains(&began[0].as_str().unwrap().replace(':', "-")), list);
    schedule.signal(Signal::TERM).unwrap();
    schedule.wait().unwrap();
    let lines: Vec<Value> = list().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines[0]["folder"], format!("{root}/by hand ü"));
    let newest = lines.last().unwrap();
    assert!(lines[0]["complete"] == true && newest["compressed"] == true, "{lines:?}");
    let from = newest["folder"].as_str().unwrap();
    cli(&["restore", "--from", from, "--bucket=b", "--into=c", &endpoint]).run().unwrap();
    assert_eq!(node.get("/v1/kv/c/k").unwrap().text(), "v");
}

#[test]
fn the_runbook_undoes_a_delete_from_s3() {
    let scratch = Scratch::new("s3-runbook");
    let s3 = Seaweed::start(&scratch);
    runbook::undo_a_delete(&scratch, "s3://backups/chains", |command| {
        s3.with_access("dummy-secret", command)
    });
}

#[test]
fn an_encrypted_chain_names_the_key_of_s3_and_age_opens_its_files() {
    let scratch = Scratch::new("s3-keys");
    let s3 = Seaweed::start(&scratch);
    let node = NodeProcess::start(scratch.path(), &["--shards=2"]).unwrap();
    let age = |name| {
        Program::new(Path::new(&std::env::var_os("AGE").expect("use `make s3-test`")).with_file_name(name))
    };
    age("age-keygen").words("-o key").current_dir(scratch.path()).run().unwrap();
    let cli = |line: &str| {
        s3.cli("dummy-secret", &[])
            .words(line)
            .words("--key-file=key")
            .env("MERIDIAN_ENDPOINTS", node.url())
            .current_dir(scratch.path())
    };
    // The second increment needs several pieces.
    for value in ["a".into(), "b".into(), "c".repeat(6 << 20)] {
        assert_eq!(node.request("PUT", "/v1/kv/b/k", &[], String::as_bytes(&value)).unwrap().status, 204);
        cli("backup --to=s3://backups/all --full-every=1h").run().unwrap();
        cli("backup --to=local --full-every=1h").run().unwrap();
    }
    cli("restore --from=s3://backups/all --at=now --bucket=b --into=c").run().unwrap();
    assert_eq!(node.get("/v1/kv/c/k").unwrap().text().len(), 6 << 20);
    let script = r#"exec "$0" -d -i key local/*/increment-000001-*"#;
    let opened = Program::new("sh")
        .args(["-c", script])
        .arg(age("age").path())
        .current_dir(scratch.path())
        .run()
        .unwrap();
    assert!(opened.contains(r#"{"key":"k","type":"register","value":"b""#), "{opened}");

    // This server has no keys, so the proxy answers for it.
    let url = proxy::start(&s3.endpoint, |head| match head.split(' ').next() {
        Some("put" | "post")
            if head.contains("x-amz-server-side-encryption-aws-kms-key-id: alias/shop\r") =>
        {
            proxy::Fate::Refuse(400, "KMS.NotFoundException")
        }
        _ => proxy::Fate::Pass,
    });
    let error = cli("backup --to=s3://backups/all --full-every=1h --s3-kms-key=alias/shop")
        .env("AWS_ENDPOINT_URL", url)
        .fails()
        .unwrap();
    assert!(error.contains("S3 answers KMS.NotFoundException"), "{error}");
}
