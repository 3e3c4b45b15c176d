//! A program written against the client of 77aaad12. It must compile and run unchanged. It uses
//! what that release has added to the programs of earlier ones.

use meridian_client::{
    Bounded, Bucket, Client, Code, Distinct, End, Error, Json, Keep, List, ListItem, ListPage, MemberRank,
    Method, NamedValues, Placement, Placements, Ranks, Removed, Request, Score, ScoredMember, Sorted,
    SortedPage, Span, Stored, Stream, StreamEntry, StreamPage,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) async fn run(endpoint: &str) -> Result<(), Error> {
    let client = Client::builder().connect([endpoint])?;
    let bucket = client.bucket("rust");
    scores(&bucket.sorted("board")).await?;
    items(&bucket.list("jobs")).await?;
    entries(&bucket.stream("log")).await?;
    document(&bucket.json("profile")).await?;
    counts(&bucket).await?;
    placements(&client).await
}

async fn scores(board: &Sorted) -> Result<(), Error> {
    assert_eq!(board.score("ada", 1.5).await?, Score(1.5));
    assert_eq!(board.increment("bob", 2.0).await?.0, 2.0);
    assert_eq!(board.offer("ada", 1.0, Keep::Highest).await?, Score(1.5));
    assert_eq!(board.offer("eve", 9.0, Keep::Lowest).await?, Score(9.0));
    let MemberRank { score, rank, .. } = board.rank("ada").await?.expect("a member");
    assert_eq!((score, rank), (Score(1.5), 0));
    assert_eq!(board.rank_descending("ada").await?.map(|found| found.rank), Some(2));

    let best = Ranks::descending().limit(2);
    let SortedPage { members, count, next, .. } = board.page(&best).await?;
    assert_eq!((names(&members), count), (vec!["eve", "bob"], 3));
    assert_eq!(names(&board.page(&best.after(&next.expect("a cursor"))).await?.members), ["ada"]);
    let middle = board.page(&Ranks::ascending().min(1.0).max(5.0).offset(1)).await?;
    assert!(matches!(middle.members[..], [ScoredMember { rank: Some(1), .. }]));
    assert_eq!(board.remove(["bob", "nobody"]).await?.removed, 1);
    assert_eq!(names(&board.page(&Ranks::by_member()).await?.members), ["ada", "eve"]);
    assert_eq!(names(&board.get().await?.expect("a key")), ["ada", "eve"]);
    assert_eq!(board.clear().await?.removed, 2);
    Ok(())
}

fn names(members: &[ScoredMember]) -> Vec<&str> {
    members.iter().map(|scored| scored.member.as_str()).collect()
}

async fn items(jobs: &List) -> Result<(), Error> {
    let Stored { id, count, .. } = jobs.push(End::Back, "b").await?;
    let id = id.expect("an id");
    assert_eq!(count, Some(1));
    jobs.push(End::Front, "a").await?;
    jobs.insert(End::Back, &id, "d").await?;
    jobs.replace(&id, "c").await?;
    assert_eq!(jobs.get().await?, Some(vec![json!("a"), json!("c"), json!("d")]));
    let ListPage { items, count, .. } = jobs.page(&Span::descending().offset(1).limit(1)).await?;
    assert_eq!((&items[0].id, count), (&id, 3));

    let first: ListItem = jobs.pop(End::Front, PATIENCE).await?.expect("an item");
    assert_eq!((first.bytes(), first.value.get()), (Some(b"a".to_vec()), "\"a\""));
    let Removed { removed, count, more, .. } = jobs.trim(End::Back, 1).await?;
    assert_eq!((removed, count, more), (1, 1, false));
    assert_eq!(jobs.remove(&id).await?.removed, 1);
    assert_eq!(jobs.replace(&id, "e").await.expect_err("no item").code(), Some(Code::ItemNotFound));
    assert_eq!(jobs.clear().await?.removed, 0);
    assert!(jobs.pop(End::Back, Duration::ZERO).await?.is_none());
    Ok(())
}

async fn entries(log: &Stream) -> Result<(), Error> {
    let first = log.append([("level", "info")]).await?.id.expect("an id");
    let second = log.append([("level", "warn")]).await?.id.expect("an id");
    let StreamPage { entries, last_id, .. } = log.follow(&first, PATIENCE).await?;
    let [StreamEntry { id, fields: NamedValues(fields), .. }] = &entries[..] else { panic!("{entries:?}") };
    assert_eq!((id, last_id.as_ref()), (&second, Some(&second)));
    assert_eq!(fields[..], [(b"level".to_vec(), b"warn".to_vec())]);
    assert_eq!(log.page(&Span::ascending().after(&first)).await?.entries, entries);
    assert_eq!(log.trim(1).await?.removed, 1);
    assert_eq!(log.get().await?, Some(entries));
    assert_eq!(log.remove(&second).await?.count, 0);
    Ok(())
}

async fn document(profile: &Json) -> Result<(), Error> {
    profile.put(&json!({"name": "Ada", "old": 1})).await?;
    profile.merge(&json!({"old": null, "born": 1815})).await?;
    profile.set(["address", "city"], &"London").await?;
    profile.increment("visits", 2).await?;
    profile.push("tags", &"math").await?;
    profile.remove("born").await?;
    let whole = json!({"name": "Ada", "address": {"city": "London"}, "visits": 2, "tags": ["math"]});
    assert_eq!(profile.get().await?, Some(whole));
    assert_eq!(profile.get_field::<String>(["tags", "0"]).await?.as_deref(), Some("math"));
    assert_eq!(profile.get_as::<BTreeMap<String, serde_json::Value>>().await?.expect("a key").len(), 4);
    Ok(())
}

async fn counts(bucket: &Bucket) -> Result<(), Error> {
    let stock: Bounded = bucket.bounded("stock");
    assert_eq!(stock.increment(5).await?, 5);
    assert_eq!(stock.increment(-1).await?, 4);
    assert_eq!(stock.increment(-5).await.expect_err("too few").code(), Some(Code::Insufficient));
    let visitors: Distinct = bucket.distinct("visitors");
    assert_eq!(visitors.add(["ada", "bob", "ada"]).await?, 2);
    assert_eq!(visitors.get().await?, Some(2));
    Ok(())
}

async fn placements(client: &Client) -> Result<(), Error> {
    let Placements { placements, .. } = client.placements().await?;
    let [Placement { name, copies, moving: 0, .. }] = &placements[..] else { panic!("{placements:?}") };
    assert_eq!((name.as_str(), copies["local"]), ("eu", 2));
    assert_eq!(client.bucket("rust@eu").counter("visits").increment(1).await?, 1);
    let unknown = client.bucket("rust@ch").counter("visits").get().await.expect_err("no placement");
    assert_eq!(unknown.code(), Some(Code::PlacementUnknown));

    let mut buckets = client.buckets();
    assert!(buckets.next_page().await?.is_some());
    assert_eq!(buckets.unreachable().count(), 0);
    let push = Request::new(Method::POST, "/v1/kv/rust/raw").body(r#"{"op":"push","value":1}"#);
    assert_eq!(client.send(push.at_one_endpoint()).await?.status, 200);
    let pop = Request::new(Method::POST, "/v1/kv/rust/raw").body(r#"{"op":"pop"}"#);
    assert_eq!(client.send(pop.at_most_once()).await?.status, 200);
    Ok(())
}
