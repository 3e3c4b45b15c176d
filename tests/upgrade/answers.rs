//! A node of the previous release and a node of today's code get the same HTTP requests, Redis
//! commands and command lines. Their answers may differ only in the parts that `answers/masks.txt`
//! names, or with a reason in `answers/reasons.txt`.

mod differences;
#[expect(dead_code, reason = "the comparison with Redis uses the rest")]
#[path = "../redis/differential/commands.rs"]
mod generator;
mod lines;
mod requests;
#[expect(dead_code, reason = "the tests of the OpenAPI document use the rest")]
#[path = "../cluster/openapi/session.rs"]
mod session;
mod side;

use super::previous;
use anyhow::{Result, ensure};
use meridian_harness::{Program, Scratch, binary};
use requests::Request;
use side::Side;
use std::thread;

#[test]
fn each_answer_that_differs_from_the_previous_release_has_a_reason() -> Result<()> {
    let scratch = Scratch::new("upgrade-answers");
    let old = Side::start(&previous(), &scratch.path().join("old"), &[])?;
    // With the higher default, the two sides would store different data.
    let new = Side::start(binary(), &scratch.path().join("new"), &["--value-bytes-max=1MiB"])?;
    let requests = requests::all()?;
    let found = compare([old, new], &requests)?;
    println!("{} requests, {} differences", requests.len(), found.len());
    differences::check(&found, &requests::read("reasons.txt")?)
}

#[test]
fn a_lower_limit_is_noticed_over_http_over_redis_and_in_an_import() -> Result<()> {
    let scratch = Scratch::new("upgrade-limit");
    let old = Side::start(binary(), &scratch.path().join("old"), &[])?;
    let new = Side::start(binary(), &scratch.path().join("new"), &["--value-bytes-max=1000"])?;
    let import = r#"echo '{"id":1,"text":"<<2000*a>>"}' | meridian import b - --key id"#;
    let requests = [
        Request::Http("PUT /v1/kv/b/small?ttl=1h <<1000*a>>".into()),
        Request::Http("GET /v1/kv/b/small".into()),
        Request::Http("PUT /v1/kv/b/large <<1001*a>>".into()),
        Request::redis("SET large <<2000*a>>")?,
        Request::Shell(import.into()),
    ];
    let found = compare([old, new], &requests)?;
    let expected = [
        "PUT /v1/kv/b/large <<1001*a>> => status: 204 -> 413",
        "SET large a... => reply: OK -> -ERR ...",
        "... meridian import b - --key id => exit: 0 -> 1",
    ];
    for pattern in expected {
        ensure!(found.iter().any(|it| differences::matches(pattern, it)), "no {pattern} in {found:#?}");
    }
    ensure!(!found.iter().any(|it| it.contains("small")), "{found:#?}");
    ensure!(differences::check(&found, &[]).is_err());
    Ok(())
}

/// Something new needs no request until it is released, so this asks the previous release.
#[test]
fn each_route_command_and_option_of_the_previous_release_gets_a_request() -> Result<()> {
    let scratch = Scratch::new("upgrade-coverage");
    let old = Side::start(&previous(), scratch.path(), &[])?;
    let mut wanted = Vec::new();

    let document = old.node.get("/openapi.json")?.json();
    for operation in lines::operations(&document) {
        // A name in braces stands for a part of the path.
        let parts = operation.split('/').map(|part| if part.starts_with('{') { "..." } else { part });
        let route = parts.collect::<Vec<_>>().join("/");
        wanted.push(vec![format!("{route} ..."), format!("{route}?..."), format!("{route}|..."), route]);
    }
    for command in old.node.redis_client().ask("COMMAND").items() {
        let name = command.items()[0].text().to_uppercase();
        wanted.push(vec![format!("{name} ..."), name]);
    }
    for command in requests::commands() {
        let is_released = Program::new(previous()).words(command).arg("--help").output()?.status.success();
        // These start nodes. `config` takes the options of `start`.
        if is_released && !["demo", "dev", "start"].contains(&command) {
            wanted.push(vec![format!("...meridian {command} ..."), format!("...meridian {command}")]);
        }
    }
    let help = Program::new(previous()).words("start --help").run()?;
    for option in help.lines().filter_map(|line| line.trim_start().strip_prefix("--")) {
        let name = option.split([' ', '[']).next().unwrap_or(option);
        wanted.push(vec![format!("o={name}; ..."), format!("...meridian config...--{name} ...")]);
    }
    ensure!(wanted.len() > 350, "only {} routes, commands and options were found", wanted.len());

    let labels: Vec<String> = requests::own()?.iter().map(Request::label).collect();
    let is_sent = |pattern: &String| labels.iter().any(|label| differences::matches(pattern, label));
    let missing: Vec<_> = wanted.iter().filter(|any| !any.iter().any(is_sent)).map(|any| &any[0]).collect();
    ensure!(missing.is_empty(), "add requests to the files in tests/upgrade/answers: {missing:#?}");
    Ok(())
}

/// Sends the requests to both sides, and returns the differences that no mask hides.
fn compare([mut old, mut new]: [Side; 2], requests: &[Request]) -> Result<Vec<String>> {
    let masks = requests::read("masks.txt")?;
    let mut found = Vec::new();
    for request in requests {
        // Both get each request at once, so the times in their answers are near to each other.
        let (before, after) = thread::scope(|scope| {
            let before = scope.spawn(|| old.send(request));
            let after = new.send(request);
            (before.join().expect("the old node answers"), after)
        });
        found.extend(differences::between(&request.label(), &before?, &after?, &masks));
    }
    Ok(found)
}
