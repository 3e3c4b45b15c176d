//! The grouped help, and the commands that users guess.

use super::*;

/// Parses a command line as the program does. Returns the command and its arguments.
fn parsed(line: &str) -> (String, ArgMatches) {
    let words = ["meridian"].into_iter().chain(line.split(' ')).map(Into::into).collect();
    command().try_get_matches_from(arrange(words)).expect(line).remove_subcommand().unwrap()
}

fn refusal(line: &str) -> String {
    let error = run_at(&unreachable_endpoint(), &line.split(' ').collect::<Vec<_>>()).expect_err(line);
    assert_eq!(error.exit_code(), 2, "{line}: {error}");
    error.to_string()
}

#[test]
fn the_help_lists_each_command_once_and_each_group_has_a_valid_example() {
    let mut program = command();
    let help = program.render_help().to_string();
    for option in ["-h", "--help"] {
        assert_eq!(command().try_get_matches_from(["meridian", option]).unwrap_err().to_string(), help);
    }
    let mut listed = Vec::new();
    let groups = help.split("\n\n").skip(2).take_while(|group| !group.starts_with("Options:"));
    for group in groups {
        let (commands, example) = group.split_once("$ meridian ").expect(group);
        listed.extend(commands.lines().skip(1).filter_map(|line| line.split_whitespace().next()));
        for line in example.split(" && meridian ").filter(|line| !line.starts_with("help ")) {
            assert!(commands.contains(&format!("\n  {} ", parsed(line).0)), "{group}");
        }
    }
    assert_eq!(listed, program.get_subcommands().map(Command::get_name).collect::<Vec<_>>(), "{help}");
    assert!(listed.contains(&"status"));
}

#[test]
fn a_command_in_the_wrong_place_is_refused() {
    for line in ["-- get b/k", "bucket -- show b", "tls -- init", "backup --compress keygen k"] {
        let (name, matches) = parsed(line);
        let error = crate::guesses::check(&command(), &name, &matches).expect_err(line).to_string();
        assert!(error.ends_with("must come first, before options and `--`"), "{line}: {error}");
    }
    let (_, matches) = parsed("--json backup list folder");
    assert!(matches.subcommand_matches("list").unwrap().get_flag("json"));
}

#[test]
fn usual_names_are_aliases() {
    for (line, name) in [
        ("set b/k v", "put"),
        ("delete b/k", "del"),
        ("rm b/k", "del"),
        ("list", "ls"),
        ("keys b", "ls"),
        ("incr b/k", "inc"),
        ("--endpoint a:1 status --check", "status"),
    ] {
        assert_eq!(parsed(line).0, name, "{line}");
    }
    for line in ["bucket ls", "token ls", "backup ls folder"] {
        assert_eq!(parsed(line).1.subcommand_name(), Some("list"), "{line}");
    }
}

#[test]
fn other_guesses_lead_to_the_right_command() {
    for (line, advice) in [
        ("serve --port 1", "`meridian start`"),
        ("decr b/k", "`meridian inc BUCKET/KEY -1`"),
        ("HGET k f", "--path /FIELD"),
        ("kv get k", "leave out `kv`"),
        ("member list", "`meridian status`"),
        ("snapshot save", "`meridian backup`"),
        ("bucket delete b", "`meridian del BUCKET --all`"),
        ("token delete t", "`meridian token revoke`"),
        ("cluster members", "`meridian status`"),
        ("backup create", "`meridian backup --to FOLDER`"),
        ("tls create", "`meridian tls init`"),
    ] {
        assert!(refusal(line).contains(advice), "{line}: {}", refusal(line));
    }
}

#[test]
fn a_command_is_suggested_only_for_a_slip_of_the_hand() {
    for (line, meant) in [
        ("GET b/k", "get"),
        ("gte b/k", "get"),
        ("statsu", "status"),
        ("delte b/k", "del"),
        ("tokens", "token"),
        ("insp b/k", "inspect"),
        ("convergence", "cluster convergence"),
        ("cluster comit", "cluster commit"),
    ] {
        assert!(refusal(line).ends_with(&format!(": did you mean `meridian {meant}`?")), "{}", refusal(line));
    }
    for word in ["explode", "versions", "service", "net", "é", ""] {
        assert_eq!(refusal(word), format!("unknown command `{word}`: `meridian --help` lists the commands"));
    }
    assert_eq!(
        refusal("bucket \x1b[2J"),
        "unknown command `bucket \\u{1b}[2J`: `meridian bucket --help` lists the commands"
    );
}

#[test]
fn every_yes_has_its_short_form() {
    fn count(command: &Command) -> usize {
        let yes = command.get_arguments().find(|argument| argument.get_long() == Some("yes"));
        assert!(yes.is_none_or(|yes| yes.get_short() == Some('y')), "{}", command.get_name());
        usize::from(yes.is_some()) + command.get_subcommands().map(count).sum::<usize>()
    }
    assert!(count(&command()) > 10);
    assert_eq!(exchange(done(), &["del", "b/k", "-y"]).0.line, "DELETE /v1/kv/b/k HTTP/1.1");
    assert!(refusal("del b -y").starts_with("expected BUCKET/KEY"), "-y selects no keys");
}

#[test]
fn ls_takes_a_prefix_after_the_bucket() {
    let empty = || response("200 OK", &[("content-type", "application/json")], r#"{"keys":[]}"#);
    let line = |words: &[&str]| exchange(empty(), words).0.line;
    assert_eq!(line(&["ls", "users/"]), line(&["ls", "users"]));
    assert_eq!(line(&["ls", "users/42/"]), line(&["ls", "users", "--prefix", "42/"]));
    assert!(line(&["ls", "users/", "--prefix", "4"]).contains("prefix=4"));
    for line in ["ls users/4 --prefix 2", "watch users/4 --prefix 2"] {
        assert!(refusal(line).starts_with("the prefix is given twice"), "{line}");
    }
    assert!(run_at_terminal(empty(), &["ls", "users/*"]).contains("`*` is not a wildcard"));
    let error = matches(&["keys", "*"].map(OsStr::new)).unwrap_err();
    assert!(error.to_string().contains("`*` is not a wildcard"), "{error}");
}
