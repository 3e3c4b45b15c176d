//! Everything that an operator sees of a node.

use crate::browser;
use crate::node::NodeProcess;
use crate::process::Process;
use crate::program::Program;
use crate::wait::Deadline;
use anyhow::{Context as _, Result};
use serde_json::{Value as Json, json};

/// Chromium takes DevTools messages on the files 3 and 4, each ended by a zero byte. This script
/// connects them to its standard input, and to the lines of its standard output.
const PIPES: &str = r#""$@" --remote-debugging-pipe 3<&0 4>&1 1>&2 | while read -r -d '' line; do printf '%s\n' "$line"; done"#;

/// The result of [`look`].
#[derive(Clone, Debug)]
pub struct OperatorView {
    /// The status of the cluster.
    pub status: Json,
    /// The page `/metrics`.
    pub metrics: String,
    /// The lines of the audit log since the node's start, in the format `text`.
    pub audit: Vec<String>,
    /// The words of the dashboard's overview, with single spaces. With `--require-token`, those of
    /// the form for the token.
    pub dashboard: String,
}

/// Watches the dashboard of a node in Chromium until its plots have values, which takes up to five
/// seconds. Then reads the status, the metrics and the audit log.
///
/// # Errors
/// If the node does not answer, or the dashboard does not finish measuring.
///
/// # Panics
/// If no browser is installed.
pub fn look(node: &NodeProcess) -> Result<OperatorView> {
    let dashboard = watch_dashboard(node)?;
    Ok(OperatorView {
        status: node.status()?,
        metrics: node.monitor("/metrics")?.text(),
        audit: node.log().lines().filter(|line| line.contains(" audit: ")).map(String::from).collect(),
        dashboard,
    })
}

/// `--dump-dom` cannot do this: it prints the page at once, or lets its clock run fast.
fn watch_dashboard(node: &NodeProcess) -> Result<String> {
    let shell = Program::new("bash").args(["-c", PIPES, "bash"]).with_children();
    let mut browser = shell.args(browser::command_line(&node.data().with_file_name("browser"))).start()?;
    let page = ask(&mut browser, json!({"method": "Target.createTarget", "params": {"url": node.url()}}))?;
    let target = json!({"targetId": page["result"]["targetId"], "flatten": true});
    let session = ask(&mut browser, json!({"method": "Target.attachToTarget", "params": target}))?;
    let read = json!({
        "sessionId": session["result"]["sessionId"],
        "method": "Runtime.evaluate",
        "params": {"expression": "document.body.innerText"},
    });
    let deadline = Deadline::default();
    loop {
        let answer = ask(&mut browser, read.clone())?;
        let text = answer["result"]["result"]["value"].as_str().unwrap_or_default();
        if text.contains("needs a token")
            || text.contains("Load of the cluster") && !text.contains("Measuring")
        {
            // The end of its input closes the browser, which then deletes its temporary files.
            browser.wait()?;
            return Ok(text.split_whitespace().collect::<Vec<_>>().join(" "));
        }
        deadline.pause().with_context(|| format!("the dashboard of {} shows {answer}", node.name()))?;
    }
}

/// Sends a DevTools command, and returns its answer. Skips events.
fn ask(browser: &mut Process, mut command: Json) -> Result<Json> {
    command["id"] = 1.into();
    browser.send(&format!("{command}\0"))?;
    loop {
        let message: Json = serde_json::from_str(&browser.line()?)?;
        if message["id"] == 1 {
            return Ok(message);
        }
    }
}
