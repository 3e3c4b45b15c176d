//! `meridian demo`: three nodes accept writes while one of them is cut off, and agree afterwards.

use super::nodes::{LocalCluster, LocalNode, Ports};
use crate::signals::until_signal;
use anyhow::{bail, ensure};
use clap::Command;
use meridian_client::{Client, Code, Json, Method, Path, Request};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const NODES: u16 = 3;
/// Number of writes to each key on each side while the network is cut.
const ROUNDS: i64 = 100;
/// Value of the counter before the network is cut.
const VISITS_BEFORE: i64 = 1_000;
/// Number of items in stock, and of the customers on each side of the cut.
const STOCK: i64 = 9;
/// Maximum time until all nodes hold the same data.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(15);

/// Returns the command-line definition of `meridian demo`.
pub fn command() -> Command {
    Command::new("demo")
        .about("Shows in seconds how three nodes accept writes while disconnected, and agree afterwards")
        .after_help(
            "It runs on free ports, in a temporary directory that it removes.\n\n\
             Examples:\n  meridian demo",
        )
}

/// Runs the demo, stops its nodes and removes their data.
///
/// # Errors
/// A node fails, the nodes do not agree, the counter is not exact, or a signal interrupts the demo.
pub fn run() -> anyhow::Result<()> {
    let directory = tempfile::Builder::new().prefix("meridian-demo-").tempdir()?;
    let home = directory.path().join("home");
    let mut cluster = LocalCluster::new(directory.path(), NODES)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let finished = runtime.block_on(async {
        let story = async {
            print_line(
                "\nMeridian demo: three nodes on this machine. Every node holds all data and accepts writes.",
            )?;
            cluster
                .start(&free_ports()?, &["--faults".into(), "--require-token=false".into()], Some(&home))
                .await?;
            cluster.enable_strong().await?;
            play(cluster.nodes()).await
        };
        let finished = until_signal(story).await;
        cluster.stop().await.and(finished)
    })?;
    directory.close()?;
    if finished.is_none() {
        bail!("interrupted: the nodes are stopped and their data is removed");
    }
    Ok(())
}

/// Returns ports that the system has chosen.
fn free_ports() -> io::Result<Vec<Ports>> {
    // All stay bound until the last one is chosen: so no port is chosen twice.
    let mut bound = Vec::new();
    for _ in 0..NODES {
        let http = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        bound.push((http, peer));
    }
    let ports = |(http, peer): &(TcpListener, UdpSocket)| {
        Ok(Ports { http: http.local_addr()?.port(), peer: peer.local_addr()?.port(), redis: None })
    };
    bound.iter().map(ports).collect()
}

// -- the story ------------------------------------------------------------------------------------

/// Runs the steps of the demo, and checks the result.
async fn play(nodes: &[LocalNode]) -> anyhow::Result<()> {
    let nodes = nodes.iter().map(DemoNode::new).collect::<Result<Vec<_>, _>>()?;
    let [n1, n2, n3] = &nodes[..] else { unreachable!("the demo starts {NODES} nodes") };
    for node in &nodes {
        print_line(&format!("  {}  {}", node.name, node.http))?;
    }
    wait_converged(&nodes).await?;

    print_line(
        "\n1. Write a text and a cart to n1, a set to n2, a counter and stock to n3. Then read from every node:",
    )?;
    n1.put_title("Hello").await?;
    n1.cart().put(&json!({"items": [{"sku": "tea", "qty": 1}, {"sku": "jam", "qty": 1}]})).await?;
    n2.add_tag("news").await?;
    n3.add_visits(VISITS_BEFORE).await?;
    stock_up(&nodes).await?;
    wait_converged(&nodes).await?;
    print_values(&nodes).await?;

    print_line("\n2. Disconnect n1 from the others. Both sides still accept writes:")?;
    n1.cut_links(&["n2", "n3"]).await?;
    let began = Instant::now();
    tokio::try_join!(n1.write("from n1", "eu", 1), n2.write("from n2", "us", 2))?;
    edit_cart(n1, n2).await?;
    let seconds = began.elapsed().as_secs_f64();
    print_line(&format!("   {} writes in {seconds:.2} s, none refused.", 2 * 3 * ROUNDS + 3))?;
    print_values(&nodes).await?;

    print_line(&format!("\n3. Only {STOCK} items are in stock, and {STOCK} customers come to each side:"))?;
    let sold = tokio::try_join!(n1.sell(), n2.sell())?;

    print_line("\n4. A lock must have one holder, so it needs a majority. n1 is still cut off:")?;
    show_lock(n1, n2).await?;

    print_line("\n5. Connect n1 again. The nodes exchange what they missed:")?;
    n1.cut_links(&[]).await?;
    let took = wait_converged(&nodes).await?;
    print_line(&format!("   All three hold the same data after {} ms.", took.as_millis()))?;
    let [first, second, third] = print_values(&nodes).await?;
    let expected = VISITS_BEFORE + ROUNDS + 2 * ROUNDS;
    ensure!(first == second && second == third, "the nodes do not agree");
    ensure!(first.visits == i128::from(expected), "the counter is {}, not {expected}", first.visits);
    ensure!(first.cart == "tea×3 jam×2 egg×1", "the cart is {}", first.cart);
    ensure!(sold.0 + sold.1 == STOCK && first.stock == 0, "of {STOCK} items, {sold:?} were sold");
    print_line(&format!(
        "\n   title   The last write wins.\n   \
         tags    The tags that were added on both sides are there.\n   \
         cart    n1 changed the tea, n2 the jam and the egg, in one JSON array: all three edits stay.\n   \
         visits  {VISITS_BEFORE} + {ROUNDS} × 1 at n1 + {ROUNDS} × 2 at n2 = {expected}: none lost, none counted twice.\n   \
         stock   {} sold at n1 + {} at n2 = {STOCK}: both sides kept selling, and no item was sold twice.",
        sold.0, sold.1
    ))?;
    print_line(
        "\nTo try it yourself, run `meridian dev`: it starts three nodes and prints their addresses.\n",
    )
}

/// Changes different items of the cart at two nodes, in three writes.
async fn edit_cart(one: &DemoNode, other: &DemoNode) -> anyhow::Result<()> {
    let more_tea = one.cart().update(|items| {
        let items = items.iter_mut().filter_map(Value::as_array_mut).flatten();
        for item in items.filter(|item| item["sku"] == "tea") {
            item["qty"] = 3.into();
        }
    });
    more_tea.path("items").id("sku").await?;
    other.cart().increment(Path::from("items").index(1).member("qty"), 1).await?;
    Ok(other.cart().push("items", &json!({"sku": "egg", "qty": 1})).await?)
}

/// Creates the stock. Each node sells one more item, because a new node sells only after it has
/// heard from all others.
async fn stock_up(nodes: &[DemoNode]) -> anyhow::Result<()> {
    nodes[2].client.bucket("demo").bounded("stock").increment(STOCK + i64::from(NODES)).await?;
    wait_converged(nodes).await?;
    for node in nodes {
        node.client.bucket("demo").bounded("stock").increment(-1).await?;
    }
    Ok(())
}

/// Maximum time for the majority to elect a leader. Then the demo fails.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(30);

/// Shows that a node in the minority counts and refuses a lock, and that the majority grants it.
async fn show_lock(alone: &DemoNode, other: &DemoNode) -> anyhow::Result<()> {
    let clicks = alone.client.bucket("demo").counter("clicks").increment(1).await?;
    print_line(&format!("   {}  increment  accepted: {clicks}", alone.name))?;
    let once = Client::builder().rounds_max(1).connect([&alone.http])?;
    let Err(error) = once.strong("strong.demo").lock("cron").wait(Duration::ZERO).await else {
        bail!("{} has granted a lock without a majority", alone.name);
    };
    // Just after the cut, the node cannot tell if a leader has got its request for a lease.
    let code = error.code().filter(|code| matches!(code, Code::NoMajority | Code::OutcomeUnknown));
    print_line(&format!(
        "   {}  lock       refused: it reaches no majority ({})",
        alone.name,
        code.ok_or(error)?
    ))?;
    let lock = other.client.strong("strong.demo").lock("cron").wait(ELECTION_TIME_MAX).await?;
    print_line(&format!("   {}  lock       granted, with the fencing token {}", other.name, lock.token()))?;
    Ok(lock.unlock().await?)
}

/// Waits until each node finds that all nodes hold the same data. Returns the time it took.
async fn wait_converged(nodes: &[DemoNode]) -> anyhow::Result<Duration> {
    let began = Instant::now();
    for node in nodes {
        loop {
            let view = node.client.convergence().await?;
            if view.converged && view.asked == nodes.len() {
                break;
            }
            ensure!(
                began.elapsed() < CONVERGENCE_TIME_MAX,
                "the nodes do not agree after {CONVERGENCE_TIME_MAX:?}: {} shards differ, unreachable: {:?}",
                view.shards.len(),
                view.unreachable
            );
            sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(began.elapsed())
}

/// Prints the keys as each node reads them, side by side.
async fn print_values(nodes: &[DemoNode]) -> anyhow::Result<[Values; 3]> {
    let [n1, n2, n3] = nodes else { unreachable!("the demo starts {NODES} nodes") };
    let values = [n1.read().await?, n2.read().await?, n3.read().await?];
    let row = |name: &str, cells: [&str; 3]| {
        let line = format!("   {name:8}{:21}{:21}{}", cells[0], cells[1], cells[2]);
        print_line(line.trim_end())
    };
    print_line("")?;
    row("", [&n1.name, &n2.name, &n3.name])?;
    row("title", values.each_ref().map(|values| values.title.as_str()))?;
    row("tags", values.each_ref().map(|values| values.tags.as_str()))?;
    row("cart", values.each_ref().map(|values| values.cart.as_str()))?;
    let visits = values.each_ref().map(|values| values.visits.to_string());
    row("visits", visits.each_ref().map(String::as_str))?;
    row("stock", values.each_ref().map(|values| values.stock.to_string()).each_ref().map(String::as_str))?;
    Ok(values)
}

/// Prints a line. A reader that has gone is an error and not a panic, so that the nodes are
/// stopped.
fn print_line(line: &str) -> anyhow::Result<()> {
    Ok(writeln!(io::stdout(), "{line}")?)
}

// -- the nodes ------------------------------------------------------------------------------------

/// A node of the demo, and a client that asks it alone.
struct DemoNode {
    /// Name and region, as `n1 (eu)`.
    name: String,
    http: String,
    client: Client,
}

/// The keys of the demo as one node reads them.
#[derive(PartialEq)]
struct Values {
    title: String,
    tags: String,
    cart: String,
    visits: i128,
    stock: i128,
}

impl DemoNode {
    fn new(node: &LocalNode) -> anyhow::Result<DemoNode> {
        let name = format!("{} ({})", node.id, node.region);
        Ok(DemoNode { name, http: node.http.clone(), client: Client::connect([&node.http])? })
    }

    fn cart(&self) -> Json {
        self.client.bucket("demo").json("cart")
    }

    async fn put_title(&self, title: &str) -> anyhow::Result<()> {
        Ok(self.client.bucket("demo").register("title").put(title).await?)
    }

    async fn add_tag(&self, tag: &str) -> anyhow::Result<()> {
        self.client.bucket("demo").set("tags").add([tag]).await?;
        Ok(())
    }

    async fn add_visits(&self, by: i64) -> anyhow::Result<()> {
        self.client.bucket("demo").counter("visits").increment(by).await?;
        Ok(())
    }

    /// Writes each key [`ROUNDS`] times.
    async fn write(&self, title: &str, tag: &str, visits: i64) -> anyhow::Result<()> {
        for _ in 0..ROUNDS {
            self.put_title(title).await?;
            self.add_tag(tag).await?;
            self.add_visits(visits).await?;
        }
        Ok(())
    }

    /// Sells items until one is refused, and returns their number.
    async fn sell(&self) -> anyhow::Result<i64> {
        let stock = Client::builder().rounds_max(1).connect([&self.http])?.bucket("demo").bounded("stock");
        for sold in 0..STOCK {
            if let Err(error) = stock.increment(-1).await {
                let code = error.code().filter(|code| *code == Code::RightsUnreachable).ok_or(error)?;
                print_line(&format!(
                    "   {}  sells {sold}, the share of its side, and then refuses ({code})",
                    self.name
                ))?;
                return Ok(sold);
            }
        }
        Ok(STOCK)
    }

    async fn read(&self) -> anyhow::Result<Values> {
        let bucket = self.client.bucket("demo");
        let title = bucket.register("title").get().await?;
        let tags = bucket.set("tags").get().await?.unwrap_or_default();
        let items: Vec<Value> = self.cart().get_field("items").await?.unwrap_or_default();
        let show = |item: &Value| format!("{}×{}", item["sku"].as_str().unwrap_or_default(), item["qty"]);
        Ok(Values {
            cart: items.iter().map(show).collect::<Vec<_>>().join(" "),
            title: title.as_ref().and_then(|title| title.text()).unwrap_or_default().to_owned(),
            tags: tags.into_iter().collect::<Vec<_>>().join(", "),
            stock: bucket.bounded("stock").get().await?.unwrap_or_default(),
            visits: bucket.counter("visits").get().await?.unwrap_or_default(),
        })
    }

    /// Drops all packets between this node and `others`, and no longer those that an earlier call
    /// named.
    async fn cut_links(&self, others: &[&str]) -> anyhow::Result<()> {
        let body = json!({ "cut": others }).to_string();
        self.client.send(Request::new(Method::PUT, "/v1/dev/links").body(body)).await?;
        Ok(())
    }
}
