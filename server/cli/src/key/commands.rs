//! Command-line definitions of the commands on one key.

use crate::args::{self, content_type, field, member, time_to_live, word};
use crate::connect;
use clap::builder::NonEmptyStringValueParser;
use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgGroup, Command, value_parser};
use meridian_api::sorted::Score;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Returns the definitions.
pub(crate) fn commands() -> [Command; 22] {
    let [push, pop, trim, append] = of_elements();
    [
        put(),
        get(),
        del(),
        merge(),
        edit(),
        inc(),
        add(),
        rem(),
        score(),
        push,
        pop,
        trim,
        append,
        enable(),
        disable(),
        observe(),
        reset(),
        clear(),
        expire(),
        time_left(),
        persist(),
        inspect(),
    ]
}

// -- values ---------------------------------------------------------------------------------------

/// Returns the arguments that give a value.
fn value() -> [Arg; 3] {
    let value = Arg::new("VALUE").help("The value, or - to read it from standard input");
    let file = Arg::new("file").long("file").value_name("FILE").help("Read the value from FILE");
    let content_type_help =
        "Content type of the value [default: text/plain if it is UTF-8, else application/octet-stream]";
    let content_type =
        Arg::new("content-type").long("content-type").value_name("TYPE").value_parser(content_type);
    [
        value
            .value_parser(value_parser!(OsString))
            .allow_negative_numbers(true)
            .required_unless_present("file"),
        file.value_parser(value_parser!(PathBuf)).conflicts_with("VALUE"),
        content_type.help(content_type_help),
    ]
}

fn put() -> Command {
    let overwrite = Arg::new("overwrite").long("overwrite").action(ArgAction::SetTrue);
    let if_absent = Arg::new("if-absent").long("if-absent").action(ArgAction::SetTrue);
    verb("put", "Stores a value under a key, and replaces the previous one").alias("set")
        .args(value())
        .args([
            overwrite.help("Replace all values of a `multi`, including those that no --context covers").conflicts_with("path"),
            context(),
            ttl(),
            initial_ttl(),
            if_revision(),
            if_absent.help("Write only if the strong key does not exist").conflicts_with_all(["if-revision", "path"]),
        ])
        .after_help(
            "With --path the value is stored as a string. Use --content-type application/json to store JSON.\n\
             If the policy of the bucket makes new keys a `multi`, add --type multi: the command does not\n\
             read the policy, and needs the type to repeat the write safely.\n\n\
             Examples:\n  \
             meridian put users/42 '{\"name\":\"Ada\"}' --content-type application/json\n  \
             meridian put users/43 London --path /address/city\n  \
             meridian put pictures/ada --file ada.png --content-type image/png\n  \
             meridian put sessions/7 ada --ttl 30m\n  \
             meridian put strong.app/limit 8 --if-revision 17\n  \
             date | meridian put stats/today -",
        )
}

fn merge() -> Command {
    let [patch, file, _] = value();
    verb("merge", "Applies a merge patch (RFC 7396) to a JSON document, or creates one")
        .args([patch, file, context(), ttl(), initial_ttl()])
        .after_help(
            "Examples:\n  \
             meridian merge users/44 '{\"address\":{\"city\":\"London\"},\"nickname\":null}'\n  \
             meridian merge users/44 '{\"zip\":\"N1\"}' --path /address",
        )
}

fn edit() -> Command {
    let about = "Opens a JSON document in your editor, and writes only what you have changed";
    let path = Arg::new("path").long("path").value_name("POINTER").value_parser(field);
    let id = Arg::new("id").long("id").value_name("MEMBER");
    let arguments = [
        key(),
        path.help("Edit only this place, a JSON Pointer like /address"),
        id.help("Member that identifies the items of arrays [default: id]"),
        consistency(),
        ttl(),
        initial_ttl(),
    ];
    connect::with_arguments(Command::new("edit").about(about).args(arguments)).after_help(
        "The editor is $VISUAL, $EDITOR or vi. A missing key begins as {}. What others write meanwhile\n\
         stays. If they change a place that you change too, nothing is written, and the exit code is 3.\n\
         After any error, your text stays in a file that the message names.\n\n\
         Examples:\n  \
         meridian edit users/44\n  \
         meridian edit carts/ada --id sku",
    )
}

fn get() -> Command {
    let contains = Arg::new("contains").long("contains").value_name("MEMBER").value_parser(member);
    let staleness =
        Arg::new("max_staleness").long("max-staleness").value_name("TIME").value_parser(args::staleness);
    let raw = Arg::new("raw").long("raw").action(ArgAction::SetTrue).conflicts_with("json");
    let stale = Arg::new("stale").long("stale").action(ArgAction::SetTrue);
    verb("get", "Prints the value of a key")
        .arg(stale.help("Read a strong key from the node's own copy, which needs no majority and may be old"))
        .arg(raw.help("Print the exact bytes even on a terminal, including control characters"))
        .arg(contains.help("Print true if a set has MEMBER, and false otherwise"))
        .args(ranks())
        .arg(wait("Wait up to TIME, at most 60s, for entries of a stream").requires("after"))
        .arg(staleness.help("Maximum age of what is printed, like 500ms; newer data is fetched if needed"))
        .after_help(
            "In a pipe, the output is the exact bytes of the value. A large collection is read in pages,\n\
             up to 1 GiB.\n\n\
             Examples:\n  \
             meridian get users/42\n  \
             meridian get users/42 --json    (with its type, content type, and context or revision)\n  \
             meridian get users/43 --path /address/city\n  \
             meridian get users/42 --consistency quorum\n  \
             meridian get users/42/tags --contains opera\n  \
             meridian get games/top --order desc --limit 10\n  \
             meridian get pictures/ada > ada.png",
        )
}

fn del() -> Command {
    let set = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue);
    // It takes no value with a hyphen: in `--prefix $UNSET --yes` that would be `--yes`.
    let prefix = Arg::new("prefix").long("prefix").value_name("KEY").value_parser(value_parser!(OsString));
    let many = ArgGroup::new("many").args(["prefix", "all"]);
    let target = |key: Arg| {
        let help = "Bucket and key, like users/42; only the bucket with --prefix or --all";
        key.help(help).value_parser(OsStringValueParser::new().try_map(args::key_or_bucket))
    };
    verb("del", "Deletes a key, a field with --path, or many keys with --prefix")
        .aliases(["delete", "rm"])
        .mut_arg("KEY", target)
        .args([context(), if_revision()])
        .args([
            prefix.help("Delete all keys of the bucket that start with KEY; counts them and asks first"),
            set("all", "Delete all keys of the bucket; counts them and asks first"),
            set("yes", "Do not ask for confirmation").short('y'),
            set("dry-run", "Only count the keys").requires("many"),
        ])
        .group(many.conflicts_with_all(["path", "type", "context", "if-revision"]))
        .after_help(
            "Deleting many keys is not atomic. If it fails, repeat it. In a script, it needs --yes.\n\
             `*` is not a wildcard. An empty prefix is refused: use --all to empty a bucket.\n\n\
             Examples:\n  \
             meridian del users/42\n  \
             meridian del users/43 --path /address\n  \
             meridian del users/42 --context TOKEN    (only what that read has returned)\n  \
             meridian del users --prefix 42/\n  \
             meridian del sessions --all --yes",
        )
}

// -- numbers --------------------------------------------------------------------------------------

fn inc() -> Command {
    let by =
        Arg::new("BY").help("Number to add; may be negative [default: 1]").value_parser(value_parser!(i64));
    verb("inc", "Adds to a counter and prints its new value")
        .alias("incr")
        .args([by.allow_negative_numbers(true), ttl(), initial_ttl()])
        .after_help(
            "Examples:\n  \
         meridian inc stats/home\n  \
         meridian inc stats/home 5\n  \
         meridian inc stats/home -5\n  \
         meridian inc shop/tv -1 --type bounded    (fails below zero)\n  \
         meridian inc limits/ada --initial-ttl 1m\n  \
         meridian inc users/43 --path /visits",
        )
}

fn reset() -> Command {
    verb("reset", "Sets a counter to zero").arg(context()).after_help(
        "Examples:\n  \
         meridian reset stats/home\n  \
         meridian reset users/43 --path /visits",
    )
}

fn observe() -> Command {
    let number = Arg::new("NUMBER").required(true).help("An integer").value_parser(value_parser!(i64));
    verb("observe", "Records a number; the key keeps the highest one, or the lowest with --type min")
        .args([number.allow_negative_numbers(true), ttl(), initial_ttl()])
        .after_help(
            "A new key becomes a `max`, unless --type or the policy of the bucket says `min`.\n\n\
             Examples:\n  \
             meridian observe stats/high 17\n  \
             meridian observe stats/low -3 --type min\n  \
             meridian observe users/43 3 --path /best --type min",
        )
}

// -- sets and flags -------------------------------------------------------------------------------

fn add() -> Command {
    verb("add", "Adds members to a set, or counts them with --type distinct")
        .args([some_members(), ttl(), initial_ttl()])
        .after_help(
            "Examples:\n  \
         meridian add users/42/tags opera jazz\n  \
         meridian add users/43 opera --path /tags\n  \
         meridian add stats/visitors ada --type distinct\n  \
         meridian add users/42/tags -- -odd-member",
        )
}

fn rem() -> Command {
    verb("rem", "Removes members from a set or a sorted set").arg(some_members()).arg(context()).after_help(
        "Examples:\n  \
         meridian rem users/42/tags opera\n  \
         meridian rem users/43 opera --path /tags\n  \
         meridian rem users/42/tags opera --context TOKEN    (only what that read has returned)",
    )
}

fn clear() -> Command {
    verb("clear", "Empties a set, a sorted set or a list").arg(context()).after_help(
        "Examples:\n  \
         meridian clear users/42/tags\n  \
         meridian clear users/43 --path /tags",
    )
}

fn score() -> Command {
    let name = Arg::new("MEMBER").help("The member").required(true).allow_negative_numbers(true);
    let number = Arg::new("SCORE").help("A number, inf or -inf").required(true).allow_hyphen_values(true);
    let keep = Arg::new("keep").long("keep").value_name("WHICH").value_parser(["highest", "lowest"]);
    let add = Arg::new("add").long("add").action(ArgAction::SetTrue).conflicts_with("keep");
    whole_key("score", "Gives a member of a sorted set a score, and prints the one that it has then")
        .args([
            name.value_parser(NonEmptyStringValueParser::new()),
            number.value_parser(parse_score),
            ttl(),
            initial_ttl(),
        ])
        .args([
            keep.help("Keep the present score if it is better"),
            add.help("Add SCORE to the present score"),
        ])
        .after_help(
            "Examples:\n  \
             meridian score games/top ada 12.5\n  \
             meridian score games/top ada 0.5 --add\n  \
             meridian score games/top bob 9 --keep highest",
        )
}

fn parse_score(text: &str) -> Result<Score, &'static str> {
    Score::parse(text).ok_or("expected a number like 12.5, inf or -inf")
}

/// Returns the options that read a part of a sorted set, list or stream. They are sent as
/// parameters.
pub(super) fn ranks() -> [Arg; 7] {
    let option = |name, value, help| {
        Arg::new(name).long(name).value_name(value).help(help).conflicts_with_all(["path", "contains"])
    };
    let bound = |text: &str| parse_score(text).map(|_| text.to_owned());
    let count = |text: &str| text.parse::<u64>().map(|count| count.to_string());
    [
        option("member", "MEMBER", "Print the score and the rank of a member of a sorted set")
            .value_parser(NonEmptyStringValueParser::new()),
        option("order", "ORDER", "Print a page of a sorted set, list or stream in this order")
            .value_parser(["asc", "desc"]),
        option("min", "SCORE", "Leave out lower scores").allow_hyphen_values(true).value_parser(bound),
        option("max", "SCORE", "Leave out higher scores").allow_hyphen_values(true).value_parser(bound),
        option("after", "ID", "Print a page of a list or stream after this id").value_parser(word),
        option("offset", "N", "Skip N members, items or entries").value_parser(count),
        option("limit", "N", "Print a page of at most N of them, up to 1000").value_parser(count),
    ]
}

fn enable() -> Command {
    verb("enable", "Sets a flag to true").args([ttl(), initial_ttl()]).after_help(
        "Examples:\n  \
         meridian enable users/42/newsletter\n  \
         meridian enable users/43 --path /newsletter",
    )
}

fn disable() -> Command {
    verb("disable", "Sets a flag to false").arg(context()).after_help(
        "Examples:\n  \
         meridian disable users/42/newsletter\n  \
         meridian disable users/43 --path /newsletter",
    )
}

// -- lists and streams ------------------------------------------------------------------------------

fn of_elements() -> [Command; 4] {
    let switch = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue);
    let place =
        |name, help| Arg::new(name).long(name).value_name("ID").help(help).value_parser(word).group("place");
    let push = verb("push", "Adds an item at the back of a list, and prints its id")
        .mut_arg("path", |path| path.help("Append to this array of a JSON document instead").group("place"))
        .args(value())
        .args([
            switch("front", "Add it at the front").group("place"),
            place("after", "Add it after the item with this id"),
            place("before", "Add it before the item with this id"),
            ttl(),
            initial_ttl(),
        ]);
    let pop = whole_key("pop", "Removes the first item of a list, and prints its value")
        .args([switch("back", "Take the last item"), wait("Wait up to TIME, at most 60s, for an item")]);
    let length = Arg::new("LENGTH").help("Number of items or entries to keep").required(true);
    let trim = whole_key("trim", "Removes the first items of a list, or the oldest entries of a stream")
        .args([length.value_parser(value_parser!(u64)), switch("back", "Remove the last items of a list")]);
    let fields = Arg::new("FIELD").help("One or more fields, like level=warn").required(true).num_args(1..);
    let append = whole_key("append", "Adds an entry to a stream, and prints its id").args([
        fields.value_parser(OsStringValueParser::new().try_map(|text| named_value(&text))),
        ttl(),
        initial_ttl(),
    ]);
    [
        push.after_help(
            "Examples:\n  \
             meridian push jobs/mail ada\n  \
             meridian push jobs/mail '{\"to\":\"bob\"}' --content-type application/json --front",
        ),
        pop.after_help(
            "The exit code is 1 if the list is empty. Pops at different nodes may get the same item.\n\n\
             Examples:\n  \
             meridian pop jobs/mail\n  \
             meridian pop jobs/mail --wait 30s",
        ),
        trim.after_help("Examples:\n  meridian trim logs/app 1000\n  meridian trim feeds/7 100 --back"),
        append.after_help(
            "Examples:\n  \
             meridian append logs/app level=warn 'text=disk is slow'\n  \
             meridian get logs/app --after 0 --wait 30s",
        ),
    ]
}

fn wait(help: &'static str) -> Arg {
    Arg::new("wait").long("wait").value_name("TIME").help(help).value_parser(time_to_live)
}

fn named_value(text: &OsString) -> Result<(Vec<u8>, Vec<u8>), &'static str> {
    let mut parts = text.as_bytes().splitn(2, |byte| *byte == b'=').map(<[u8]>::to_vec);
    parts.next().zip(parts.next()).ok_or("expected NAME=VALUE")
}

// -- expiry ---------------------------------------------------------------------------------------

fn expire() -> Command {
    let ttl = Arg::new("TTL").required(true).help("Time to live, like 500ms, 30s, 30m, 12h or 7d");
    let about = "Makes a key expire after a time; a read then finds nothing";
    whole_key("expire", about).arg(ttl.value_parser(time_to_live)).after_help(
        "Examples:\n  \
         meridian expire sessions/7 30m\n  \
         meridian put sessions/7 ada --ttl 30m    (both at once)",
    )
}

fn time_left() -> Command {
    whole_key("ttl", "Prints the time until a key expires").after_help(
        "As JSON, the time is `expires_in`, in milliseconds. A key that does not expire has none.\n\
         The exit code is 1 if the key does not exist.\n\n\
         Examples:\n  \
         meridian ttl sessions/7\n  \
         meridian ttl sessions/7 | jq .expires_in",
    )
}

fn persist() -> Command {
    whole_key("persist", "Makes a key stay until it is deleted").after_help(
        "Examples:\n  \
         meridian persist sessions/7\n  \
         meridian persist sessions/7 --endpoint http://127.0.0.1:7482",
    )
}

// -- all nodes ------------------------------------------------------------------------------------

fn inspect() -> Command {
    let about = "Compares the replicas of a key, to find differences";
    connect::with_arguments(Command::new("inspect").about(about).arg(key())).after_help(
        "A terminal gets a line for each replica. With --json or in a pipe, the output is the whole\n\
         internal state.\n\n\
         Examples:\n  \
         meridian inspect users/42\n  \
         meridian inspect users/42 | jq .agree",
    )
}

// -- shared arguments -----------------------------------------------------------------------------

/// Returns a command with the arguments that all commands on a value share.
fn verb(name: &'static str, about: &'static str) -> Command {
    let path = Arg::new("path").long("path").value_name("POINTER").value_parser(field);
    let help =
        "Field of a map or JSON document, as a JSON Pointer like /address/city (write ~1 for / and ~0 for ~)";
    whole_key(name, about).arg(path.help(help))
}

/// Returns a command on a value that does not work on fields.
fn whole_key(name: &'static str, about: &'static str) -> Command {
    let kind = Arg::new("type").long("type").value_name("TYPE").value_parser(args::keyword);
    let help = "Type of the key or field, if it is not the default one, or if the key has several";
    connect::with_arguments(Command::new(name).about(about).args([key(), kind.help(help), consistency()]))
}

/// Returns the option `--consistency`.
pub(crate) fn consistency() -> Arg {
    let help =
        "Consistency level: the nodes that must have a write, or are asked before a read [default: local]";
    let level = Arg::new("consistency").long("consistency").value_name("LEVEL").help(help);
    level.ignore_case(true).value_parser(
        PossibleValuesParser::new(["local", "region_quorum", "quorum", "all"])
            .try_map(|text| args::keyword(&text)),
    )
}

fn ttl() -> Arg {
    let help = "Time after which the key expires, like 500ms, 30s, 30m, 12h or 7d";
    Arg::new("ttl").long("ttl").value_name("TTL").help(help).value_parser(time_to_live)
}

fn initial_ttl() -> Arg {
    let help = "Like --ttl if this write creates the key; otherwise the key keeps its TTL";
    let initial = Arg::new("initial_ttl").long("initial-ttl").value_name("TTL").help(help);
    initial.value_parser(time_to_live).conflicts_with("ttl")
}

fn key() -> Arg {
    let key = Arg::new("KEY")
        .help("Bucket and key, like users/42; the key can contain more slashes")
        .required(true);
    key.value_parser(OsStringValueParser::new().try_map(args::key))
}

fn context() -> Arg {
    let help = "Affect only data that a read has returned; TOKEN is the context in its --json output";
    Arg::new("context").long("context").value_name("TOKEN").help(help).value_parser(word)
}

fn if_revision() -> Arg {
    let help = "Write only if the strong key has this revision, as `get --json` shows it";
    let revision = Arg::new("if-revision").long("if-revision").value_name("N").help(help);
    revision.value_parser(value_parser!(u64)).conflicts_with("path")
}

fn some_members() -> Arg {
    let arg =
        Arg::new("MEMBER").help("One or more members").required(true).num_args(1..).value_parser(member);
    arg.allow_negative_numbers(true)
}
