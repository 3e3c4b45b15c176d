//! The classes and the channels of keyspace events.

use crate::glob;
use std::fmt;
use std::ops::BitOr;

/// The letters of `notify-keyspace-events`, in the order in which Redis prints them. No key is ever
/// evicted, so `e` has no events.
const LETTERS: &str = "g$lshzxetdKE";
/// The classes for which `A` stands.
const ALL: u16 = (1 << 10) - 1;
/// The beginning of the channels of all events.
pub const CHANNEL_START: &[u8] = b"__key";

/// A value of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(u16);

impl EventClasses {
    /// Parses letters. Returns `None` if one is unknown, or is `m` or `n`.
    pub fn parse(letters: &[u8]) -> Option<EventClasses> {
        let bits = |letter: &u8| {
            if *letter == b'A' { Some(ALL) } else { Some(1 << LETTERS.find(char::from(*letter))?) }
        };
        letters.iter().try_fold(0, |all, letter| Some(all | bits(letter)?)).map(EventClasses)
    }

    /// Iterates over the letters, without `A`.
    pub fn letters(self) -> impl Iterator<Item = char> {
        LETTERS.chars().enumerate().filter(move |(at, _)| self.0 & 1 << at != 0).map(|(_, letter)| letter)
    }

    /// Returns the classes that `other` lacks.
    pub fn without(self, other: EventClasses) -> EventClasses {
        EventClasses(self.0 & !other.0)
    }

    /// True if there is no letter.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// True if some event has a message.
    pub fn is_active(self) -> bool {
        self.0 & ALL != 0 && self.0 & !ALL != 0
    }

    /// Returns the channel and the payload of each message for an event.
    pub fn messages(self, database: u8, key: &[u8], event: &str) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let has = |letter| LETTERS.find(letter).is_some_and(|at| self.0 & 1 << at != 0);
        let message = |letter, kind: &str, subject: &[u8], payload: &[u8]| {
            let channel = || [format!("__{kind}@{database}__:").as_bytes(), subject].concat();
            (has(letter) && has(class_of(event))).then(|| (channel(), payload.to_vec()))
        };
        message('K', "keyspace", key, event.as_bytes()).into_iter().chain(message(
            'E',
            "keyevent",
            event.as_bytes(),
            key,
        ))
    }
}

impl BitOr for EventClasses {
    type Output = EventClasses;

    fn bitor(self, other: EventClasses) -> EventClasses {
        EventClasses(self.0 | other.0)
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, rest) =
            if self.0 & ALL == ALL { ("A", self.without(EventClasses(ALL))) } else { ("", *self) };
        write!(f, "{all}{}", String::from_iter(rest.letters()))
    }
}

/// Returns the letter of an event's class.
fn class_of(event: &str) -> char {
    match event {
        "expired" => 'x',
        "set" | "setrange" | "setbit" | "append" | "incrby" | "incrbyfloat" | "pfadd" => '$',
        "rpush" | "rpop" | "sortstore" => 'l',
        _ => match event.chars().next() {
            Some(letter @ ('l' | 's' | 'h' | 'z')) => letter,
            Some('x') => 't',
            Some('j') => 'd',
            _ => 'g',
        },
    }
}

/// True if a channel or a pattern may get the messages of events.
pub fn may_get_events(name: &[u8], is_pattern: bool) -> bool {
    let start = if is_pattern { glob::prefix(name) } else { name };
    let fits = |channel: &&[u8]| {
        start.starts_with(channel) || start.len() < name.len() && channel.starts_with(start)
    };
    [&b"__keyspace@"[..], b"__keyevent@"].iter().any(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_printed_as_redis_does_and_choose_their_messages() {
        let parse = |letters: &str| EventClasses::parse(letters.as_bytes());
        let printed = ["KEA", "Egx", "", "g$lshzxetdK"].map(|letters| parse(letters).unwrap().to_string());
        assert_eq!(printed, ["AKE", "gxE", "", "AK"]);
        assert_eq!(["Km", "En", "k", "K E", "ü"].map(parse), [None; 5]);
        let events = "del set lpush rpop sadd hset zadd expired xadd json.set rename_to sortstore setbit";
        let heard = |letters| {
            let has_message = |event: &&str| parse(letters).unwrap().messages(0, b"k", event).count() == 1;
            Vec::from_iter(events.split(' ').filter(has_message)).join(" ")
        };
        let expected = [
            "del rename_to",
            "set setbit",
            "lpush rpop sortstore",
            "sadd hset zadd",
            "expired xadd json.set",
            "",
        ];
        assert_eq!(["Kg", "E$", "Kl", "Kshz", "Extd", "A"].map(heard), expected);
    }

    #[test]
    fn only_names_that_can_match_a_channel_of_events_get_them() {
        let patterns =
            ["*", "__key*__:*", "__keyspace*:a*", "__keyevent@0__:set", "__keys*", "__key", "a*", "__keyx*"];
        assert_eq!(
            patterns.map(|it| may_get_events(it.as_bytes(), true)),
            [true, true, true, true, true, false, false, false]
        );
        assert_eq!(["__keyspace@0__:a", "*"].map(|it| may_get_events(it.as_bytes(), false)), [true, false]);
    }
}
