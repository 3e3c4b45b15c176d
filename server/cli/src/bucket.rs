//! `meridian bucket`: shows and sets the policy of a bucket, which determines the types of new keys
//! and their time to live.

use super::args::{self, one};
use super::table::{Cell, Column, TextTable};
use super::terminal::Format;
use super::{CliError, Environment, admin};
use clap::builder::styling::AnsiColor;
use clap::{Arg, ArgMatches, Command};
use meridian_api::{input, ttl};
use meridian_client::{Client, Policy};
use meridian_core::base::name::Bucket;
use serde::Serialize;
use serde_json::json;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let name = || {
        Arg::new("BUCKET").required(true).help("Name of the bucket, like users").value_parser(args::bucket)
    };
    let list = Command::new("list").about("Lists the buckets that have a policy");
    let show = Command::new("show").about("Prints the policy of a bucket").arg(name());
    let default =
        Arg::new("DEFAULT").value_name("OPERATION=TYPE").num_args(1..).required_unless_present("ttl");
    let default_help = "Type of a key that the operation creates, like put=multi. Operations: put, observe, increment, \
         add, remove, clear, enable, disable";
    let ttl = Arg::new("ttl").long("ttl").value_name("TTL").value_parser(args::time_to_live);
    let ttl = ttl.help("Time after which a key expires, unless a write says otherwise, like 30m");
    let declare = Command::new("declare")
        .about("Sets the policy of a bucket, in place of the previous one. Existing keys keep their type")
        .args([name(), default.help(default_help).value_parser(parse_default), ttl])
        .after_help(
            "Examples:\n  \
             meridian bucket declare users put=multi observe=min\n  \
             meridian bucket declare sessions --ttl 30m",
        );
    let forget =
        Command::new("forget").about("Removes the policy of a bucket, but none of its keys").arg(name());
    Command::new("bucket")
        .about("Shows and sets the types that new keys of a bucket get, and their time to live")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list, show, declare, forget].map(admin::with_arguments))
        .after_help(
            "Examples:\n  \
             meridian bucket declare users put=multi observe=min\n  \
             meridian bucket show users\n  \
             meridian bucket list\n  \
             meridian bucket forget users",
        )
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let (verb, matches) = matches.subcommand().expect("clap requires one");
    let client = admin::access(matches, &environment).await?.client(matches, &environment)?;
    let format = environment.format(matches);
    if verb == "list" {
        return list(&client, format, &mut environment).await;
    }
    let name = one::<Bucket>(matches, "BUCKET").expect("clap requires it");
    let bucket = client.bucket(name.as_str());
    let (json, text) = match verb {
        "show" => {
            let policy = bucket.policy().await?;
            let declared = policy.is_some();
            let policy = policy.unwrap_or_default();
            let text = if declared { defaults(&policy, "\n") } else { "no policy".into() };
            (PolicyJson { declared: Some(declared), ..PolicyJson::new(name.as_str(), &policy) }.json(), text)
        }
        _ => {
            if verb == "declare" {
                bucket.declare(&policy(matches)?).await?;
            } else {
                bucket.forget_policy().await?;
            }
            (json!({"bucket": name.as_str(), "ok": true}).to_string(), "ok".into())
        }
    };
    let output = if format == Format::Json { json } else { text };
    environment.write(output + "\n").map(|_| ())
}

async fn list(client: &Client, format: Format, environment: &mut Environment<'_>) -> Result<(), CliError> {
    let mut policies = client.policies();
    let mut table = match format {
        Format::Json => None,
        Format::Text(terminal) => {
            Some(TextTable::new(terminal, vec![Column::left("BUCKET"), Column::truncated("DEFAULTS")]))
        }
    };
    let mut is_empty = true;
    while let Some(page) = policies.next_page().await? {
        is_empty &= page.is_empty();
        let output = match &mut table {
            None => page.iter().map(|(name, policy)| PolicyJson::new(name, policy).json() + "\n").collect(),
            Some(_) if page.is_empty() => String::new(),
            Some(table) => table.lines(page.iter().map(row).collect()),
        };
        if !environment.write(output)? {
            return Ok(());
        }
    }
    if is_empty && table.is_some() {
        environment.write("no bucket has a policy\n")?;
    }
    Ok(())
}

fn row((name, policy): &(String, Policy)) -> Vec<Cell> {
    vec![Cell::new(name).painted(AnsiColor::Cyan), Cell::new(&defaults(policy, " "))]
}

/// Formats a policy as `declare` accepts it: `observe=min put=multi`.
fn defaults(policy: &Policy, separator: &str) -> String {
    let defaults = policy.defaults.iter().map(|(operation, named)| format!("{operation}={named}"));
    let ttl = policy.ttl.map(|ttl| format!("--ttl {}", ttl::format(ttl)));
    defaults.chain(ttl).collect::<Vec<_>>().join(separator)
}

/// A policy in the format of the HTTP API.
#[derive(Serialize)]
struct PolicyJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    declared: Option<bool>,
    #[serde(flatten)]
    policy: &'a Policy,
}

impl<'a> PolicyJson<'a> {
    fn new(bucket: &'a str, policy: &'a Policy) -> PolicyJson<'a> {
        PolicyJson { bucket, declared: None, policy }
    }

    fn json(&self) -> String {
        serde_json::to_string(self).expect("strings can be written")
    }
}

// -- parsing --------------------------------------------------------------------------------------

fn parse_default(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((operation, named)) if !operation.is_empty() && !named.is_empty() => {
            Ok((input::word(operation), named.into()))
        }
        _ => Err("expected OPERATION=TYPE, like put=multi".into()),
    }
}

fn policy(matches: &ArgMatches) -> Result<Policy, CliError> {
    let mut policy = Policy { ttl: one(matches, "ttl"), ..Policy::default() };
    for (operation, named) in matches.get_many::<(String, String)>("DEFAULT").into_iter().flatten() {
        if operation == "ttl" {
            if policy.ttl.replace(args::time_to_live(named).map_err(CliError::Usage)?).is_some() {
                return Err(CliError::Usage("the time to live is given twice".into()));
            }
        } else if policy.defaults.insert(operation.clone(), named.clone()).is_some() {
            return Err(CliError::Usage(format!("duplicate operation {operation}")));
        }
    }
    Ok(policy)
}
