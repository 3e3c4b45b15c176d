//! A client behind lines of text. This file drives the Rust client, and `driver.py` and
//! `driver.mjs` the packages. All use only public calls.
//!
//! A line is `NUMBER connect SECONDS ENDPOINT…`, or `NUMBER CALL LEVEL BUCKET KEY [VALUE]`. Calls
//! run concurrently. Each ends with the line `NUMBER ok [JSON]` or `NUMBER OUTCOME CODE [TEXT]`.
//! The outcome is `unknown pinned` if the error has the write's idempotency key and pin.

use anyhow::{Context as _, Result, bail};
use meridian_client::{Call, Client, End, Error, Json, Kind, Level, Outcome};
use meridian_harness::{PATIENCE, Process, Program};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{env, fs, thread};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The names of the clients. `python` is the blocking one.
pub(crate) const CLIENTS: [&str; 4] = ["rust", "python", "asyncio", "javascript"];

/// A running client.
pub(crate) struct Driver {
    channel: Channel,
    sent: u64,
}

enum Channel {
    Process(Process),
    Thread(UnboundedSender<String>, mpsc::Receiver<String>),
}

/// A document with one number.
#[derive(Serialize)]
struct Number<T> {
    n: T,
}

impl Driver {
    /// Starts one of [`CLIENTS`]. It may keep files in `directory`.
    pub(crate) fn start(client: &str, directory: &Path) -> Result<Driver> {
        let packages = env::var_os("BUILT_PACKAGES").context("`make check` names the built packages");
        match client {
            "rust" => {
                let (calls, received) = unbounded_channel();
                let (replies, results) = mpsc::channel();
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                thread::spawn(move || runtime.block_on(serve(received, replies)));
                Ok(Driver { channel: Channel::Thread(calls, results), sent: 0 })
            }
            "javascript" => {
                // Node looks for a package beside the file that imports it.
                let driver = directory.join("driver.mjs");
                if !driver.exists() {
                    fs::copy(file("driver.mjs"), &driver)?;
                    let modules = Path::new(&packages?).join("javascript/node_modules");
                    symlink(modules, directory.join("node_modules"))?;
                }
                Driver::of(&Program::new("node").arg(driver))
            }
            _ => {
                let python = Path::new(&packages?).join("python/venv/bin/python");
                Driver::of(&Program::new(python).arg(file("driver.py")).arg(client))
            }
        }
    }

    /// Starts a driver that is a program.
    pub(crate) fn of(program: &Program) -> Result<Driver> {
        Ok(Driver { channel: Channel::Process(program.start()?), sent: 0 })
    }

    /// Begins a call, and returns its number.
    pub(crate) fn send(&mut self, call: &str) -> Result<u64> {
        self.sent += 1;
        let line = format!("{} {call}\n", self.sent);
        match &mut self.channel {
            Channel::Process(process) => process.send(&line).with_context(|| process.log())?,
            Channel::Thread(calls, _) => calls.send(line)?,
        }
        Ok(self.sent)
    }

    /// Waits until any call ends. Returns its number and its result.
    pub(crate) fn receive(&mut self) -> Result<(u64, String)> {
        let line = match &mut self.channel {
            Channel::Process(process) => process.line()?,
            Channel::Thread(_, results) => results.recv_timeout(PATIENCE)?,
        };
        let (number, result) = line.split_once(' ').with_context(|| format!("invalid line `{line}`"))?;
        Ok((number.parse()?, result.trim_end().into()))
    }
}

/// Returns the path of a file of this directory.
pub(crate) fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}

/// The last error for each bucket and key.
type Errors = Mutex<BTreeMap<Vec<String>, Error>>;

async fn serve(mut calls: UnboundedReceiver<String>, replies: mpsc::Sender<String>) {
    let mut client = None;
    let errors = Arc::new(Errors::default());
    while let Some(line) = calls.recv().await {
        let words: Vec<String> = line.split_whitespace().map(String::from).collect();
        if words[1] == "connect" {
            let timeout = Duration::from_secs(words[2].parse().expect("a number of seconds"));
            // The packages have a session only on request. It would hide which node has answered.
            let builder = Client::builder().timeout(timeout).session(false);
            client = Some(builder.connect(&words[3..]).expect("valid endpoints"));
            drop(replies.send(format!("{} ok", words[0])));
            continue;
        }
        let (client, replies) = (client.clone().expect("`connect` comes first"), replies.clone());
        let errors = Arc::clone(&errors);
        tokio::spawn(async move {
            let result = call(&client, &words[1..], &errors).await.unwrap_or_else(|error| {
                let text = describe(&error);
                if let Ok(error) = error.downcast() {
                    errors.lock().expect("nothing panics with this lock").insert(words[3..5].to_vec(), error);
                }
                text
            });
            // Nobody waits for the calls of a test that has failed.
            drop(replies.send(format!("{} {result}", words[0])));
        });
    }
}

async fn call(client: &Client, words: &[String], errors: &Errors) -> Result<String> {
    let [name, level, bucket_name, key, value] =
        [0, 1, 2, 3, 4].map(|at| words.get(at).map_or("", String::as_str));
    let bucket = client.bucket(bucket_name);
    match name {
        "get" if bucket_name.starts_with("strong.") => {
            let found = client.strong(bucket_name).key(key).get().await?;
            Ok(format!("ok {}", json!(found.as_ref().and_then(|found| found.value.text()))))
        }
        "get" => {
            let get = bucket.register(key).get();
            let found = if level == "local" { get.await? } else { get.at(Level::Quorum).await?.value };
            Ok(format!("ok {}", json!(found.as_ref().and_then(|found| found.text()))))
        }
        "pop" => {
            let item = bucket.list(key).pop(End::Front, Duration::from_secs(value.parse()?)).await?;
            Ok(format!("ok {}", json!(item.map(|item| item.value))))
        }
        "repeat" => {
            let error = errors.lock().expect("nothing panics with this lock")[&words[2..4]].clone();
            client.repeat(&error).await?;
            Ok("ok".into())
        }
        "put" => write(bucket.register(key).put(value), level).await,
        "delete" => write(bucket.key(key).delete(), level).await,
        "increment" => write(bucket.counter(key).increment(value.parse()?), level).await,
        "stock" => write(bucket.bounded(key).increment(value.parse()?), level).await,
        "sell" => write(bucket.bounded(key).increment(-value.parse::<i64>()?), level).await,
        "push" => write(bucket.list(key).push(End::Back, value), level).await,
        "append" => write(bucket.stream(key).append([("v", value)]), level).await,
        "json-push" => write(bucket.json(key).push("items", &value), level).await,
        "json-remove" => write(bucket.json(key).remove(["items", value]), level).await,
        "json-credit" => write(bucket.json(key).increment("credit", value.parse::<u64>()?), level).await,
        "json-update" => update(&bucket.json(key), value).await,
        "json-set" => write(bucket.json(key).put(&RawValue::from_string(value.into())?), level).await,
        "json-integer" => write(bucket.json(key).merge(&Number { n: value.parse::<i128>()? }), level).await,
        "json-float" => write(bucket.json(key).merge(&Number { n: value.parse::<f32>()? }), level).await,
        "put-float" => {
            write(bucket.register(key).put_json(&Number { n: value.parse::<f32>()? })?, level).await
        }
        "json-copy" => {
            let document = bucket.json(key).get_as::<Box<RawValue>>().await?;
            write(bucket.json(value).put(&document), level).await
        }
        _ => bail!("unknown call `{name}`"),
    }
}

/// Changes a cart as `VERB:NUMBER` says. `add` appends an item with that sku, and `reverse` turns
/// the items around. The number chooses the item for `remove`, and for any other verb, which is a
/// field that gets the number. The result has the number of the closure's runs, and the item.
async fn update(cart: &Json, change: &str) -> Result<String> {
    let (verb, number) = change.split_once(':').context("a change is VERB:NUMBER")?;
    let number: usize = number.parse()?;
    let (mut runs, mut chosen) = (0, None);
    let update = cart.update(|cart| {
        let cart = cart.get_or_insert_with(|| json!({"items": []}));
        let items: &mut Vec<Value> = cart["items"].as_array_mut().expect("a cart has items");
        (runs, chosen) = (runs + 1, None);
        match (verb, number.checked_rem(items.len())) {
            ("add", _) => items.push(json!({"sku": number})),
            ("reverse", _) => items.reverse(),
            (_, None) => {}
            ("remove", Some(index)) => chosen = Some(items.remove(index)),
            (field, Some(index)) => {
                chosen = Some(items[index].clone());
                items[index][field] = number.into();
            }
        }
    });
    update.id("sku").await?;
    Ok(format!("ok {}", json!([runs, chosen])))
}

async fn write<T: Send + 'static>(call: impl Into<Call<T>>, level: &str) -> Result<String> {
    let call = call.into();
    if level == "local" {
        call.await?;
    } else if call.at(Level::Quorum).await?.missing > 0 {
        return Ok("applied unconfirmed".into());
    }
    Ok("ok".into())
}

/// Returns an error in the words of the packages.
fn describe(error: &anyhow::Error) -> String {
    let Some(error) = error.downcast_ref::<Error>() else { return format!("crashed {error}") };
    let outcome = match error.outcome() {
        Outcome::NotApplied => "not_applied",
        Outcome::Applied => "applied",
        Outcome::Unknown if error.idempotency_key().and(error.pin()).is_some() => "unknown pinned",
        Outcome::Unknown => "unknown",
    };
    let code = match error.kind() {
        Kind::Refused { word, .. } => word,
        Kind::Unreachable | Kind::Unanswered => "unreachable",
        Kind::Invalid(_) => "invalid",
        _ => "other",
    };
    format!("{outcome} {code} {error:?}")
}
