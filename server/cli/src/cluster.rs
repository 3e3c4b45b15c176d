//! `meridian cluster`: shows the members of the cluster, checks that all replicas hold the same
//! data, and changes the members and the placement of shards.

use super::admin::{self, AdminClient, view};
use super::args::{flag, names, one};
use super::terminal::{Format, escape, on_one_line};
use super::{CliError, Environment, leaders, placements, plan, queue_region, status};
use crate::config::label;
use clap::{Arg, ArgAction, ArgMatches, Command};
use meridian_api::leaders::LEADERS;
use meridian_api::placements::{PLACEMENTS, Placements};
use meridian_api::{kv, strong};
use meridian_client::Method;
use meridian_client::cluster::{Cluster, Convergence, MembersChange, ShardPlan};
use std::time::Duration;

/// Moves the cursor of a terminal to the top, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
/// Time between two prints of `status --watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the command-line definition.
pub(super) fn command() -> Command {
    let convergence = Command::new("convergence")
        .about("Checks that all nodes hold the same data; exits with 1 if they do not");
    let name = || {
        let parse = |text: &str| label(text).ok_or("expected the name of a node, like n3");
        Arg::new("NAME").required(true).num_args(1..).value_parser(parse).help("Names of the nodes")
    };
    let loss =
        "Delete the placements that only these nodes hold, with all their keys. The nodes must be down";
    let remove = Command::new("remove")
        .about("Removes a node that is gone for good, or that is to leave the cluster")
        .arg(name())
        .arg(Arg::new("accept-loss").long("accept-loss").action(ArgAction::SetTrue).help(loss))
        .after_help("Examples:\n  meridian cluster remove n3\n  meridian cluster remove a1 a2 --accept-loss");
    let add = Command::new("add").about("Lets a removed node join again").arg(name());
    let plan = Command::new("plan")
        .about("Shows how the shards would be spread over the data nodes")
        .args(wanted())
        .after_help(
            "This command moves nothing. To move the shards, run `meridian cluster commit` with the same options.\n\n\
             Examples:\n  \
             meridian cluster plan --copies 3\n  \
             meridian cluster plan --copies eu=3,us=2\n  \
             meridian cluster plan --copies 3 --remove n3\n  \
             meridian cluster plan --placement eu --copies eu-west=2,eu-central=2",
        );
    let commit = Command::new("commit")
        .about("Moves the shards as `plan` shows with the same options")
        .args(wanted())
        .after_help(
            "The command ends when all shards have moved. They go on moving if you stop it with Ctrl-C:\n  \
             meridian cluster status --watch    shows the progress again\n  \
             meridian cluster cancel            stops the move",
        );
    let cancel = Command::new("cancel")
        .about("Stops moving shards")
        .arg(placements::argument("Stop the shards of this placement, and not the ordinary ones"));
    Command::new("cluster")
        .about("Shows the state of the cluster, and changes its members")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([status::command(), convergence, placements::command()].map(admin::with_arguments))
        .subcommands(
            [remove, add, recover(), accept_loss(), enable_strong(), leaders::command(), queue_region::command(), plan, commit, cancel, placements::delete_command()]
                .map(with_change_arguments),
        )
        .after_help("Examples:\n  meridian cluster status\n  meridian cluster convergence --endpoint http://127.0.0.1:7482")
}

/// Returns the definition of `meridian status`, which is short for `meridian cluster status`.
pub(super) fn status_command() -> Command {
    admin::with_arguments(status::command()).after_help(
        "This is short for `meridian cluster status`.\n\n\
         Examples:\n  \
         meridian status\n  \
         meridian status --check --endpoint http://127.0.0.1:7482",
    )
}

/// Returns the options of a plan.
fn wanted() -> [Arg; 5] {
    let copies = "Number of copies of each shard, or a number for each region, like eu=3,us=2. Later \
                      plans keep it";
    let weight = "Weight of a node: n1=2 holds twice as much as the others, and n1=0 nothing. Repeat it \
                      for several nodes";
    let node = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name("NODE").value_parser(names).help(help).action(ArgAction::Append)
    };
    [
        placements::argument(
            "Placement to create or change: the buckets named BUCKET@NAME lie only in its regions",
        ),
        node("remove", "Empty this node, so that you can remove it afterwards (its weight becomes 0)"),
        node("add", "Let this node hold data again (its weight becomes 1)"),
        Arg::new("copies").long("copies").value_name("N").value_parser(names).help(copies),
        Arg::new("weight")
            .long("weight")
            .value_name("NODE=N")
            .value_parser(names)
            .help(weight)
            .action(ArgAction::Append),
    ]
}

fn recover() -> Command {
    let help = "Go on with this node's copy of the strong keys. Writes that it lacks are lost, and a lock can \
                have two holders if other voters still run";
    Command::new("recover")
        .about("Elects a new coordinator after most voters were lost or restored")
        .arg(Arg::new("accept-strong-loss").long("accept-strong-loss").action(ArgAction::SetTrue).help(help))
}

fn enable_strong() -> Command {
    Command::new("enable-strong")
        .about("Enables strong keys, locks and queues; this cannot be undone")
        .after_help("Example:\n  meridian cluster enable-strong")
}

fn accept_loss() -> Command {
    Command::new("accept-loss")
        .about("Lets a node with an empty disk serve without the data for which it waits")
        .after_help("Example:\n  meridian cluster accept-loss --data-dir ./n2")
}

/// Adds the options of the commands that change the members.
fn with_change_arguments(command: Command) -> Command {
    let help = match command.get_name() {
        "plan" => "Ignored, so that `plan` takes the same options as `commit`",
        _ => "Do not ask for confirmation",
    };
    let yes = Arg::new("yes").long("yes").short('y').action(ArgAction::SetTrue).help(help);
    admin::with_arguments(command.arg(yes))
}

/// Runs the command. Replicas that differ are an error.
pub(super) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let (verb, matches) = matches.subcommand().expect("clap requires one");
    if verb == "status" {
        return run_status(matches, environment).await;
    }
    let shows_leaders = verb == "leaders" && leaders::order(matches).is_none();
    let shows_queues = verb == "queues" && queue_region::change_path(matches).is_none();
    if !matches!(verb, "convergence" | "placements") && !shows_leaders && !shows_queues {
        if matches!(verb, "remove" | "add") {
            check_names(matches, &environment).await?;
        }
        let joint = if verb == "remove" { joint_removal(matches, &environment).await? } else { None };
        if let Some(path) = joint {
            // Scripts read one JSON answer for each name.
            return change(verb, &path, change_paths(verb, matches).len(), matches, &mut environment).await;
        }
        for path in change_paths(verb, matches) {
            change(verb, &path, 1, matches, &mut environment).await?;
        }
        return Ok(());
    }
    let node = AdminClient::for_reading(matches, &environment).await?;
    if verb != "convergence" {
        let body = node.send(Method::GET, &format!("/v1/cluster/{verb}")).await?;
        let text = match verb {
            "leaders" => leaders::describe(&view(&body)?),
            "queues" => queue_region::describe(&view(&body)?),
            _ => placements::describe(&view::<Placements>(&body)?.placements),
        };
        let is_json = environment.format(matches) == Format::Json;
        return environment.write(if is_json { as_given(&body) } else { text }).map(drop);
    }
    let body = node.send(Method::GET, "/v1/cluster/convergence").await?;
    // The response is parsed for JSON output too: one that no node sends is an error.
    let view = view::<Convergence>(&body)?;
    let is_json = environment.format(matches) == Format::Json;
    environment.write(if is_json { as_given(&body) } else { summary(&view) })?;
    match view {
        Convergence { converged: true, .. } => Ok(()),
        Convergence { shards, .. } if shards.is_empty() => Err(CliError::Failed(
            "not all nodes could be compared: `meridian cluster status` shows why".into(),
        )),
        _ => Err(CliError::Failed(
            "the nodes do not hold the same data yet: `meridian cluster status` shows how far each is behind"
                .into(),
        )),
    }
}

/// Prints the status once, or every second.
pub(super) async fn run_status(
    matches: &ArgMatches,
    mut environment: Environment<'_>,
) -> Result<(), CliError> {
    let node = AdminClient::for_reading(matches, &environment).await?;
    loop {
        let answer = node.send(Method::GET, "/v1/cluster").await;
        let watches = flag(matches, "watch");
        let mut is_healthy = false;
        let output = match (answer, environment.format(matches)) {
            (Err(error), Format::Text(_)) if watches => escape(&error.to_string()) + "\n",
            (answer, format) => {
                let body = answer?;
                let version = view(&body)?;
                let strong = view(&body)?;
                let warnings = view(&body)?;
                let view: Cluster = view(&body)?;
                is_healthy = view.healthy;
                match format {
                    Format::Json => as_given(&body),
                    Format::Text(terminal) => status::describe(&view, &version, &strong, &warnings, terminal),
                }
            }
        };
        let clears = watches && environment.terminal.is_some();
        let is_read = environment.write(if clears { format!("{CLEAR}{output}") } else { output })?;
        if !is_healthy && flag(matches, "check") {
            return Err(CliError::Failed("the cluster is not healthy".into()));
        }
        if !watches || !is_read {
            return Ok(());
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

fn as_given(json: &[u8]) -> String {
    on_one_line(&String::from_utf8_lossy(json)) + "\n"
}

/// Fails if one of several names is unknown, before the nodes with the others are changed.
async fn check_names(matches: &ArgMatches, environment: &Environment<'_>) -> Result<(), CliError> {
    // A dry run of `add` looks at nothing but the name.
    let paths = change_paths("add", matches);
    if paths.len() > 1 {
        let node = AdminClient::new(matches, environment).await?;
        for path in paths {
            node.send(Method::POST, &kv::with_parameter(&path, "dry_run", "true")).await?;
        }
    }
    Ok(())
}

/// Returns the path that removes all named nodes at once; `None` if each needs its own request.
async fn joint_removal(
    matches: &ArgMatches,
    environment: &Environment<'_>,
) -> Result<Option<String>, CliError> {
    let names = Vec::from_iter(matches.get_many::<String>("NAME").into_iter().flatten().cloned());
    let path = format!("/v1/cluster/members/{}/remove", names.join(","));
    if flag(matches, "accept-loss") {
        return Ok(Some(kv::with_parameter(&path, "accept_loss", "true")));
    }
    if names.len() == 1 {
        return Ok(None);
    }
    let node = AdminClient::new(matches, environment).await?;
    match node.send(Method::POST, &kv::with_parameter(&path, "dry_run", "true")).await {
        // Each name is known, so this is a node of 0.2.0, which takes the list for one name.
        Err(error) if error.to_string().contains("no member has the name") => Ok(None),
        answer => answer.map(|_| Some(path)),
    }
}

/// Changes the members, or the placement of shards. Asks first, unless `--yes` is given. As JSON,
/// the answer is printed `count` times.
async fn change(
    verb: &str,
    path: &str,
    count: usize,
    matches: &ArgMatches,
    environment: &mut Environment<'_>,
) -> Result<(), CliError> {
    let node = AdminClient::new(matches, environment).await?;
    let send = async |is_dry_run: bool, if_epoch: Option<u64>| {
        let path = kv::with_parameter(path, "dry_run", &is_dry_run.to_string());
        let path = match if_epoch {
            Some(epoch) => kv::with_parameter(&path, "if_epoch", &epoch.to_string()),
            None => path,
        };
        node.send(Method::POST, &path).await
    };
    // What is committed is the plan that was shown.
    let mut if_epoch = None;
    // Enabling loses nothing, so a script needs no `--yes` for it.
    let is_harmless = verb == "plan" || verb == "enable-strong" && environment.terminal.is_none();
    let asks = !flag(matches, "yes") && !is_harmless;
    if asks {
        if environment.terminal.is_none() {
            return Err(CliError::Usage("cannot ask for confirmation without a terminal: use --yes".into()));
        }
        let planned = send(true, None).await?;
        if_epoch = serde_json::from_slice(&planned).ok().map(|plan: ShardPlan| plan.epoch);
        environment.confirm(&effect(&planned)?)?;
    }
    let body = send(verb == "plan", if_epoch).await?;
    let format = environment.format(matches);
    let output = match format {
        Format::Json => (on_one_line(&String::from_utf8_lossy(&body)) + "\n").repeat(count),
        Format::Text(_) if asks => String::new(),
        Format::Text(_) if verb == "plan" => {
            format!(
                "{}\nTo do this: `meridian cluster commit{}`\n",
                effect(&body)?,
                escape(&options(matches))
            )
        }
        Format::Text(_) => effect(&body)? + "\n",
    };
    environment.write(output)?;
    if verb != "commit" {
        return Ok(());
    }
    let placement = one::<String>(matches, "placement");
    let state = async || {
        Ok(match &placement {
            Some(name) => {
                plan::MoveState::of_placement(view(&node.send(Method::GET, PLACEMENTS).await?)?, name)
            }
            None => plan::MoveState::of(&view(&node.send(Method::GET, "/v1/cluster").await?)?),
        })
    };
    plan::watch(&view(&body)?, placement.as_deref(), format, environment, state).await
}

/// Returns the options of `plan` as they were given, for `commit`.
fn options(matches: &ArgMatches) -> String {
    let given = |name: &'static str| {
        let values = matches.get_raw(name).into_iter().flatten();
        values.map(move |value| match value.to_string_lossy() {
            value if value.contains([' ', '\'']) => format!(" --{name} '{}'", value.replace('\'', r"'\''")),
            value => format!(" --{name} {value}"),
        })
    };
    ["placement", "copies", "weight", "remove", "add", "endpoint", "data-dir", "token-file", "ca-file"]
        .into_iter()
        .flat_map(given)
        .collect()
}

/// Returns the path and the parameters of each change that a command makes.
fn change_paths(verb: &str, matches: &ArgMatches) -> Vec<String> {
    let path = match verb {
        "remove" | "add" => {
            let names = matches.get_many::<String>("NAME").into_iter().flatten();
            return names.map(|name| format!("/v1/cluster/members/{name}/{verb}")).collect();
        }
        "commit" | "cancel" => format!("/v1/cluster/plan/{verb}"),
        "delete-placement" => {
            let name = one::<String>(matches, "NAME").expect("clap requires it");
            return vec![format!("{PLACEMENTS}/{name}/delete")];
        }
        "enable-strong" => strong::ENABLE.into(),
        "leaders" => kv::with_parameter(LEADERS, "order", &leaders::order(matches).unwrap_or_default()),
        "queues" => return Vec::from_iter(queue_region::change_path(matches)),
        "recover" if flag(matches, "accept-strong-loss") => {
            kv::with_parameter("/v1/cluster/recover", strong::ACCEPT_LOSS, "true")
        }
        _ => format!("/v1/cluster/{verb}"),
    };
    let named =
        ["placement", "copies"].into_iter().filter_map(|name| Some((name, one::<String>(matches, name)?)));
    let path = named.fold(path, |path, (name, value)| kv::with_parameter(&path, name, &value));
    let given = |name: &str, weight: &'static str| {
        let names = matches.try_get_many::<String>(name).ok().flatten();
        names
            .into_iter()
            .flatten()
            .flat_map(|list| list.split(','))
            .map(move |name| format!("{name}{weight}"))
    };
    let weights: Vec<String> =
        given("weight", "").chain(given("remove", "=0")).chain(given("add", "=1")).collect();
    vec![if weights.is_empty() { path } else { kv::with_parameter(&path, "weights", &weights.join(",")) }]
}

/// Returns the text for the answer to a change.
fn effect(body: &[u8]) -> Result<String, CliError> {
    let Ok(plan) = serde_json::from_slice::<ShardPlan>(body) else {
        return Ok(escape(&view::<MembersChange>(body)?.effect));
    };
    Ok(escape(&(view::<status::Warnings>(body)?.lines() + &plan::describe(plan))))
}

fn summary(view: &Convergence) -> String {
    let mut summary = if view.converged {
        format!("all {} nodes hold the same data\n", view.asked)
    } else {
        format!("not converged: {} differ\n", plan::count(view.shards.len(), "shard", "shards"))
    };
    if !view.unreachable.is_empty() {
        summary += &escape(&format!("unreachable: {}\n", view.unreachable.join(", ")));
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn convergence_names_unreachable_members() {
        let shard = r#"{"shard":1,"converged":false,"replicas":[]}"#;
        let view = format!(
            r#"{{"converged":false,"asked":3,"unreachable":["n2","n3"],"shards":[{shard},{shard}]}}"#
        );
        let text = summary(&serde_json::from_str(&view).unwrap());
        assert_eq!(text, "not converged: 2 shards differ\nunreachable: n2, n3\n");
        let view = r#"{"converged":true,"asked":3,"unreachable":[],"shards":[]}"#;
        assert_eq!(summary(&serde_json::from_str(view).unwrap()), "all 3 nodes hold the same data\n");
    }
}
