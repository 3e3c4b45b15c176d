//! The alert rules and the Grafana board. `promtool` runs their queries on the metrics of a real
//! cluster. `faults.yml` makes each alert fire, in a step of `tests/run`.

use anyhow::{Context as _, Result, ensure};
use meridian_harness::{Cluster, Program, Scratch, wait_until};
use serde_json::{Value, json};
use std::fs;

const ALERTS: &str = include_str!("../../../server/dist/monitoring/alerts.yml");
const BOARD: &str = include_str!("../../../server/dist/monitoring/grafana.json");
const FAULTS: &str = include_str!("faults.yml");
const PAGE: &str = include_str!("../../../docs/monitoring.md");

#[test]
fn each_alert_has_advice_and_a_fault_that_fires_it() {
    for rule in rules() {
        let name = rule.lines().next().unwrap();
        assert!(["severity:", "summary:", "description:"].iter().all(|part| rule.contains(part)), "{name}");
        assert!(FAULTS.contains(&format!("alertname=\"{name}\"")), "faults.yml lacks {name}");
    }
}

#[test]
fn a_healthy_cluster_serves_all_that_alerts_and_board_name_and_fires_no_alert() -> Result<()> {
    let scratch = Scratch::new("monitoring");
    let cluster = Cluster::start(scratch.path(), 2)?;
    let node = &cluster.nodes[0];
    assert_eq!(cluster.request(0, "PUT", "/v1/backups/last?every=1h&age=1m&place=hourly", "")?.status, 204);
    let scrape = || node.get("/metrics").expect("the node answers").text();
    let mut metrics = String::new();
    let is_settled = || {
        metrics = scrape();
        let is_unknown = metrics.contains(" inf\n") || metrics.contains("\nmeridian_disk_free_bytes 0\n");
        metrics.contains("\nmeridian_healthy 1\n") && !is_unknown
    };
    wait_until(is_settled, scrape);

    let mut texts: Vec<String> = rules().map(String::from).collect();
    let mut queries = Vec::new();
    let board = BOARD.replace("$job", "meridian").replace("$instance", ".*");
    let board: Value = serde_json::from_str(&board.replace("$__rate_interval", "5m"))?;
    for panel in board["panels"].as_array().context("no panels")? {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let query = target["expr"].as_str().context("no query")?;
            texts.push(format!("{query} {}", target["legendFormat"].as_str().unwrap_or_default()));
            queries.push(query.to_owned());
        }
    }
    ensure!(queries.len() > 20, "the queries of the board were found");
    let variables = board["templating"]["list"].as_array().context("no variables")?;
    texts.extend(variables.iter().filter_map(|variable| variable["query"].as_str()).map(String::from));
    for text in &texts {
        check_labels(text, &metrics);
        queries.extend(selectors(text));
    }
    fs::write(scratch.path().join("alerts.yml"), ALERTS)?;
    fs::write(scratch.path().join("test.yml"), unit_test(&metrics, &queries).to_string())?;
    Program::new("promtool").args(["test", "rules", "test.yml"]).current_dir(scratch.path()).run().map(drop)
}

#[test]
fn the_documented_configuration_of_prometheus_is_valid() -> Result<()> {
    let scratch = Scratch::new("prometheus");
    let configuration = PAGE.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    fs::write(scratch.path().join("prometheus.yml"), configuration.context("no such block")?)?;
    Program::new("promtool")
        .args(["check", "config", "--syntax-only", "prometheus.yml"])
        .current_dir(scratch.path())
        .run()
        .map(drop)
}

#[test]
fn a_request_that_waits_for_an_item_does_not_count_as_a_slow_write() -> Result<()> {
    let scratch = Scratch::new("waiting-write");
    let cluster = Cluster::start(scratch.path(), 1)?;
    let node = &cluster.nodes[0];
    node.command("strong/enable").expect("the cluster accepts it");
    let lease = cluster.request(0, "POST", "/v1/leases?timeout=30s", r#"{"ttl":"1m"}"#)?.field("lease");
    for (wait, writes) in [("&wait=10ms", 0), ("", 1)] {
        let target = format!("/v1/kv/strong.a/q?timeout=30s&lease={lease}{wait}");
        assert_eq!(cluster.request(0, "POST", &target, r#"{"op":"take"}"#)?.status, 204);
        assert_eq!(node.metric("meridian_http_write_seconds_count")?, writes);
    }
    Ok(())
}

fn rules() -> impl Iterator<Item = &'static str> {
    assert!(ALERTS.contains("- alert: "));
    ALERTS.split("- alert: ").skip(1)
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Returns the metrics in a text with their matchers. Each alternative of `a|b` stands by itself.
fn selectors(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for rest in text.match_indices("meridian_").map(|(start, _)| &text[start..]) {
        let (name, rest) = rest.split_at(rest.find(|letter| !is_in_name(letter)).unwrap_or(rest.len()));
        let matchers = rest.strip_prefix('{').and_then(|rest| rest.split('}').next()).unwrap_or_default();
        found.push(format!("{name}{{{matchers}}}"));
        for (label, values) in matchers.split(',').filter_map(|matcher| matcher.split_once("=~")) {
            let values = values.trim_matches('"').split('|');
            found.extend(values.map(|value| format!("{name}{{{label}=~\"{value}\"}}")));
        }
    }
    found
}

/// Checks that a metric of the text has each label by which the text groups, or which it shows.
fn check_labels(text: &str, metrics: &str) {
    let names: Vec<String> = selectors(text)
        .iter()
        .map(|it| it[..=it.find('{').expect("a selector has braces")].to_owned())
        .collect();
    let series = || metrics.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    for (opening, closing) in [(" by (", ')'), (" on (", ')'), ("$labels.", ' '), ("{{", '}')] {
        let lists = text.split(opening).skip(1).filter_map(|rest| rest.split(closing).next());
        let labels = lists.filter(|list| !list.contains('$')).flat_map(|list| list.split(',')).map(str::trim);
        // Prometheus adds `job` and `instance`.
        for label in labels.filter(|label| !["", "job", "instance"].contains(label)) {
            let has_label =
                |line: &str| line.split(['{', ',']).any(|it| it.starts_with(&format!("{label}=")));
            assert!(series().any(has_label), "no metric has the label `{label}`: {text}");
        }
    }
}

/// Returns a test in which the metrics stay the same for 40 minutes. Each query must have a result,
/// and no alert may be pending or fire.
fn unit_test(metrics: &str, queries: &[String]) -> Value {
    let samples = metrics.lines().filter(|line| !line.starts_with('#')).chain(["up 1"]);
    let series = samples.filter_map(|line| line.rsplit_once(' ')).map(|(series, value)| {
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        json!({"series": format!("{name}{{job=\"meridian\",instance=\"a\",{labels}"), "values": format!("{value}+0x40")})
    });
    let check = |query: &str| {
        let expr = format!("count({query}) > bool 0");
        json!({"expr": expr, "eval_time": "40m", "exp_samples": [{"labels": "{}", "value": 1}]})
    };
    let mut checks: Vec<Value> = queries.iter().map(|query| check(query)).collect();
    checks.push(json!({"expr": "ALERTS", "eval_time": "40m", "exp_samples": []}));
    let test =
        json!({"interval": "1m", "input_series": series.collect::<Vec<_>>(), "promql_expr_test": checks});
    json!({"rule_files": ["alerts.yml"], "tests": [test]})
}
