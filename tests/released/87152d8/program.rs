//! A program written against the client of 87152d8. It must compile and run unchanged.

use meridian_api::value::Embedded;
use meridian_api::{header, kv};
use meridian_client::cluster::{Convergence, Replica, Shard};
use meridian_client::{
    Bucket, Client, Code, Context, Counter, Error, Handle, Kind, Method, Outcome, Policy, Request, Seen,
    Sibling, Standing, Type, Value,
};
use serde_json::json;
use std::time::Duration;

const TIME: Duration = Duration::from_secs(20);

pub(crate) async fn run(endpoint: &str) -> Result<(), Error> {
    let builder = Client::builder().timeout(TIME).attempt_timeout(TIME).connect_timeout(TIME).rounds_max(3);
    let builder = builder.calls_max(8).answer_bytes_max(1 << 20).repeat_writes(false).user_agent("old");
    let client = builder.connect([endpoint])?;
    let bucket = client.bucket("program");
    types(&bucket).await?;
    collections(&bucket).await?;
    refusals(&bucket).await;
    cluster(&client).await
}

async fn take<K: Type>(handle: Handle<K>) -> Result<(&'static str, Option<K::Value>), Error> {
    let Some(Seen { value, context, .. }) = handle.clone().read().await? else { return Ok((K::NAME, None)) };
    handle.delete().seen(&Context::from(context.as_str().to_owned())).await?;
    assert!(handle.get().await?.is_none());
    Ok((K::NAME, Some(value)))
}

async fn types(bucket: &Bucket) -> Result<(), Error> {
    let value = Value { bytes: "Ada".into(), content_type: "text/plain".into() };
    bucket.register("name").put(value.clone()).timeout(TIME).await?;
    assert_eq!(take(bucket.register("name")).await?, ("register", Some(value)));
    bucket.register("json").put_json(&[1, 2])?.await?;
    assert_eq!(bucket.register("json").get_json().await?, Some([1, 2]));
    let counter: Counter = bucket.counter("counter");
    assert_eq!((counter.increment(5).await?, counter.reset().await?), (5, 0));
    assert_eq!(take(counter).await?, ("counter", Some(0)));
    assert!(bucket.flag("flag").enable().await? && !bucket.flag("flag").disable().await?);
    assert_eq!((bucket.max("max").observe(3).await?, bucket.min("min").observe(4).await?), (3, 4));
    let multi = bucket.multi("multi");
    multi.put("a").await?;
    multi.overwrite("b").await?;
    multi.update(|siblings| siblings.iter().filter_map(Sibling::text).collect::<String>() + "c").await?;
    assert_eq!(multi.get().await?, Some(vec![Sibling::Text("bc".into())]));
    Ok(())
}

async fn collections(bucket: &Bucket) -> Result<(), Error> {
    let set = bucket.set("set");
    assert_eq!((set.add(["a", "b"]).await?.added, set.remove(["a"]).await?.removed), (2, 1));
    assert!(set.contains("b").await?);
    assert_eq!(set.members("").next().await?.as_deref(), Some("b"));
    assert!(!set.clear().await?.more);
    let map = bucket.map("map");
    let changes = map.change().set(["a", "b"], &1).set_multi("m", &2).increment("n", 3).add("s", ["x"]);
    changes.enable("f").observe_max("high", 4).observe_min("low", 5).await?;
    map.change().remove("m").reset("n").remove_members("s", ["x"]).disable("f").await?;
    assert_eq!(
        map.get().await?,
        Some(json!({"a": {"b": 1}, "f": false, "high": 4, "low": 5, "n": 0, "s": []}))
    );
    assert_eq!(map.get_field(["a", "b"]).await?, Some(1));
    let mut keys = bucket.keys().prefix("m").start("max").end("mu").reverse().page_size(1).with_values();
    let entry = keys.next().await?.expect("a key");
    assert_eq!((&*entry.name(), &*entry.kind, &entry.value), ("min", "min", &Some(json!(4))));
    assert_eq!(bucket.key("max").read().await?.expect("a key").value.0, "max");
    assert!(bucket.key("max").inspect().await?.is_object());
    let policy = Policy { defaults: [("put".into(), "multi".into())].into(), ..Policy::default() };
    bucket.declare(&policy).await?;
    assert_eq!(bucket.policy().await?, Some(policy));
    bucket.forget_policy().await
}

async fn refusals(bucket: &Bucket) {
    let error = bucket.counter("set").increment(1).await.expect_err("a set");
    match error.kind() {
        Kind::Refused { code, word, .. } => {
            assert_eq!((*code, &**word), (Some(Code::WrongType), "wrong_type"));
        }
        Kind::Invalid(why) | Kind::Strange(why) | Kind::Misfit(why) => panic!("{why}"),
        other => panic!("{other:?}"),
    }
    match error.outcome() {
        Outcome::NotApplied => assert!(!error.attempts()[0].what.is_empty()),
        Outcome::Applied | Outcome::Unknown => panic!("{error}"),
    }
    assert_eq!(Code::of("uri_too_long"), Some(Code::UriTooLong));
}

async fn cluster(client: &Client) -> Result<(), Error> {
    let answer =
        client.send(Request::new(Method::GET, kv::key_path("program", b"max")).repeatable(true)).await?;
    assert_eq!((answer.status, answer.header(header::TYPE)), (200, Some("max")));
    match Embedded::of(answer.header("content-type"), &answer.body) {
        Embedded::Json(json) => assert_eq!(json.get(), "3"),
        Embedded::Text(_) | Embedded::Bytes { base64: _ } => panic!("{answer:?}"),
    }
    let members = client.cluster().await?.members;
    assert_eq!(client.convergence().await?.asked, members.len());
    let all = client.send(Request::new(Method::GET, "/v1/cluster/convergence?all=true")).await?;
    let Convergence { converged: _, asked, unreachable, shards } =
        serde_json::from_slice(&all.body).expect("JSON");
    let Shard { shard, converged: _, replicas } = &shards[0];
    let Replica { node: _, vv: _, root: _, quarantined } = replicas[0];
    assert_eq!((asked, unreachable.len(), *shard, quarantined), (members.len(), 0, 0, false));
    let standings: Vec<Standing> = client.standings();
    assert_eq!(
        (&standings[0].endpoint, standings[0].is_well, standings[0].failures),
        (&answer.endpoint, true, 0)
    );
    Ok(())
}
