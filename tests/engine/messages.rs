//! The bytes of protocol 4. `protocol-4.txt` has the samples of every message as the release
//! 0.2.0 encodes them, one in each line. The file never changes.

use meridian_core::base::codec::Encode as _;
use meridian_core::message::Message;
use meridian_core::repair::RepairResponse;
use meridian_tests::decoders::samples;
use std::collections::BTreeSet;

#[test]
fn the_messages_of_protocol_4_keep_their_bytes() {
    let samples = samples::messages();
    let mut tags = BTreeSet::new();
    for line in include_str!("protocol-4.txt").lines() {
        let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..line.len()).step_by(2).map(byte).collect();
        let message = Message::from_bytes(&bytes).unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!(message.to_bytes(), bytes, "{message:?}");
        // The samples of deltas and rows grow with each format. Stored data tests their meaning.
        let has_data = matches!(
            message,
            Message::Fresh { .. }
                | Message::Relay { .. }
                | Message::Missing { .. }
                | Message::Answer { answer: RepairResponse::Rows { .. }, .. }
        );
        assert!(has_data || samples.contains(&message), "{line} has another meaning: {message:?}");
        tags.insert(bytes[0]);
    }
    assert_eq!(tags, (1..=14).collect());
}
