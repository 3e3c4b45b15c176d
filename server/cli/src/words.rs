//! Command lines that people expect to work, in the order that the parser needs.

use super::connect;
use clap::Command;
use std::ffi::OsString;

/// Moves the shared options of client commands behind the command, as in `meridian --endpoint URL
/// get b/k`, and reads `version` as `--version`. The first word is the program.
pub fn arrange(mut words: Vec<OsString>) -> Vec<OsString> {
    let shared = connect::with_arguments(Command::new("shared"));
    let length = |word: &OsString| {
        let option = word.to_str()?.strip_prefix("--")?;
        let known = shared.get_arguments().find(|known| known.get_long() == option.split('=').next())?;
        Some(1 + usize::from(known.get_action().takes_values() && !option.contains('=')))
    };
    let mut options = Vec::new();
    while let Some(length) = words.get(1).and_then(length).filter(|length| *length < words.len()) {
        options.extend(words.drain(1..=length));
    }
    if words.get(1).is_some_and(|word| word == "version" || word == "-v") {
        words[1] = "--version".into();
    }
    let has_verb = words
        .get(1)
        .is_some_and(|word| ["cluster", "bucket", "token", "queue"].iter().any(|name| word == name));
    // `backup` also works without a verb.
    let has_verb = has_verb
        || matches!(&words[..], [_, command, next, ..] if command == "backup" && !next.as_encoded_bytes().starts_with(b"-"));
    let place = words.len().min(2 + usize::from(has_verb));
    words.splice(place..place, options);
    words
}
