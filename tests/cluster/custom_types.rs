//! Types of the user's own in the Rust client: its example, a cut, and values that do not fit.

#[path = "../../client/examples/offline.rs"]
#[expect(dead_code, reason = "the example's `main` names the ports of `make dev`")]
mod offline;

use anyhow::Result;
use meridian_client::crdts::{GSet, LWWReg};
use meridian_client::{Client, Kind};
use meridian_harness::{Cluster, Scratch};
use offline::ShoppingList;

#[tokio::test]
async fn edits_that_are_made_offline_or_during_a_cut_are_merged() -> Result<()> {
    let scratch = Scratch::new("custom-types");
    let cluster = Cluster::start(scratch.path(), 2)?;
    let connect = |index: usize| Client::connect([cluster.nodes[index].url()]);
    let clients = [connect(0)?, connect(1)?];
    let before = offline::shop(&clients[0], &clients[1]).await?;
    assert_eq!(Vec::from_iter(before.items()), ["bread", "tea"]);
    assert!(before.is_urgent);

    cluster.cut_off(1)?;
    let buckets = clients.each_ref().map(|client| client.bucket("offline"));
    for (bucket, actor, old, new, number) in
        [(&buckets[0], "phone", "bread", "rice", 1), (&buckets[1], "laptop", "tea", "salt", u128::MAX)]
    {
        let mut list = before.clone();
        list.remove(old);
        list.add(actor, new);
        assert_eq!(bucket.crdt("list").merge(&list).await?, list, "the other side is not seen");
        let mut numbers = GSet::new();
        numbers.insert(number);
        bucket.crdt("numbers").merge(&numbers).await?;
    }
    buckets[0].crdt("mixed").merge(&before).await?;
    buckets[1].multi("mixed").put("not a list").await?;
    cluster.heal(1)?;
    cluster.wait_converged()?;

    for bucket in &buckets {
        let list = bucket.crdt::<ShoppingList>("list").get().await?.unwrap();
        assert_eq!(Vec::from_iter(list.items()), ["rice", "salt"]);
        let numbers = bucket.crdt::<GSet<u128>>("numbers").get().await?.unwrap();
        assert_eq!(Vec::from_iter(numbers.read()), [1, u128::MAX]);
    }
    let bucket = &buckets[0];
    let siblings = async |key| bucket.multi(key).get().await.unwrap().unwrap_or_default().len();
    assert_eq!(siblings("list").await, 2);
    let merged = bucket.crdt("list").merge(&before).await?;
    assert_eq!(Vec::from_iter(merged.items()), ["rice", "salt"], "an old state undoes nothing");
    assert_eq!(siblings("list").await, 1);

    let error = bucket.crdt("mixed").merge(&before).await.unwrap_err();
    assert!(matches!(error.kind(), Kind::Decode(_)), "{error}");
    let error = bucket.crdt("nan").merge(&LWWReg { val: f64::NAN, marker: 1 }).await.unwrap_err();
    assert!(matches!(error.kind(), Kind::Invalid(_)), "{error}");
    assert_eq!((siblings("mixed").await, siblings("nan").await), (2, 0), "nothing was written");
    Ok(())
}
