//! Advice for a command that does not exist.
//!
//! A word that means exactly one of our commands is an alias of it, like `delete`. This module has
//! the other words. The parser's own suggestions are not used, because they go by shared letters
//! alone, and answer `serve` with `expire`.

use super::CliError;
use super::terminal::escape_line;
use clap::{ArgMatches, Command};

/// Words that users of other stores try: the command before them, the words, and the advice.
const GUESSES: &[(&str, &str, &str)] = &[
    (
        "",
        "serve server run up agent daemon node init",
        "use `meridian dev` to try a cluster on this machine, or `meridian start` to run a node",
    ),
    ("", "stop shutdown down", "end `meridian dev` or `meridian start` with Ctrl-C or SIGTERM"),
    (
        "",
        "info ping health endpoint member members nodes peers stats leader",
        "use `meridian status` to see the nodes and their health",
    ),
    ("", "join leave", "use `meridian start --join` to add a node, or `meridian cluster remove`"),
    ("", "kv", "leave out `kv`, as in `meridian get users/42`"),
    (
        "",
        "read show cat mget hgetall smembers lrange zrange xrange xread",
        "use `meridian get`, which reads a key of any type",
    ),
    ("", "exists", "use `meridian get`, which exits with 1 if the key does not exist"),
    ("", "type", "use `meridian ls BUCKET/KEY`, which shows the type"),
    ("", "write create insert update", "use `meridian put`, or `meridian merge` to change a JSON document"),
    ("", "patch", "use `meridian merge`"),
    ("", "setex psetex", "use `meridian put BUCKET/KEY VALUE --ttl 30m`"),
    ("", "setnx cas", "use `meridian put` with --if-absent or --if-revision, in a `strong.` bucket"),
    ("", "mset txn multi exec", "use `meridian batch`"),
    ("", "remove unlink", "use `meridian del` to delete a key, or `meridian rem` for members of a set"),
    ("", "flush flushdb flushall drop truncate", "use `meridian del BUCKET --all` to empty a bucket"),
    ("", "scan find search count dbsize buckets", "use `meridian ls` for buckets, or `meridian ls BUCKET`"),
    ("", "incrby increment", "use `meridian inc BUCKET/KEY 5`"),
    ("", "dec decr decrby decrement", "use `meridian inc BUCKET/KEY -1`"),
    ("", "pttl expiry", "use `meridian ttl`"),
    ("", "pexpire expireat", "use `meridian expire BUCKET/KEY 30m`"),
    ("", "hset hmset", "use `meridian put BUCKET/KEY VALUE --path /FIELD`"),
    ("", "hget hmget", "use `meridian get BUCKET/KEY --path /FIELD`"),
    ("", "hdel", "use `meridian del BUCKET/KEY --path /FIELD`"),
    ("", "hincrby", "use `meridian inc BUCKET/KEY --path /FIELD`"),
    ("", "sadd", "use `meridian add`"),
    ("", "srem zrem", "use `meridian rem`"),
    ("", "sismember", "use `meridian get BUCKET/KEY --contains MEMBER`"),
    ("", "zadd zincrby", "use `meridian score BUCKET/KEY MEMBER SCORE`"),
    ("", "lpush rpush", "use `meridian push`, which adds at the back unless you give --front"),
    ("", "lpop rpop blpop brpop", "use `meridian pop`, which takes from the front unless you give --back"),
    ("", "xadd", "use `meridian append`"),
    ("", "subscribe monitor tail follow", "use `meridian watch BUCKET` to see the changes of keys"),
    ("", "snapshot save bgsave dump", "use `meridian backup`, or `meridian export` for one bucket"),
    ("", "load", "use `meridian import`, or `meridian restore` for a backup"),
    ("", "lease elect unlock", "use `meridian lock`, which holds a lock until its command ends"),
    ("", "auth login acl user role", "use `meridian token create`, and set MERIDIAN_TOKEN to the secret"),
    ("", "cli shell repl connect exit", "there is no interactive shell: run each command by itself"),
    (
        "bucket",
        "delete del rm remove drop clear",
        "use `meridian del BUCKET --all` to delete its keys, and `meridian bucket forget` to remove its policy",
    ),
    (
        "bucket",
        "create add new make",
        "the first `meridian put` creates a bucket, and `meridian bucket declare` gives it a policy",
    ),
    ("bucket", "get info describe policy", "use `meridian bucket show`"),
    ("bucket", "set update edit", "use `meridian bucket declare`"),
    ("bucket", "keys", "use `meridian ls BUCKET`"),
    ("cluster", "list ls info show health nodes member members", "use `meridian status`"),
    ("cluster", "join meet create init", "use `meridian start --join` to add a node to a cluster"),
    ("cluster", "leave rm del delete forget decommission", "use `meridian cluster remove`"),
    ("cluster", "rebalance reshard", "use `meridian cluster plan`, and then `meridian cluster commit`"),
    ("token", "delete del rm remove", "use `meridian token revoke`"),
    ("token", "add new issue generate", "use `meridian token create`"),
    ("token", "show get", "use `meridian token list`"),
    ("queue", "add put send enqueue create", "use `meridian queue push`"),
    ("queue", "pop take get receive consume", "use `meridian queue work`"),
    ("queue", "list ls", "use `meridian ls BUCKET/QUEUE/`"),
    ("backup", "create save run now", "use `meridian backup --to FOLDER`"),
    ("backup", "restore", "use `meridian restore --from FOLDER`"),
    ("tls", "create new generate", "use `meridian tls init` once, and `meridian tls issue` for each node"),
];

/// Minimum length of a word that counts as the beginning of a command.
const BEGINNING_MIN: usize = 3;

/// Makes the parser accept any word as a command, so that [`check`] can give the advice.
pub(super) fn with_unknown_commands(command: Command) -> Command {
    if command.has_subcommands() {
        command.allow_external_subcommands(true).mut_subcommands(with_unknown_commands)
    } else {
        command
    }
}

/// Checks that the command `name` exists, and also the subcommand in its `matches`.
///
/// # Errors
/// Wrong usage, with advice.
pub(super) fn check(program: &Command, name: &str, matches: &ArgMatches) -> Result<(), CliError> {
    let command = program.find_subcommand(name).filter(|_| !is_unparsed(matches));
    let Some(command) = command else { return Err(unknown(program, "", name)) };
    match matches.subcommand() {
        Some((word, matches)) if is_unparsed(matches) => Err(unknown(command, name, word)),
        _ => Ok(()),
    }
}

/// True if the parser has taken a word for an unknown command. It does so also with a known one
/// that follows `--` or an option.
fn is_unparsed(matches: &ArgMatches) -> bool {
    matches.ids().any(|id| id == "")
}

/// Returns the error for a word after `parent`, whose name is `before`, or empty for the program.
fn unknown(parent: &Command, before: &str, word: &str) -> CliError {
    let lower = word.to_lowercase();
    let path = if before.is_empty() { String::new() } else { format!("{before} ") };
    if parent.find_subcommand(word).is_some() {
        return CliError::Usage(format!("`meridian {path}{word}` must come first, before options and `--`"));
    }
    let known =
        GUESSES.iter().find(|(of, words, _)| *of == before && words.split(' ').any(|known| known == lower));
    let similar: Vec<String> =
        similar(parent, &lower).iter().map(|name| format!("`meridian {path}{name}`")).collect();
    let advice = match known {
        Some((_, _, advice)) => (*advice).into(),
        None if similar.is_empty() => format!("`meridian {path}--help` lists the commands"),
        None => format!("did you mean {}?", similar.join(" or ")),
    };
    CliError::Usage(format!("unknown command `{path}{}`: {advice}", escape_line(word)))
}

/// Returns the commands below `parent` that a word may stand for, the surest kind only.
fn similar(parent: &Command, word: &str) -> Vec<String> {
    if let Some(command) = parent.find_subcommand(word) {
        return vec![command.get_name().into()];
    }
    let deeper: Vec<String> = parent
        .get_subcommands()
        .filter_map(|child| Some(format!("{} {}", child.get_name(), child.find_subcommand(word)?.get_name())))
        .collect();
    if !deeper.is_empty() {
        return deeper;
    }
    let is_meant =
        |name: &str| (word.len() >= BEGINNING_MIN && name.starts_with(word)) || is_typo(word, name);
    parent
        .get_subcommands()
        .filter(|command| is_meant(command.get_name()) || command.get_all_aliases().any(is_meant))
        .map(|command| command.get_name().into())
        .collect()
}

/// Returns true if a word is `name` with one letter added, lost or changed, or two swapped. The
/// first letter must be right, or short words would resemble many commands.
fn is_typo(word: &str, name: &str) -> bool {
    let same = word.bytes().zip(name.bytes()).take_while(|(one, other)| one == other).count();
    let typed = &word.as_bytes()[same..];
    let meant = &name.as_bytes()[same..];
    let is_swapped = match (typed, meant) {
        ([a, b, rest @ ..], [c, d, other @ ..]) => (a, b, rest) == (d, c, other),
        _ => false,
    };
    let is_changed = typed.get(1..) == meant.get(1..);
    same > 0 && (is_swapped || is_changed || typed.get(1..) == Some(meant) || meant.get(1..) == Some(typed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_for_unknown_words_and_names_commands_and_options_that_exist() {
        let program = crate::command();
        let mut seen = std::collections::BTreeSet::new();
        for (before, words, advice) in GUESSES {
            let parent = if before.is_empty() { &program } else { program.find_subcommand(before).unwrap() };
            for word in words.split(' ') {
                assert!(parent.find_subcommand(word).is_none(), "{before} {word} exists");
                assert!(seen.insert((before, word)), "{before} {word} has two pieces of advice");
            }
            for line in advice.split('`').filter_map(|part| part.strip_prefix("meridian ")) {
                let mut command = &program;
                for word in line.split(' ') {
                    if let Some(option) = word.strip_prefix("--") {
                        assert!(command.get_arguments().any(|it| it.get_long() == Some(option)), "{line}");
                    } else if command.has_subcommands() && word != "FOLDER" {
                        command = command.find_subcommand(word).expect(line);
                    }
                }
            }
        }
    }
}
