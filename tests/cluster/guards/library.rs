//! The strong handles of the client library.

use super::{endpoints, start};
use meridian_client::{Client, Code, Error, Strong, Value, Watch, WatchEvent};
use meridian_harness::{Cluster, PATIENCE, Scratch};
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of a call, and time to live of a lease that must not end.
const LONG: Duration = Duration::from_secs(30);

fn app(cluster: &Cluster, nodes: &[usize]) -> Strong {
    let client = Client::builder().timeout(LONG).connect([endpoints(cluster, nodes)]);
    client.expect("endpoints").strong("strong.app")
}

#[track_caller]
fn assert_false<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert_eq!(result.expect_err("the condition is false").code(), Some(Code::ConditionFailed));
}

async fn soon<T>(work: impl IntoFuture<Output = T>) -> T {
    timeout(PATIENCE, work).await.expect("it ends in time")
}

/// Returns the key and the revision of the next change, and true if the key exists.
async fn change(watch: &mut Watch) -> Result<(String, u64, bool), Error> {
    let WatchEvent::Changed(change) = soon(watch.next()).await? else { panic!("the watch has restarted") };
    Ok((change.name().into(), change.revision.expect("a revision"), change.entry.is_some()))
}

#[tokio::test]
async fn keys_and_transactions_have_conditions_and_revisions() -> Result<(), Error> {
    let scratch = Scratch::new("guards-keys");
    let cluster = start(&scratch, 1);
    let app = app(&cluster, &[0]);
    let key = app.key("n");
    let first = key.put(7).if_absent().await?;
    assert_false(key.put(8).if_absent().wait(Duration::from_millis(50)).await);
    let second = key.put(8).if_revision(first).await?;
    assert_false(key.delete().if_revision(first).await);
    for read in [key.get().await?, key.get().stale().await?] {
        assert_eq!(read.map(|read| (read.value, read.revision)), Some((8.into(), second)));
    }
    let ordinary = Client::builder().connect([endpoints(&cluster, &[0])])?.bucket("strong.app").key("n");
    let seen = ordinary.read().await?.expect("it exists");
    assert_eq!(seen.value.1, 8.into());
    let refused = ordinary.delete().seen(&seen.context).await.expect_err("it has no context");
    assert_eq!(refused.code(), Some(Code::NotAvailable));
    let entry = app.keys().stale().next().await?.expect("a key");
    assert_eq!((entry.revision, entry.created), (Some(second), Some(first)));

    let lease = app.lease(LONG).await?;
    let bytes = Value::from(vec![0xff, 0]);
    assert_false(app.transaction().put("a", 1).delete("n").if_absent().await);
    let transaction = app.transaction().get("n").if_revision(second).get("a").push("q", "item");
    let committed = transaction.put(b"\xff", bytes.clone()).lease(&lease).await?;
    assert_eq!(committed.reads, [key.get().await?, None]);
    assert_eq!(app.key(*b"\xff").get().await?.map(|read| read.value), Some(bytes));
    lease.end().await?;
    let mut watch = app.watch().after(first);
    let item = String::from_utf8_lossy(&committed.items[0].key).into_owned();
    assert_eq!(change(&mut watch).await?, ("n".into(), second, true));
    let mut together = [change(&mut watch).await?, change(&mut watch).await?];
    together.sort();
    assert_eq!(together, [item, "\u{fffd}".into()].map(|key| (key, committed.revision, true)));
    assert!(!change(&mut watch).await?.2, "the key ends with its lease");
    Ok(())
}

#[tokio::test]
async fn elections_services_and_queues_follow_their_guards() -> Result<(), Error> {
    let scratch = Scratch::new("guards-recipes");
    let cluster = start(&scratch, 1);
    let app = app(&cluster, &[0]);
    app.key("db2").put("another key with the same prefix").await?;
    let election = app.election("db");
    let mut observer = election.observe();
    assert_eq!(observer.next().await?, None);
    let leader = election.campaign("a").await?;
    assert_false(election.campaign("b").wait(Duration::ZERO).await);
    let next = tokio::spawn(election.campaign("c").into_future());
    assert_eq!(election.leader().await?.map(|read| read.revision), Some(leader.token()));
    app.key("db2").delete().await?;
    drop(leader);
    let _next = soon(next).await.expect("the task ends")?;
    for name in [Some("a"), None, Some("c")] {
        assert_eq!(soon(observer.next()).await?.map(|read| read.value), name.map(Value::from));
    }

    let web = app.service("web");
    let one = web.register("1", "10.0.0.1:80").await?;
    let mut instances = web.watch();
    assert_eq!(instances.next().await?, web.list().await?);
    let replaced = web.clone().ttl(Duration::from_secs(3)).register("2", "10.0.0.3:80").await?;
    let _two = web.register("2", "10.0.0.2:80").await?;
    drop(one);
    for names in [&["1", "2"][..], &["1", "2"], &["2"]] {
        assert_eq!(soon(instances.next()).await?.iter().map(|it| &it.name).collect::<Vec<_>>(), names);
    }

    soon(replaced.lost()).await;
    assert!(replaced.loss_reason().is_some_and(|reason| reason.contains("overwritten")));

    let queue = app.queue("mail");
    assert!(queue.take_within(Duration::from_millis(50)).await?.is_none());
    let values = [Value::from(vec![0xff]), Value::from(serde_json::Value::Null)];
    let item = queue.push(values[0].clone()).await?;
    queue.push(values[1].clone()).await?;
    let (first, second) = (queue.take().await?, queue.take().await?);
    assert_eq!((&first.key, [&first.value, &second.value]), (&item.key, values.each_ref()));
    second.done().await?;
    first.release().await?;
    let again = queue.take().await?;
    assert_eq!((&again.key, again.attempts), (&item.key, 2));
    again.done().await?;
    assert_eq!(app.keys().prefix("mail/").next().await?, None);
    Ok(())
}

#[tokio::test]
async fn a_holder_that_is_cut_off_loses_its_lock_before_another_gets_it() -> Result<(), Error> {
    let scratch = Scratch::new("guards-cut");
    let cluster = start(&scratch, 3);
    let majority = app(&cluster, &[0, 1]);
    let old = app(&cluster, &[2]).lock("k").ttl(Duration::from_secs(3)).await?;
    let mut watch = app(&cluster, &[2, 0]).watch().after(0);
    assert_eq!(change(&mut watch).await?, ("k".into(), old.token(), true));
    cluster.cut_off(2).expect("it is cut off");
    let new = soon(majority.lock("k")).await?;
    assert!(old.is_lost() && !new.is_lost() && new.token() > old.token());
    soon(old.lost()).await;
    assert_false(majority.transaction().holding(&old).put("a", "old").await);
    majority.transaction().holding(&new).put("a", "new").await?;
    assert!(!change(&mut watch).await?.2, "the watch goes on at another node");
    assert_eq!(change(&mut watch).await?, ("k".into(), new.token(), true));
    Ok(())
}

#[tokio::test]
async fn a_holder_and_a_waiter_outlast_a_node_that_hangs_and_one_that_is_killed() -> Result<(), Error> {
    let scratch = Scratch::new("guards-failover");
    let mut cluster = start(&scratch, 3);
    let ttl = Duration::from_secs(9);
    let held = app(&cluster, &[0, 1, 2]).lock("k").ttl(ttl).await?;
    let waiter = tokio::spawn(app(&cluster, &[0, 1, 2]).lock("k").ttl(ttl).into_future());
    assert_false(app(&cluster, &[0]).lock("k").wait(Duration::from_millis(200)).await);
    cluster.nodes[0].freeze().expect("it runs");
    timeout(ttl, held.lost()).await.expect_err("another node renews the lease");
    assert!(!waiter.is_finished());
    let token = held.token();
    held.unlock().await?;
    let next = soon(waiter).await.expect("the task ends")?;
    assert!(next.token() > token);

    cluster.nodes[0].go_on().expect("it runs");
    cluster.nodes[1].kill().expect("it runs");
    let app = app(&cluster, &[1, 0, 2]);
    app.transaction().holding(&next).put("a", 1).await?;
    next.unlock().await?;
    assert_eq!(app.key("k").get().await?, None);
    Ok(())
}
