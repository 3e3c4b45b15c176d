//! Applications that need keyspace notifications, client tracking, shard channels or large values,
//! on nodes with the default options.

use crate::{logs, node, outages, php, run};
use anyhow::{Context as _, Result, ensure};
use meridian_harness::http::Client;
use meridian_harness::redis_server::RedisServer;
use meridian_harness::resp::Connection;
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, eventually, ports, wait_until};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use std::{env, io, thread};

/// Checks the workloads themselves.
#[test]
fn real_redis() -> Result<()> {
    let scratch = Scratch::new("clients-applications-redis");
    let server = RedisServer::start(&scratch);
    let address = server.address();
    follow_route(&scratch, address, address)?;
    cache_locally([address; 2], &[format!("redis://{address}")])?;
    broadcast([address; 2])?;
    queue_large_job(address, 0)
}

#[test]
fn traefik_follows_a_route_that_another_region_adds_and_deletes() -> Result<()> {
    on_two_regions("traefik", |scratch, [_, neighbour, distant]| {
        follow_route(scratch, neighbour.redis(), distant.redis())
    })
}

#[test]
fn the_cache_of_node_redis_is_at_most_a_second_behind_the_home() -> Result<()> {
    on_two_regions("cache", |_, nodes @ [home, neighbour, _]| {
        let urls = |node: &NodeProcess| {
            [format!("redis://{}", node.redis()), format!("{}/v1/kv/redis-0", node.url())]
        };
        let writers = nodes.map(urls).concat();
        cache_locally([home.redis(), home.redis()], &writers)?;
        cache_locally([neighbour.redis(), home.redis()], &writers)
    })
}

#[test]
fn the_sharded_adapter_of_socket_io_delivers_all_broadcasts() -> Result<()> {
    on_two_regions("sharded", |_, [home, neighbour, distant]| {
        broadcast([neighbour.redis(), home.redis()])?;
        broadcast([neighbour.redis(), distant.redis()])
    })
}

#[test]
fn laravel_takes_a_job_of_5_mb() -> Result<()> {
    let scratch = Scratch::new("clients-large-job");
    let cluster = outages::start(&scratch, 1)?;
    // This node has to forward the job to the home of the queue database.
    let address = cluster.nodes[(outages::home(&cluster) + 1) % 3].redis();
    for database in [0, 16] {
        queue_large_job(address, database).with_context(|| logs(&cluster))?;
    }
    cluster.wait_converged().map(drop)
}

/// Runs a test on the home of a region, another node of that region, and a node 20 ms away.
fn on_two_regions(name: &str, test: impl FnOnce(&Scratch, [&NodeProcess; 3]) -> Result<()>) -> Result<()> {
    let scratch = Scratch::new(&format!("clients-{name}"));
    let cluster = Cluster::build(scratch.path()).regions(&["eu", "eu", "us"]).redis().links(1).start()?;
    cluster.links().change(|from, to, link| {
        if from == 2 || to == 2 {
            link.delay = Duration::from_millis(20);
        }
    });
    cluster.wait_healthy()?;
    let home = eventually(|| {
        let gauge = |at: usize| cluster.nodes[at].metric("meridian_redis_home");
        let gauges = [gauge(0)?, gauge(1)?];
        ensure!(gauges[0] != gauges[1], "the region does not have one home: {gauges:?}");
        Ok(usize::from(gauges[1] == 1))
    })?;
    test(&scratch, [home, 1 - home, 2].map(|at| &cluster.nodes[at])).with_context(|| logs(&cluster))
}

/// Starts Traefik with its provider at one address, and changes its routes at the other.
fn follow_route(scratch: &Scratch, provider: SocketAddr, writer: SocketAddr) -> Result<()> {
    let (entry, backend) = (ports::unused()?, start_backend()?);
    let mut writer = Connection::open(writer);
    let keys = |name: &str| ["rule", "service"].map(|it| format!("traefik/http/routers/{name}/{it}"));
    let add = |name: &str| {
        let [rule, service] = keys(name);
        format!("MSET {rule} Path(`/{name}`) {service} backend")
    };
    let url = "traefik/http/services/backend/loadbalancer/servers/0/url";
    assert_eq!(writer.say(&format!("SET {url} http://{backend}")), "OK");
    assert_eq!(writer.say(&add("old")), "OK");

    let mut traefik = Program::new(env::var_os("TRAEFIK").context("no Traefik: use `make redis-clients`")?)
        .words("--global.checknewversion=false --global.sendanonymoususage=false")
        .words(&format!("--entrypoints.web.address={entry} --providers.redis.endpoints={provider}"))
        .words("--providers.providersthrottleduration=10ms")
        .log(scratch.path().join("traefik.log"))
        .start()?;
    traefik.wait_listening(entry)?;
    let answers = |path: &str, status: u16, text: &str| {
        let attempt = || {
            let answer = Client::connect(entry)?.request("GET", path, &[], b"")?;
            ensure!(answer.status == status && answer.text() == text, "{path}: {}", answer.text());
            Ok(())
        };
        eventually(attempt).with_context(|| traefik.log())
    };
    answers("/old", 200, "backend")?;
    let mut provider = Connection::open(provider);
    wait_until(|| provider.say("PUBSUB NUMPAT") == "1", || traefik.log());

    answers("/new", 404, "404 page not found\n")?;
    // Traefik reads all keys after it has subscribed, and may find the first route that way.
    for _ in 0..2 {
        assert_eq!(writer.say(&add("new")), "OK");
        answers("/new", 200, "backend")?;
        assert_eq!(writer.say(&format!("DEL {}", keys("new").join(" "))), "2");
        answers("/new", 404, "404 page not found\n")?;
    }
    answers("/old", 200, "backend")?;
    // A lost subscription also makes Traefik read the keys, which would hide a missing event.
    ensure!(!traefik.log().contains("Provider error"), "{}", traefik.log());
    Ok(())
}

/// Starts an HTTP server that answers "backend" to every request, until the process ends.
fn start_backend() -> Result<SocketAddr> {
    let address = ports::unused()?;
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (mut stream, _) = listener.accept()?;
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 7\r\n\r\nbackend")?;
        }
    });
    Ok(address)
}

/// Runs a cache at the first address, whose home is the second, while each of the URLs writes.
fn cache_locally(addresses: [SocketAddr; 2], writers: &[String]) -> Result<()> {
    run(node("local_cache.mjs")?.env("WRITERS", writers.join(" ")), addresses, 0)
}

fn broadcast(addresses: [SocketAddr; 2]) -> Result<()> {
    let ports = format!("{} {}", ports::unused()?.port(), ports::unused()?.port());
    run(node("sharded.mjs")?.env("SITE_PORTS", ports), addresses, 0)
}

fn queue_large_job(address: SocketAddr, database: u8) -> Result<()> {
    run(php("large_job.php").env("REDIS_URL", format!("redis://{address}/{database}")), [address; 2], 0)
}
