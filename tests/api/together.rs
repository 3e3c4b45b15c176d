//! Calls that the Rust client sends together have the results that they have alone.

use meridian_client::{Client, Code, Value};
use meridian_harness::{NodeProcess, Scratch, wait_until};
use std::time::Duration;

const COPIES: usize = 8;
const HOUR: Duration = Duration::from_secs(3_600);

fn batches(node: &NodeProcess) -> usize {
    node.log().matches("/v1/batch").count()
}

#[tokio::test]
async fn values_contexts_and_errors_are_those_of_single_requests() {
    let scratch = Scratch::new("together");
    let node = NodeProcess::start(&scratch.path().join("n1"), &["--log-requests"]).unwrap();
    let client = Client::builder().timeout(HOUR).connect([node.url()]).unwrap();
    let alone = Client::builder().send_together(false).connect([node.url()]).unwrap();
    let json = |text: &'static str| Value::new("application/json", text);
    let values = [
        Value::from("\"text\"\0\n é"),
        Value::from(""),
        Value::from(vec![0xff, 0]),
        Value::from(br#"{"base64":"AA=="}"#.to_vec()),
        Value::new("image/png", &b"\x89PNG"[..]),
        json(r#"{"n": 1.50, "id": 10769150350006150715113082367}"#),
        json("null"),
        json(" [1]\n"),
        json("{broken"),
        json(r#""{broken""#),
        Value::new("application/json", &b"\xff"[..]),
    ];
    for (number, value) in values.iter().enumerate() {
        let bucket = format!("b{number}");
        let key = |copy| [&b"../\xff %"[..], &[copy as u8]].concat();
        let register = |client: &Client, copy| client.bucket(&bucket).register(key(copy));
        let puts = (0..COPIES).map(|copy| register(&client, copy).ttl(HOUR).put(value.clone()));
        assert!(client.all(puts).await.iter().all(Result::is_ok));
        let reads = client.all((0..COPIES).map(|copy| register(&client, copy).read())).await;
        for (copy, read) in reads.into_iter().enumerate() {
            let read = read.unwrap().unwrap();
            let single = register(&alone, copy).read().await.unwrap().unwrap();
            assert_eq!((&read.value, &single.value, &read.context), (value, value, &single.context));
            assert!(single.expires_in.is_some() && read.expires_in >= single.expires_in);
        }
        let parse = |client, copy| register(client, copy).get_json::<serde_json::Value>();
        let single = parse(&alone, 0).await.ok();
        let parsed = client.all((0..COPIES).map(|copy| parse(&client, copy))).await;
        assert!(parsed.into_iter().all(|read| read.ok() == single), "{value:?}");
        let deletes = (0..COPIES).map(|copy| register(&client, copy).delete());
        assert!(client.all(deletes).await.iter().all(Result::is_ok));
        let reads = client.all((0..COPIES).map(|copy| register(&client, copy).get())).await;
        assert!(reads.iter().all(|read| matches!(read, Ok(None))), "{reads:?}");
    }

    let bucket = client.bucket("mixed");
    bucket.counter("n").increment(i64::MAX).await.unwrap();
    bucket.set("s").add(["a"]).await.unwrap();
    let reads =
        client.all(["n", "s", "none"].repeat(COPIES).into_iter().map(|key| bucket.counter(key).get())).await;
    let wrong_type = alone.bucket("mixed").counter("s").get().await.unwrap_err();
    assert_eq!(wrong_type.code(), Some(Code::WrongType));
    let expected = [Ok(Some(i64::MAX.into())), Err(wrong_type.to_string()), Ok(None)];
    for (read, expected) in reads.into_iter().zip(expected.iter().cycle()) {
        assert_eq!(&read.map_err(|error| error.to_string()), expected);
    }
    wait_until(|| batches(&node) > 3 * values.len(), || node.log());

    let user = client.bucket("users").register("ada");
    user.put(json("[1]")).await.unwrap();
    for _ in 0..3 {
        let reads = client.all((0..COPIES).map(|_| user.get_json::<[u8; 1]>())).await;
        assert!(reads.iter().all(|read| matches!(read, Ok(Some([1])))), "{reads:?}");
    }
    user.delete().await.unwrap();
    wait_until(|| node.log().contains(r#""DELETE" path="/v1/kv/users/ada""#), || node.log());
    // Four reads of each round have requests of their own.
    assert_eq!(node.log().matches(r#""GET" path="/v1/kv/users/ada""#).count(), 12, "{}", node.log());
}
