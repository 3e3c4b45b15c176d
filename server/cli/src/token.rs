//! `meridian token`: creates, lists and revokes access tokens.

use super::admin::{self, AdminClient, view};
use super::args::one;
use super::table::{Cell, Column, TextTable};
use super::terminal::{Format, Terminal, escape_line, on_one_line};
use super::{CliError, Environment};
use crate::auth::{check_name, check_new};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::token::{
    ALL_BUCKETS, Allow, CreatedToken, ListedToken, NewToken, RevokedToken, TOKENS, TokenList,
};
use meridian_client::Method;

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let name = Arg::new("NAME").required(true).help("Name of the token");
    let option = |name, value, help: &'static str| Arg::new(name).long(name).value_name(value).help(help);
    let list = |name, value, help| option(name, value, help).action(ArgAction::Append).value_delimiter(',');
    let create = Command::new("create").about("Creates a token, and shows its secret once").args([
        name.clone(),
        list(
            "allow",
            "RIGHTS",
            "Any of read, write, monitor and admin, with commas; admin allows everything",
        )
        .required(true)
        .value_parser(allow),
        list("bucket", "BUCKET", "Bucket for read and write; repeat it for several. * is all buckets")
            .default_value(ALL_BUCKETS),
        option("prefix", "PREFIX", "Limit read and write to keys that begin with this").value_parser(prefix),
        option("ttl", "TIME", "Time until the token expires, like 12h or 30d [default: never]"),
        option("rate", "N", "Maximum number of requests a second, at each node [default: no limit]")
            .value_parser(value_parser!(u32)),
    ]);
    let list = Command::new("list").visible_alias("ls").about("Lists the tokens, without their secrets");
    let revoke = Command::new("revoke").about("Ends a token and its watches on all nodes").arg(name);
    Command::new("token")
        .about("Creates, lists and revokes access tokens")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([create, list, revoke].map(admin::with_arguments))
        .after_help(
            "Examples:\n  \
             meridian token create ops --allow admin --data-dir ./data\n  \
             meridian token create shop --bucket users --prefix 42/ --allow read,write --ttl 30d\n  \
             meridian token revoke shop",
        )
}

/// Runs the command.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let (verb, matches) = matches.subcommand().expect("clap requires one");
    let name: String = one(matches, "NAME").unwrap_or_default();
    let node = AdminClient::new(matches, &environment);
    let format = environment.format(matches);
    // The answer is parsed for JSON output too: one that no node sends is an error.
    let (body, tokens, text) = match verb {
        "create" => {
            let new = new_token(name, matches);
            check_new(&new).map_err(|error| CliError::Usage(error.detail))?;
            let request = serde_json::to_vec(&new).expect("a token is plain data");
            let body = node.await?.post_once(TOKENS, request.into()).await?;
            let CreatedToken { token, listed, unconfirmed, .. } = view(&body)?;
            let late = warning(&unconfirmed, "They accept the token when they have caught up");
            let text = format!("\nThe secret is shown only once:\n{}\n{late}", escape_line(&token));
            (body, Some(vec![listed]), text)
        }
        "revoke" => {
            check_name(&name).map_err(|error| CliError::Usage(error.detail))?;
            let body = node.await?.send(Method::DELETE, &format!("{TOKENS}/{name}")).await?;
            let RevokedToken { unconfirmed, .. } = view(&body)?;
            let advice = "They may accept the token until they have caught up: revoke it there too";
            (body, None, format!("{name} is revoked\n{}", warning(&unconfirmed, advice)))
        }
        _ => {
            let body = node.await?.send(Method::GET, TOKENS).await?;
            let TokenList { tokens, .. } = view(&body)?;
            (body, Some(tokens), String::new())
        }
    };
    let output = match format {
        Format::Json => on_one_line(&String::from_utf8_lossy(&body)) + "\n",
        Format::Text(terminal) => tokens.map(|tokens| table(&tokens, terminal)).unwrap_or_default() + &text,
    };
    environment.write(output).map(drop)
}

fn allow(text: &str) -> Result<Allow, &'static str> {
    let named = Allow::ALL.iter().find(|kind| kind.as_str().eq_ignore_ascii_case(text.trim()));
    named.copied().ok_or("expected read, write, monitor or admin")
}

/// Refuses an empty prefix. It may come from a variable that is not set, and would allow all keys.
fn prefix(text: &str) -> Result<String, &'static str> {
    if text.is_empty() {
        Err("the prefix is empty: leave the option out to allow all keys")
    } else {
        Ok(text.into())
    }
}

fn new_token(name: String, matches: &ArgMatches) -> NewToken {
    let mut new = NewToken::default();
    new.name = name;
    new.allow = matches.get_many("allow").into_iter().flatten().copied().collect();
    let buckets = matches.get_many::<String>("bucket").into_iter().flatten();
    new.buckets = buckets.map(|bucket| bucket.trim().into()).collect();
    new.prefix = one(matches, "prefix").unwrap_or_default();
    new.ttl = one(matches, "ttl");
    new.rate = one(matches, "rate");
    new
}

fn warning(unconfirmed: &[String], advice: &str) -> String {
    if unconfirmed.is_empty() {
        return String::new();
    }
    format!("These nodes have not confirmed: {}. {advice}\n", escape_line(&unconfirmed.join(", ")))
}

fn table(tokens: &[ListedToken], terminal: Terminal) -> String {
    if tokens.is_empty() {
        return "no tokens: create one with `meridian token create NAME --allow read,write`\n".into();
    }
    let rows = tokens.iter().map(|ListedToken { name, rights, expires_in_ms, .. }| {
        let allow = rights.allow.iter().map(|kind| kind.as_str()).collect::<Vec<_>>().join(",");
        let buckets = rights.buckets.join(",").replace(ALL_BUCKETS, "* (all)");
        let rate = rights.rate.map(|rate| format!("{rate}/s")).unwrap_or_default();
        [name, &allow, &buckets, &rights.prefix, &rate, &expiry(*expires_in_ms)]
            .map(|text| Cell::new(text))
            .into()
    });
    let columns = ["NAME", "ALLOW", "BUCKETS", "PREFIX", "RATE", "EXPIRES"].map(Column::left);
    TextTable::new(terminal, columns.into()).lines(rows.collect())
}

fn expiry(expires_in_ms: Option<u64>) -> String {
    match expires_in_ms.map(|ms| ms.div_ceil(1_000)) {
        None => "never".into(),
        Some(0) => "expired".into(),
        Some(seconds) => {
            let mut units = [("d", 86_400), ("h", 3_600), ("m", 60)].into_iter();
            let (unit, length) = units.find(|(_, length)| seconds >= 2 * length).unwrap_or(("s", 1));
            format!("in {}{unit}", seconds / length)
        }
    }
}
