//! A tour of the client. Start three nodes with `make dev`, and in a second terminal:
//!
//! ```text
//! cargo run -p meridian-client --example quickstart
//! ```
//!
//! Set `MERIDIAN_ENDPOINTS=http://host:port,http://host:port` to use other nodes, and
//! `MERIDIAN_TOKEN` and `MERIDIAN_CA_FILE` if they need a token or have their own authority.

use meridian_client::{Client, Code, Error};

/// The endpoints of `make dev`.
const DEVELOPMENT: &str = "http://127.0.0.1:7480,http://127.0.0.1:7481,http://127.0.0.1:7482";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints = std::env::var("MERIDIAN_ENDPOINTS").unwrap_or(DEVELOPMENT.into());
    let mut settings = Client::builder().token(std::env::var("MERIDIAN_TOKEN").unwrap_or_default());
    if let Some(path) = std::env::var_os("MERIDIAN_CA_FILE").filter(|path| !path.is_empty()) {
        settings = settings.ca_file(path);
    }
    // The nearest node first. The client fails over to the others.
    let client = settings.connect(endpoints.split(','))?;
    let shop = client.bucket("quickstart");
    delete_all(&client).await?;

    // A register holds one value. The last write wins.
    let name = shop.register("users/42/name");
    name.put("Ada").await?;
    println!("register: {:?}", name.get().await?.as_ref().and_then(|value| value.text()));

    // A counter is exact, however many nodes count at the same time.
    let visits = shop.counter("stats/home");
    visits.increment(5).await?;
    println!("counter:  {}", visits.increment(2).await?);

    // In a set, an add wins over a concurrent remove.
    let tags = shop.set("users/42/tags");
    tags.add(["opera", "robots", "jazz"]).await?;
    tags.remove(["jazz"]).await?;
    println!("set:      {:?}", tags.get().await?.unwrap_or_default());

    // The fields of a map can have any type, and can change together.
    let ada = shop.map("users/42");
    ada.change().set(["address", "city"], &"London").increment("visits", 1).add("tags", ["opera"]).await?;
    println!("map:      {}", ada.get().await?.unwrap_or_default());

    // A multi-value register keeps concurrent changes of a document until somebody merges them.
    let draft = shop.multi("docs/1");
    draft.put("draft").await?;
    let seen = draft.read().await?.expect("the draft exists");
    draft.put("Ada's").seen(&seen.context).await?;
    draft.put("Bob's").seen(&seen.context).await?;
    draft
        .update(|texts| texts.iter().filter_map(|text| text.text()).collect::<Vec<_>>().join(" and "))
        .await?;
    println!("multi:    {:?}", draft.get().await?.unwrap_or_default());

    // `all` makes many calls concurrently.
    let puts = (1..=100).map(|n| shop.register(format!("orders/{n:03}")).put("new"));
    let done = client.all(puts).await.into_iter().filter(Result::is_ok).count();
    println!("orders:   {done}");

    // An atomic batch changes several keys together. They need a common {tag}.
    let mut order = client.batch().atomic();
    let stock = order.add(shop.counter("stock/{42}").increment(4));
    order.add(shop.set("orders/{42}").add(["7"]));
    println!("batch:    {}", order.await?.get(&stock)?);

    // Keys are listed in byte order.
    let mut keys = shop.keys().prefix("users/");
    while let Some(key) = keys.next().await? {
        println!("key:      {} is a {}", key.name(), key.kind);
    }

    // An error says what happened, whether the request was applied, and what to do.
    match shop.counter("users/42/tags").increment(1).await {
        Err(error) if error.code() == Some(Code::WrongType) => println!("error:    {error}"),
        other => println!("unexpected: {other:?}"),
    }

    delete_all(&client).await
}

/// Deletes all keys of this example.
async fn delete_all(client: &Client) -> Result<(), Error> {
    let shop = client.bucket("quickstart");
    let mut keys = shop.keys().page_size(1000);
    while let Some(page) = keys.next_page().await? {
        let deletes = page.keys.into_iter().map(|entry| shop.key(entry.key).delete());
        client.all(deletes).await.into_iter().collect::<Result<Vec<()>, Error>>()?;
    }
    Ok(())
}
