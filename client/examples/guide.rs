//! The examples of `docs/rust-client.md`. Start three nodes with `meridian dev`, and then:
//!
//! ```text
//! cargo run -p meridian-client --example guide
//! ```
//!
//! Set `MERIDIAN_ENDPOINTS=http://host:port,http://host:port` to use other nodes.

use meridian_client::{Client, Code, Error, Level, Outcome, WatchEvent};
use serde_json::{Value, json};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints = std::env::var("MERIDIAN_ENDPOINTS");
    let client = Client::connect([endpoints.as_deref().unwrap_or("127.0.0.1:7480")])?;
    let visits = client.bucket("stats").counter("home").increment(5).await?;
    println!("{visits} visits");
    tour(&client).await
}

async fn tour(client: &Client) -> Result<(), Error> {
    let users = client.bucket("users");
    users.register("42/name").put("Ada").await?;
    users.set("42/tags").add(["opera", "jazz"]).await?;
    let tags = users.set("42/tags").get().await?;
    println!("{:?}", tags.unwrap_or_default());

    let cart = client.bucket("carts").json("ada");
    cart.push("items", &json!({"sku": "tea", "qty": 1})).await?;
    let without_tea = cart.update(|items| {
        if let Some(Value::Array(items)) = items {
            items.retain(|item| item["sku"] != "tea");
        }
    });
    without_tea.path("items").id("sku").await?;

    let name = users.register("42/name");
    name.put("Ada").at(Level::Quorum).required().await?;

    let mut watch = users.watch().prefix("42/").from_start();
    if let WatchEvent::Changed(change) = watch.next().await? {
        println!("{} has changed", change.name());
    }

    let app = client.strong("strong.app");
    let lock = app.lock("backup").await?;
    app.transaction().holding(&lock).put("last-backup", "monday").await?;
    lock.unlock().await?;

    let stock = client.bucket("shop").bounded("tv");
    stock.increment(1).await?;
    match stock.increment(-2).await {
        Err(error) if error.code() == Some(Code::Insufficient) => println!("sold out"),
        Err(error) if error.outcome() == Outcome::Unknown => {
            client.repeat(&error).await?;
        }
        left => println!("{} left", left?),
    }
    Ok(())
}
