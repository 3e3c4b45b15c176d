//! The part of a session that the Rust client sends for one key.

use meridian_api::session::{DeltaName, Session};
use meridian_core::base::name::{Bucket, Key, ShardCount};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

#[test]
fn the_part_for_a_key_is_short_and_has_its_shard_in_every_cluster() {
    let mut session = Session::new([1; 4]);
    (0..=u16::MAX).for_each(|shard| session.set(shard, [DeltaName { origin: 7, seq: u64::from(shard) + 1 }]));
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for name in ["b", "b@eu", "b@a0", "b@zz", "queue:16"].repeat(500) {
        let bucket = Bucket::new(name).unwrap();
        let length = [1, 3, 6, 200][rng.random_range(0..4)];
        let key: Vec<u8> = (0..length).map(|_| *b"{}ab\0".choose(&mut rng).unwrap()).collect();
        let part = session.for_key(name, &key);
        assert!(part.to_string().len() < 300, "{part:?}");
        let tagged = (0..16).map(|bits| ShardCount::new(1 << bits).unwrap());
        for count in tagged.flat_map(|count| [count, count.untagged()]) {
            let shard = count.shard_of(&bucket, &Key::new(&key).unwrap()).0;
            assert_eq!(part.seen(shard), session.seen(shard), "{} in {count:?}", key.escape_ascii());
        }
    }
}

#[test]
fn an_answer_to_a_part_keeps_the_rest_of_the_session() {
    let seen = |seq| [DeltaName { origin: 7, seq }];
    let mut session = Session::new([1; 4]);
    (0..256).for_each(|shard| session.set(shard, seen(1)));
    let shard = ShardCount::DEFAULT.shard_of(&Bucket::new("b").unwrap(), &Key::new(b"k").unwrap()).0;
    let (sent, mut expected) = (session.for_key("b", b"k"), session.clone());
    let mut answered = sent.clone();
    [&mut answered, &mut expected].into_iter().for_each(|session| session.set(shard, seen(2)));
    session.update(&sent, &answered);
    assert_eq!(session, expected);
}
