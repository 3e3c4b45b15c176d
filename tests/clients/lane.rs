//! One client on one route, and the steps of `scenarios.txt` that each such lane takes by itself.

use crate::driver::Driver;
use crate::proxy::{Mode, Proxy};
use crate::routes;
use anyhow::{Context as _, Result, bail, ensure};
use meridian_harness::{Cluster, eventually};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// The timeout of a client in seconds, unless the scenario connects with another one.
const TIMEOUT: &str = "30";

/// A client in one scenario, with its own bucket and endpoints.
pub(crate) struct Lane<'a> {
    /// The name of the bucket, which also names the client and the route.
    pub(crate) bucket: String,
    driver: &'a mut Driver,
    endpoints: Vec<Proxy>,
    /// The numbers of the calls that `start` has begun, and that have not ended.
    running: BTreeSet<u64>,
    /// The results of the others.
    ended: Vec<String>,
}

impl<'a> Lane<'a> {
    pub(crate) fn open(
        cluster: &Cluster,
        route: &str,
        bucket: String,
        driver: &'a mut Driver,
    ) -> Result<Self> {
        let endpoints =
            routes::endpoints(cluster, route)?.into_iter().map(Proxy::start).collect::<Result<_>>()?;
        let mut lane = Lane { bucket, driver, endpoints, running: BTreeSet::new(), ended: Vec::new() };
        lane.connect(TIMEOUT, &[])?;
        Ok(lane)
    }

    /// Takes a step.
    pub(crate) fn step(&mut self, cluster: &Cluster, line: &str) -> Result<()> {
        let (step, expected) = line.split_once(" -> ").unwrap_or((line, "ok"));
        match &step.split_whitespace().collect::<Vec<_>>()[..] {
            ["connect", seconds, names @ ..] => self.connect(seconds, names),
            ["start", words @ ..] => self.start(words),
            ["waiting"] => {
                ensure!(
                    self.ended.is_empty(),
                    "these calls have ended earlier: {:.500}",
                    self.ended.join(", ")
                );
                Ok(())
            }
            ["finish"] => {
                while !self.running.is_empty() {
                    self.receive()?;
                }
                self.ended.drain(..).try_for_each(|result| check(&result, expected))
            }
            ["eventually", words @ ..] => eventually(|| check(&self.call(words)?, expected)),
            ["holds", key] => {
                let answer = routes::read(cluster, &self.bucket, key, "")?;
                check(&if answer.status == 200 { answer.text() } else { answer.field("code") }, expected)
            }
            ["sets", key, json] => {
                let target = format!("/v1/kv/{}/{key}?type=json&consistency=all", self.bucket);
                cluster.request(0, "PUT", &target, json).map(drop)
            }
            ["entries", key] => {
                let page = routes::read(cluster, &self.bucket, key, "&limit=9")?.json();
                let entries = page["entries"].as_array().with_context(|| format!("no entries in {page}"))?;
                check(
                    &entries.iter().map(|entry| entry["fields"].clone()).collect::<Json>().to_string(),
                    expected,
                )
            }
            ["logged", key] => {
                let path = format!("/v1/kv/{}/{key}", self.bucket);
                let is_logged = || cluster.nodes.iter().any(|node| node.log().contains(&path));
                eventually(|| is_logged().then_some(()).with_context(|| format!("no log has {path}")))
            }
            ["wait", count, state] => self.wait(count.parse()?, state),
            ["endpoint", names @ .., fault] => self.inject(names, fault),
            words => check(&self.call(words)?, expected),
        }
    }

    fn connect(&mut self, seconds: &str, names: &[&str]) -> Result<()> {
        let urls: Vec<String> = self.select(names).map(|proxy| proxy.url()).collect();
        let number = self.driver.send(&format!("connect {seconds} {}", urls.join(" ")))?;
        check(&self.result(number)?, "ok")
    }

    fn start(&mut self, words: &[&str]) -> Result<()> {
        let (count, words) = match words {
            [count, "times", words @ ..] => (count.parse()?, words),
            _ => (1, words),
        };
        for _ in 0..count {
            let number = self.send(words)?;
            self.running.insert(number);
        }
        Ok(())
    }

    fn call(&mut self, words: &[&str]) -> Result<String> {
        let number = self.send(words)?;
        self.result(number)
    }

    fn send(&mut self, words: &[&str]) -> Result<u64> {
        let (level, words) =
            words.strip_prefix(&["quorum"]).map_or(("local", words), |rest| ("quorum", rest));
        let [name, key, value @ ..] = words else { bail!("a call needs a key") };
        let own = self.bucket.trim_end_matches("@eu");
        let (bucket, key) = match key.split_once(':') {
            None => (self.bucket.clone(), *key),
            Some(("strong", key)) => (format!("strong.{own}"), key),
            Some(("us", key)) => (format!("{own}@us"), key),
            Some((other, key)) => (format!("{other}-{}", self.bucket), key),
        };
        self.driver.send(&format!("{name} {level} {bucket} {key} {}", value.join(" ")))
    }

    fn result(&mut self, wanted: u64) -> Result<String> {
        loop {
            let (number, result) = self.receive()?;
            if number == wanted {
                return Ok(result);
            }
        }
    }

    fn receive(&mut self) -> Result<(u64, String)> {
        let (number, result) = self.driver.receive()?;
        if self.running.remove(&number) {
            self.ended.push(result.clone());
        }
        Ok((number, result))
    }

    fn wait(&self, count: usize, state: &str) -> Result<()> {
        eventually(|| {
            let mut seen = BTreeSet::new();
            for calls in self.endpoints.iter().map(Proxy::calls) {
                seen.extend(match state {
                    "lost" => calls.lost,
                    "held" => calls.held,
                    "answered" => calls.answered,
                    _ => panic!("unknown state `{state}`"),
                });
            }
            ensure!(seen.len() >= count, "only {} calls are {state}", seen.len());
            Ok(())
        })
    }

    fn inject(&mut self, names: &[&str], fault: &str) -> Result<()> {
        // A client may percent-encode the `@`.
        let bucket = format!("/v1/kv/{}", self.bucket.trim_end_matches("@eu"));
        let mut delivered = 0;
        for proxy in self.select(names) {
            match fault {
                "passes" => proxy.set(Mode::Pass),
                "loses" => proxy.set(Mode::Lose),
                "drops" => proxy.set(Mode::Drop),
                "holds" => proxy.set(Mode::Hold(bucket.clone())),
                "delays" => proxy.set(Mode::Delay),
                "delivers" => delivered += proxy.deliver()?,
                "forgets" => proxy.silence(),
                "refuses" => proxy.refuse(),
                "off" => proxy.switch_off()?,
                "on" => proxy.listen()?,
                _ => bail!("unknown fault `{fault}`"),
            }
        }
        ensure!(fault != "delivers" || delivered > 0, "no request was delayed");
        Ok(())
    }

    /// Returns the endpoints with these numbers, which count from 1. No number stands for all.
    fn select(&mut self, names: &[&str]) -> impl Iterator<Item = &mut Proxy> {
        let is_named = |number: usize| names.is_empty() || names.contains(&number.to_string().as_str());
        self.endpoints
            .iter_mut()
            .zip(1..)
            .filter(move |(_, number)| is_named(*number))
            .map(|(proxy, _)| proxy)
    }
}

/// Requires that a result begins with the expected words, or with one of their alternatives.
fn check(result: &str, expected: &str) -> Result<()> {
    let begins_with = |words| format!("{result} ").starts_with(&format!("{words} "));
    ensure!(expected.split(" | ").any(begins_with), "the result is {result:.700}");
    Ok(())
}
