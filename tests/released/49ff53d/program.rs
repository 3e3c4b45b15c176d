//! A program written against the client of 49ff53d. It must compile and run unchanged. It uses what
//! that release has added to the programs of earlier ones.

use meridian_client::strong::{Committed, Instance, Item};
use meridian_client::{BucketSize, Client, Code, Deleted, Error, Job, Lease, Lock, Strong, Versioned};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) async fn run(endpoint: &str) -> Result<(), Error> {
    let client = Client::builder().user_agent("program").connect([endpoint])?;
    let app = client.strong("strong.program");
    keys_and_locks(&app).await?;
    names_and_queues(&app).await?;
    contents(&client).await?;
    client.leases_ended().await;
    Ok(())
}

async fn keys_and_locks(app: &Strong) -> Result<(), Error> {
    let first = app.key("n").put(7).if_absent().await?;
    let second = app.key("n").put(8).if_revision(first).timeout(Duration::from_secs(30)).await?;
    let refused = app.key("n").delete().if_revision(first).await.expect_err("an old revision");
    assert_eq!(refused.code(), Some(Code::ConditionFailed));
    let Versioned { value, revision, .. } = app.key("n").get().await?.expect("a key");
    assert_eq!((value.parse::<u64>()?, revision), (8, second));

    let lock: Lock = app.lock("cron").value("me").ttl(HOUR).await?;
    let transaction = app.transaction().holding(&lock).get("n").put("a", 1).delete("b").push("jobs", "x");
    let Committed { revision, reads, items, .. } = transaction.await?;
    assert!(revision > lock.token() && reads.iter().flatten().any(|read| read.revision == second));
    assert!(matches!(&items[..], [Item { key, .. }] if key.starts_with(b"jobs/")));
    assert!(!lock.is_lost());
    lock.unlock().await?;

    let lease: Lease = app.lease(HOUR).await?;
    app.key("bound").put("v").lease(&lease).await?;
    lease.end().await?;
    assert!(app.key("bound").get().await?.is_none());
    Ok(())
}

async fn names_and_queues(app: &Strong) -> Result<(), Error> {
    let leader = app.election("leader").campaign("n1").ttl(HOUR).await?;
    assert_eq!(app.election("leader").leader().await?.expect("a leader").value.text(), Some("n1"));
    leader.unlock().await?;

    let service = app.service("web").ttl(HOUR);
    let registration = service.register("a", "10.0.0.1:80").await?;
    assert!(matches!(&service.list().await?[..], [Instance { name, .. }] if name == "a"));
    registration.end().await?;

    let queue = app.queue("jobs").ttl(HOUR);
    queue.take().await?.release().await?;
    let job: Job = queue.take().await?;
    assert_eq!((job.value.text(), job.attempts), (Some("x"), 2));
    job.done().await
}

async fn contents(client: &Client) -> Result<(), Error> {
    let bucket = client.bucket("program");
    bucket.counter("old/1").increment(1).await?;
    bucket.register("old/2").put("text").await?;
    let sizes = client.buckets().next_page().await?.expect("a page");
    assert!(sizes.iter().any(|BucketSize { bucket, keys, .. }| bucket == "program" && *keys == 2));
    let Deleted { keys, unconfirmed, .. } = bucket.delete_prefix("old/").await?;
    assert_eq!((keys, unconfirmed), (2, 0));
    Ok(())
}
