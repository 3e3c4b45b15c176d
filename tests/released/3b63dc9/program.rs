//! A program written against the client of 3b63dc9. It must compile and run unchanged. It names
//! every field and variant of the exhaustive types, so that a new one breaks the build.

use meridian_api::batch::{BATCH, BatchResults, OperationResult};
use meridian_api::error::Problem;
use meridian_api::session::{DeltaName, InvalidSession, Session};
use meridian_api::{header, ttl};
use meridian_client::cluster::{
    Cluster, Failures, Link, Member, MembersChange, NodeStatus, PlannedNode, Role, ShardHolders, ShardPlan,
};
use meridian_client::{
    Client, Code, Counter, EndpointStatus, Error, Kind, Level, Method, Outcome, Policy, Replicated, Request,
    Seen, Unconfirmed, WatchEvent,
};
use serde_json::json;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) async fn run(endpoint: &str) -> Result<(), Error> {
    let client = Client::builder().idempotency_keys(true).session(true).connect([endpoint])?;
    levels_and_expiry(&client).await?;
    batches_and_watches(&client).await?;
    raw_batch(&client).await?;
    status(&client).await?;
    literals();
    Ok(())
}

async fn levels_and_expiry(client: &Client) -> Result<(), Error> {
    let bucket = client.bucket("program");
    let counter: Counter = bucket.counter("counter").ttl(HOUR);
    for (level, count) in [Level::Local, Level::Quorum, Level::All].into_iter().zip(1..) {
        let Replicated { value, copies, missing, staleness: _ } = counter.increment(1).at(level).await?;
        let wanted = match level {
            Level::Local => 1,
            Level::Quorum => 2,
            Level::All => 3,
        };
        assert!(value == count && copies + missing >= wanted, "{level:?}: {value}, {copies}");
    }
    let Seen { value, context: _, expires_in } = Counter::read(&counter).await?.expect("a counter");
    assert!(value == 3 && expires_in.is_some());
    assert!(counter.expire(HOUR).await? && counter.persist().await?);
    assert_eq!(counter.get().max_staleness(HOUR).await?.value, Some(3));
    let policy = Policy { defaults: [].into(), ttl: ttl::parse("1h"), others: [].into() };
    bucket.declare(&policy).await?;
    assert_eq!(bucket.policy().await?, Some(policy));
    let error = bucket.flag("counter").enable().await.expect_err("a counter");
    match error.kind() {
        Kind::Refused { code, word: _, detail: _, types: _, copies: _, staleness: _ } => {
            assert_eq!(*code, Some(Code::WrongType));
        }
        Kind::InvalidAnswer(why) | Kind::Decode(why) => panic!("{why}"),
        _ => panic!("{}", error.attempts()[0].reason),
    }
    bucket.register("text").put("text").await?;
    let error = bucket.register("text").get_json::<u8>().await;
    assert!(matches!(error.expect_err("no number").kind(), Kind::Decode(_)));
    Ok(())
}

async fn batches_and_watches(client: &Client) -> Result<(), Error> {
    let bucket = client.bucket("program");
    let mut batch = client.batch();
    let stock = batch.add(bucket.counter("{7}/stock").increment(-1));
    let cart = batch.add(bucket.map("{7}/cart").change().increment("pens", 1));
    let results = batch.atomic().await?;
    results.check_writes()?;
    assert_eq!((results.get(&stock)?, results.get(&cart)?.changed), (-1, 1));
    match bucket.watch().prefix("{7}/s").from_start().next().await? {
        WatchEvent::Changed(change) => assert_eq!(change.name(), "{7}/stock"),
        WatchEvent::Restarted => panic!("the watch has just begun"),
    }
    Ok(())
}

async fn raw_batch(client: &Client) -> Result<(), Error> {
    let body = r#"{"ops":[{"bucket":"program","key":"counter","get":true}]}"#;
    let mut answer = client.send(Request::new(Method::POST, BATCH).body(body)).await?;
    assert_eq!(answer.take_unconfirmed().map(|Unconfirmed { acks, wanted, value: _ }| (acks, wanted)), None);
    let BatchResults { results } = serde_json::from_slice(&answer.body).expect("results");
    let OperationResult {
        status,
        key_type,
        value: _,
        content_type: _,
        siblings: _,
        context: _,
        expires_in,
        code: _,
        detail: _,
        outcome: _,
        retryable: _,
        types: _,
    } = &results[0];
    assert_eq!((*status, key_type.as_deref(), *expires_in), (200, Some("counter"), None));
    let session: Result<Session, InvalidSession> = answer.header(header::SESSION).expect("a token").parse();
    let mut session = session.expect("a session");
    session.set(0, [DeltaName { origin: 1, seq: 2 }]);
    assert_eq!(session.to_string().parse(), Ok(session));
    Ok(())
}

async fn status(client: &Client) -> Result<(), Error> {
    let Cluster {
        cluster: _,
        node,
        data_dir: _,
        shards,
        placement: _,
        moving,
        holders: _,
        epoch: _,
        coordinator: _,
        healthy: _,
        problems: _,
        members,
    } = client.cluster().await?;
    let Member {
        name,
        id: _,
        region: _,
        role,
        address: _,
        state: _,
        voter: _,
        silent_ms: _,
        round_trip_ms: _,
        queued_bytes: _,
        unreachable_ms: _,
        shards: held,
        status,
    } = members[0].clone();
    match role {
        Role::Data => assert_eq!((name, held, moving), (node, shards, 0)),
        Role::Gateway => panic!("{name} holds data"),
    }
    let NodeStatus {
        links,
        unconfirmed: _,
        out_of_service,
        copying,
        disk_full,
        data_bytes: _,
        catch_up_s: _,
        coordinator: _,
    } = status.expect("a status");
    assert_eq!((out_of_service, copying, disk_full), (0, false, false));
    assert!(links.iter().any(|Link { to, round_trip_ms: _, behind_ms: _, missing: _ }| to == "n2"));
    assert!(matches!(client.endpoint_statuses()[..], [EndpointStatus { is_healthy: true, .. }]));
    Ok(())
}

fn literals() {
    let Problem { uri: _, title: _, status, detail: _, code: _, outcome, retryable, types: _, operation } =
        Problem::new(Code::SpansShards, "");
    assert_eq!((status, outcome, retryable, operation), (422, Outcome::NotApplied, false, None));
    let survives = Failures { nodes: 1, regions: 0 };
    let node = PlannedNode {
        name: "n1".into(),
        region: "eu".into(),
        shards_now: 1,
        shards: 2,
        answers: true,
        fetch_bytes: [].into(),
    };
    let plan =
        ShardPlan { epoch: 1, copies: 3, nodes: vec![node], seconds: 0, survives_now: survives, survives };
    assert_eq!(json!(plan)["nodes"][0]["shards"], 2);
    assert_eq!(json!(ShardHolders { nodes: Vec::new(), next: None }), json!({"nodes": []}));
    assert_eq!(
        json!(MembersChange { epoch: 1, effect: "none".into() }),
        json!({"epoch": 1, "effect": "none"})
    );
}
