//! Metrics of the node, and their export in the Prometheus text format, version 0.0.4.

mod backups;
#[cfg(test)]
mod manual;

use crate::load::{BOUNDS_SECONDS, Load};
use backups::BackupTimes;
use hyper::{Method, StatusCode};
use meridian_api::cluster::Link;
use meridian_core::cluster::health::Problem;
use meridian_core::node::Figures;
use metrics::{
    Counter, Gauge, Histogram, Label, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    histogram,
};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use quinn::PathStats;
use std::fmt::Write as _;
use std::fs;
use std::sync::atomic::{AtomicI64, Ordering};

/// Number of days before the end of a certificate from which the log and the status warn.
pub const CERTIFICATE_DAYS_WARNED: i64 = 30;

const METHODS: [&str; 6] = ["GET", "HEAD", "PUT", "POST", "DELETE", "other"];
/// The results of Redis commands: a reply, a client's error, refused access, and a node's failure.
pub(crate) const REDIS_RESULTS: [&str; 4] = ["ok", "error", "refused", "failed"];
const CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

/// Names that metrics had in an earlier release, each with the present one. Both are exported.
const FORMER_NAMES: [(&str, &str); 5] = [
    ("meridian_handed_over_deltas_total", "meridian_recovered_deltas_total"),
    ("meridian_masks", "meridian_range_tombstones"),
    ("meridian_refilled_replicas_total", "meridian_rebuilt_replicas_total"),
    ("meridian_repairs_given_up_total", "meridian_repairs_aborted_total"),
    ("meridian_unread_deltas_total", "meridian_unreadable_deltas_total"),
];

/// Declares the metrics: for each the field, its kind, and the name and the description in the
/// export.
macro_rules! metrics {
    ($($field:ident: $kind:ident = $name:literal, $help:literal;)*) => {
        /// All metrics of the node.
        pub struct Metrics {
            handle: PrometheusHandle,
            requests: Vec<Counter>,
            /// The times of requests, and their history.
            pub(crate) load: Load,
            /// The answered Redis commands, for each of [`REDIS_RESULTS`].
            pub(crate) redis_requests: [Counter; REDIS_RESULTS.len()],
            /// The number of problems of each kind.
            problems: [Gauge; Problem::KINDS.len()],
            /// The value of `certificate_expires`, because a gauge cannot be read.
            certificate_expiry_s: AtomicI64,
            pub(crate) backups: BackupTimes,
            $(#[doc = $help] pub $field: $kind,)*
        }

        impl Metrics {
            fn register(handle: PrometheusHandle, requests: Vec<Counter>) -> Metrics {
                describe_gauge!("meridian_problems", "Problems of the cluster as this node sees it, by kind");
                let redis_requests = "meridian_redis_requests_total";
                describe_counter!(
                    redis_requests,
                    "Answered Redis commands, by result: `ok`; `error` for a client's mistake; `refused` for \
                     a missing token, right or rate; `failed` for LOADING, OOM, TRYAGAIN and unknown outcomes"
                );
                Metrics {
                    handle,
                    requests,
                    load: Load::default(),
                    redis_requests: REDIS_RESULTS.map(|result| counter!(redis_requests, "result" => result)),
                    problems: Problem::KINDS.map(|kind| gauge!("meridian_problems", "kind" => kind)),
                    certificate_expiry_s: AtomicI64::new(i64::MAX),
                    backups: BackupTimes::default(),
                    $($field: $kind::register($name, $help),)*
                }
            }
        }
    };
}

metrics! {
    connections: Gauge = "meridian_http_connections", "Open HTTP connections";
    connections_refused: Counter = "meridian_http_connections_refused_total",
        "HTTP connections refused at the limit";
    forwarded: Counter = "meridian_http_forwarded_total",
        "Requests that this node or gateway has forwarded to a data node";
    shortcuts: Counter = "meridian_http_shortcut_requests_total",
        "GETs and PUTs of keys that took the shortcut, which needs less processor time";
    redis_connections: Gauge = "meridian_redis_connections", "Open connections of Redis clients";
    redis_home: Gauge = "meridian_redis_home", "1 if this node is a Redis primary (a home), otherwise 0";
    queue_homes: Gauge = "meridian_queue_homes",
        "Queue databases whose primary (home) this node is, including unused ones in the same shards";
    redis_commands: Counter = "meridian_redis_commands_total",
        "Redis commands on data that this node has answered; a MULTI counts as one";
    redis_long_commands: Counter = "meridian_redis_long_commands_total",
        "Redis commands, MULTIs and scripts that have held up this node's other writes for over 100 ms";
    redis_limits_reached: Counter = "meridian_redis_limits_reached_total",
        "Redis commands, MULTIs and scripts that were undone here at a limit of time, rows or bytes";
    redis_values_refused: Counter = "meridian_redis_values_refused_total",
        "Redis commands of this node's clients that were refused because a value is too large";
    redis_news_breaks: Counter = "meridian_redis_news_breaks_total",
        "Times that this node has lost track of changes, closed its keyspace subscribers and dropped its clients' caches";
    waiting_clients: Gauge = "meridian_waiting_clients",
        "Clients of this node, over HTTP or Redis, that wait for an element of a list, sorted set or stream";
    rights_waits: Counter = "meridian_rights_waits_total",
        "Writes of bounded counters that had to wait for the rights of other nodes";
    rights_unreachable: Counter = "meridian_rights_unreachable_total",
        "Writes of bounded counters that were refused because those rights did not come in time";
    array_folds: Counter = "meridian_array_folds_total",
        "Arrays of documents that an edit stored as one value, which may undo concurrent edits of them";
    turns: Counter = "meridian_turns_total", "Turns of the driver with at least one request";
    turn_requests: Histogram = "meridian_turn_requests", "Requests in a turn of the driver";
    turn_seconds: Histogram = "meridian_turn_seconds",
        "Seconds that the node takes for one group of writes, during which all others wait";
    sync_seconds: Histogram = "meridian_sync_seconds", "Seconds for a sync of the write-ahead log";
    cold_reads: Counter = "meridian_cold_reads_total",
        "Times that a thread of its own has fetched rows from a slow disk";
    driver_disk_reads: Counter = "meridian_driver_disk_reads_total",
        "Reads from a slow disk for requests and messages, during which all writes have waited";
    disk_wait_seconds: Gauge = "meridian_disk_wait_seconds",
        "Time for which the present write or sync has waited for the disk";
    healthy: Gauge = "meridian_healthy", "1 while the cluster has no problem: it is safe to stop one node";
    shards_missing_copies: Gauge = "meridian_shards_missing_copies",
        "Shards of the cluster with fewer copies than wanted";
    shards_unreadable: Gauge = "meridian_shards_unreadable",
        "Shards of the cluster that no reachable node serves, so that their reads fail";
    shards_moving: Gauge = "meridian_shards_moving", "Shards of the cluster that are moving to other nodes";
    members: Gauge = "meridian_members", "Members of the cluster, including this node";
    epoch: Gauge = "meridian_cluster_epoch", "Version of the cluster map";
    data_format: Gauge = "meridian_data_format",
        "Format of the data that this node writes; it rises with the version switch";
    coordinates: Gauge = "meridian_is_coordinator", "1 while this node is the coordinator";
    peers_connected: Gauge = "meridian_peers_connected", "Connected peers";
    peers_refused: Counter = "meridian_peers_refused_total", "Refused connections from peers";
    peer_bytes_sent: Counter = "meridian_peer_bytes_sent_total", "Bytes of messages sent to peers";
    peer_bytes_received: Counter = "meridian_peer_bytes_received_total",
        "Bytes of messages received from peers";
    peer_messages_dropped: Counter = "meridian_peer_messages_dropped_total",
        "Messages dropped because a peer's queue was full; the peer fetches their content later";
    publications_dropped: Counter = "meridian_publications_dropped_total",
        "Pub/sub messages of peers dropped because too many waited for their writes";
    staleness_seconds: Gauge = "meridian_staleness_seconds",
        "Time since which this node may lack writes of another data node; +Inf if it is unknown";
    missing_deltas: Gauge = "meridian_missing_deltas",
        "Writes that this node lacks, and another data node has";
    unconfirmed_deltas: Gauge = "meridian_unconfirmed_deltas", "Writes that no other node has confirmed";
    certificate_expires: Gauge = "meridian_certificate_expires_seconds",
        "Time at which the first of the node's certificates expires, in seconds since 1970";
    quarantined: Gauge = "meridian_quarantined_replicas", "Replicas out of service because a row is damaged";
    background_portions: Counter = "meridian_background_portions_total",
        "Portions of background work: purges, counts, scrubs and repairs";
    range_tombstones: Gauge = "meridian_range_tombstones", "Large removals whose rows are not purged yet";
    origins: Gauge = "meridian_origins_max",
        "Largest number of origins that a version vector lists; the limit is 1024";
    disk_free: Gauge = "meridian_disk_free_bytes", "Free bytes on the disk of the data directory";
    disk_full: Gauge = "meridian_disk_full",
        "1 while the disk is nearly full: writes are refused, and data from peers waits";
    bytes_in_flight: Gauge = "meridian_http_bytes_in_flight",
        "Bytes of request and response bodies in memory";
    memory_bytes: Gauge = "meridian_memory_bytes", "Resident memory of the process; 0 on other systems than Linux";
    memory_bytes_max: Gauge = "meridian_memory_max_bytes", "Memory that the node may use: the option memory-bytes";
    memory_waiting: Gauge = "meridian_memory_waiting", "Redis requests that wait for memory";
    disk_used: Gauge = "meridian_database_disk_bytes", "Bytes of the database's files, including its log";
    memtable_bytes: Gauge = "meridian_database_memtable_bytes", "Bytes of the database's memtables";
    cache_bytes: Gauge = "meridian_database_cache_bytes", "Bytes in the database's caches";
    background_errors: Gauge = "meridian_database_background_errors",
        "Flushes and compactions that failed since the start";
    write_stopped: Gauge = "meridian_database_write_stopped",
        "1 while writes wait for flushes or compactions";
    delayed_write_rate: Gauge = "meridian_database_delayed_write_bytes_per_second",
        "Rate to which writes are slowed down while compactions are behind; otherwise 0";
    corruptions: Gauge = "meridian_database_corruptions",
        "Reads and writes of the database that found damage since the start";
    log_bytes: Gauge = "meridian_log_bytes",
        "Bytes of deltas in the log. After a crash it starts at 0, until the node has counted them again";
    deltas_cut: Counter = "meridian_log_cut_deltas_total", "Deltas removed from the logs";
    repairs: Counter = "meridian_repairs_total", "Repairs that changed a replica of this node";
    repairs_aborted: Counter = "meridian_repairs_aborted_total",
        "Aborted repairs; the node starts another one";
    repair_rows: Counter = "meridian_repair_rows_total", "Rows fetched by repairs";
    repair_row_bytes: Counter = "meridian_repair_row_bytes_total", "Bytes of rows fetched by repairs";
    repair_requests: Counter = "meridian_repair_requests_total",
        "Requests sent by repairs, each of which is a round trip";
    repair_bytes_sent: Counter = "meridian_repair_bytes_sent_total",
        "Bytes of repair messages sent, including rows";
    repair_bytes_received: Counter = "meridian_repair_bytes_received_total",
        "Bytes of repair messages received, including rows";
    rebuilt: Counter = "meridian_rebuilt_replicas_total", "Replicas rebuilt because a row was damaged";
    deltas_lost: Counter = "meridian_lost_deltas_total",
        "Deltas lost with a damaged row, because no other node had them";
    deltas_unreadable: Counter = "meridian_unreadable_deltas_total",
        "Unreadable deltas in the log, which now starts after them";
    increments_dropped: Counter = "meridian_dropped_increments_total",
        "Answered increments that were dropped, because their node was away for longer than the expiry grace";
    divergence: Counter = "meridian_divergence_total",
        "Replicas with equal version vectors but different content; must be 0";
    strong_requests: Counter = "meridian_strong_requests_total",
        "Requests for strong keys and leases that this node has taken to the leader";
    strong_unanswered: Counter = "meridian_strong_unanswered_total",
        "Requests for strong keys and leases that no majority answered in time";
    strong_waiting: Gauge = "meridian_strong_waiting",
        "Requests that wait for a strong key or an item at this leader; the limit is 4096";
    strong_revision: Gauge = "meridian_strong_revision", "Revision of this node's copy of the strong keys";
    strong_bytes: Gauge = "meridian_strong_bytes",
        "Bytes of strong keys and leases in this node's copy";
    strong_bytes_max: Gauge = "meridian_strong_max_bytes", "Limit of the bytes of strong keys and leases";
    recovered: Counter = "meridian_recovered_deltas_total", "Deltas recovered from damaged databases";
    unreadable: Gauge = "meridian_unreadable_rows", "Unreadable rows in the logs of damaged databases";
    unoptimized: Gauge = "meridian_unoptimized",
        "1 if the binary is the quick build of `make dev`, which is too slow to measure or deploy";
}

/// A kind of metric. A new one has the value 0.
trait Register {
    fn register(name: &'static str, help: &'static str) -> Self;
}

impl Register for Counter {
    fn register(name: &'static str, help: &'static str) -> Counter {
        describe_counter!(name, help);
        counter!(name)
    }
}

impl Register for Gauge {
    fn register(name: &'static str, help: &'static str) -> Gauge {
        describe_gauge!(name, help);
        gauge!(name)
    }
}

impl Register for Histogram {
    fn register(name: &'static str, help: &'static str) -> Histogram {
        describe_histogram!(name, help);
        histogram!(name)
    }
}

impl Metrics {
    /// Creates all metrics with the value 0, and labels with the node's name and location.
    ///
    /// # Panics
    /// Never, because the histograms' buckets are constant and valid.
    pub fn new(name: &str, region: &str, zone: &str) -> Self {
        let recorder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &BOUNDS_SECONDS)
            .and_then(|builder| {
                let sizes = [1.0, 2.0, 4.0, 8.0, 12.0, 16.0, 24.0, 32.0];
                builder.set_buckets_for_metric(Matcher::Suffix("_turn_requests".into()), &sizes)
            })
            .expect("buckets are given")
            .build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            describe_counter!(
                "meridian_http_requests_total",
                "Answered HTTP requests, by method and class of status"
            );
            let requests = METHODS.iter().flat_map(|method| {
                CLASSES.iter().map(
                    |class| counter!("meridian_http_requests_total", "method" => *method, "status" => *class),
                )
            });
            set_info(name, region, zone);
            Metrics::register(handle, requests.collect())
        })
    }

    /// Records the problems that the cluster has now.
    pub fn set_problems(&self, problems: &[Problem]) {
        let mut missing_copies = 0;
        let mut unreadable = 0;
        for problem in problems {
            match problem {
                Problem::MissingCopies(_, shards, _) => missing_copies += shards,
                Problem::Unreadable(_, shards, _) => unreadable += shards,
                _ => {}
            }
        }
        self.shards_missing_copies.set(missing_copies as f64);
        self.shards_unreadable.set(unreadable as f64);
        self.healthy.set(f64::from(u8::from(problems.is_empty())));
        for (kind, gauge) in Problem::KINDS.into_iter().zip(&self.problems) {
            gauge.set(problems.iter().filter(|problem| problem.kind() == kind).count() as f64);
        }
    }

    /// Records the time at which the first certificate expires, in seconds since 1970.
    pub fn set_certificate_expiry(&self, expiry_s: i64) {
        self.certificate_expiry_s.store(expiry_s, Ordering::Relaxed);
        self.certificate_expires.set(expiry_s as f64);
    }

    /// Returns the time at which the first certificate expires, in seconds since 1970.
    pub fn certificate_expiry_s(&self) -> i64 {
        self.certificate_expiry_s.load(Ordering::Relaxed)
    }

    /// Counts a finished repair.
    pub fn repaired(&self, figures: Figures) {
        self.repairs.increment(1);
        self.repair_rows.increment(figures.rows);
        self.repair_row_bytes.increment(figures.row_bytes);
        self.repair_requests.increment(figures.requests);
    }

    /// Counts an answered HTTP request. A probe that finds the node not ready has not failed.
    pub fn request(&self, method: &Method, status: StatusCode, is_probe: bool) {
        let method = METHODS.iter().position(|name| *name == method.as_str()).unwrap_or(METHODS.len() - 1);
        let class = usize::from(status.as_u16() / 100).clamp(2, 5) - 2;
        self.requests[method * CLASSES.len() + class].increment(1);
        if status.is_server_error() && !is_probe {
            self.load.failed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns all metrics as text.
    pub fn render(&self) -> String {
        self.memory_bytes.set(process_bytes("VmRSS:").unwrap_or(0) as f64);
        let mut text = self.handle.render() + &self.load.render() + &self.backups.render();
        for (former, name) in FORMER_NAMES {
            let lines = text.lines().filter(|line| line.split(' ').take(3).any(|word| word == name));
            let copy: String = lines.map(|line| line.replacen(name, former, 1) + "\n").collect();
            text += &copy;
        }
        text
    }

    /// Aggregates recent values, which limits their memory. Must be called about once a second.
    pub fn aggregate(&self) {
        self.handle.run_upkeep();
    }
}

/// Returns a size in `/proc/self/status`; `None` on a system without that file.
pub(crate) fn process_bytes(field: &str) -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"))?;
    size.trim().parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

/// Returns the metrics of the links to the other data nodes, as text. They are not registered,
/// because a node may leave.
pub fn of_links(links: &[Link]) -> String {
    let mut text = String::new();
    let mut add = |name: &str, help: &str, value: &dyn Fn(&Link) -> f64| {
        text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        for link in links {
            // Names of nodes need no escapes.
            writeln!(text, "{name}{{peer=\"{}\"}} {}", link.to, value(link))
                .expect("a string takes all text");
        }
    };
    let seconds = |ms: Option<f64>| ms.map_or(f64::INFINITY, |ms| ms / 1e3);
    add("meridian_peer_round_trip_seconds", "Round-trip time to another data node", &|link| {
        seconds(link.round_trip_ms)
    });
    add(
        "meridian_peer_behind_seconds",
        "Age of the oldest write of another data node that this one may lack",
        &|link| seconds(link.behind_ms.map(|ms| ms as f64)),
    );
    text
}

/// Returns the metrics of the connections to peers, as text. Counters begin at 0 with each
/// connection.
pub fn of_paths(paths: &[(String, PathStats)]) -> String {
    let mut text = String::new();
    let mut add = |name: &str, kind: &str, help: &str, value: fn(&PathStats) -> u64| {
        text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (peer, path) in paths {
            writeln!(text, "{name}{{peer=\"{peer}\"}} {}", value(path)).expect("a string takes all text");
        }
    };
    let help = "Packets sent to a peer; it begins at 0 with each connection";
    add("meridian_peer_packets_sent_total", "counter", help, |path| path.sent_packets);
    let help = "Lost packets for a peer; it begins at 0 with each connection";
    add("meridian_peer_packets_lost_total", "counter", help, |path| path.lost_packets);
    let help = "Bytes that this node may send to a peer in one round trip";
    add("meridian_peer_congestion_window_bytes", "gauge", help, |path| path.cwnd);
    text
}

/// Sets the metric whose labels describe the node.
fn set_info(name: &str, region: &str, zone: &str) {
    describe_gauge!("meridian_info", "Always 1; the labels have the node's name, location and version");
    let labels = [("version", env!("CARGO_PKG_VERSION")), ("node", name), ("region", region), ("zone", zone)];
    let labels: Vec<Label> = labels.into_iter().map(|(key, is)| Label::new(key, is.to_string())).collect();
    gauge!("meridian_info", labels).set(1.0);
}
