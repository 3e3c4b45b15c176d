//! The configuration of a node: its options, and where the value of each comes from.
//!
//! - One table (`options`) defines the command line, the `MERIDIAN_*` variables and the config
//!   file.
//! - The command line overrides a variable, a variable overrides the file, the file overrides the
//!   default.
//! - The file is TOML with the names of the table: `data-dir = "data"`, or `data_dir`.
//! - An unknown field or an invalid value is an error that names the option, its source and the
//!   accepted values. An unknown variable is only a warning.
//! - A relative path is relative to the working directory, whatever its source.

mod clean;
mod given;
mod memory;
mod memory_limit;
mod options;
mod parse;
mod sources;
#[cfg(any(test, fuzzing))]
pub(crate) mod decoders;

pub use crate::identity::label;
pub use given::{ConfigError, Source};
pub use memory::MemoryShares;
pub use options::LABEL;
pub use parse::VALUE_BYTES_LIMIT;
pub use sources::{of_environment, unknown_variables};

use crate::peers::CongestionControl;
use clap::{Arg, ArgMatches, Command};
use given::Given;
use meridian_api::cluster::Role;
use meridian_core::base::name::ShardCount;
use meridian_core::cluster::homes::HomeScope;
use meridian_redis::events::EventClasses;
use options::{OPTIONS, OptionSpec};
use sources::{CONFIG, file_path, from_command_line, from_variables, read_file, unknown, variables};
use std::ffi::OsString;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tracing_subscriber::filter::Targets;

/// Size below which a cache gets a warning: its unit was probably left out.
const CACHE_BYTES_USEFUL: usize = 100_000;

/// Configuration of a node. Every value is valid.
#[derive(Clone, Debug)]
pub struct Config {
    /// Data directory.
    pub data_dir: PathBuf,
    /// Name of this node, unique in the cluster.
    pub name: String,
    /// Region of this node.
    pub region: String,
    /// Zone within the region.
    pub zone: Option<String>,
    /// Address for HTTP clients: loopback, without `require_token` or `allow_unauthenticated_http`.
    pub http: SocketAddr,
    /// Address for HTTPS clients, under the same condition.
    pub https: Option<SocketAddr>,
    /// File with the certificate chain for HTTPS. Without it, the node's certificate is used.
    pub https_cert: Option<PathBuf>,
    /// File with the key of `https_cert`. Both are set, or neither.
    pub https_key: Option<PathBuf>,
    /// Address for Redis clients, under the same condition as `http`.
    pub redis: Option<SocketAddr>,
    /// The nodes whose Redis commands run on one node.
    pub redis_home: HomeScope,
    /// Maximum processor time of a Redis script.
    pub redis_script_timeout: Duration,
    /// The classes of keyspace events that the node has in any case.
    pub keyspace_events: EventClasses,
    /// Refuses Redis clients without TLS. Only set with `https`.
    pub redis_requires_tls: bool,
    /// Address for peers: loopback, unless `tls_dir` is set.
    pub peer: SocketAddr,
    /// Address at which peers reach this node, if it is not `peer`.
    pub advertise: Option<String>,
    /// Peer addresses of nodes to join: host and port.
    pub join: Vec<String>,
    /// Congestion control for sending to peers.
    pub congestion_control: CongestionControl,
    /// True if data for other regions is compressed.
    pub compress_between_regions: bool,
    /// Role of this node: with `--gateway` or `--witness` it holds no data.
    pub role: Role,
    /// True if this gateway votes, and keeps the strong keys.
    pub is_witness: bool,
    /// Directory with the node's certificate. Without it, one of the development authority is used.
    pub tls_dir: Option<PathBuf>,
    /// Keeps the cluster at the version of the previous release.
    pub holds_version: bool,
    /// Allows clients to cut links between nodes.
    pub faults: bool,
    /// Time that the node adds to the wall clock, in tests.
    pub fault_clock_ahead: Option<Duration>,
    /// A directory that takes the place of the name servers, in tests.
    pub fault_names: Option<PathBuf>,
    /// The names and HTTP ports of the local nodes whose dashboards may use each other.
    pub fault_nodes: Vec<(String, u16)>,
    /// Refuses clients without an access token.
    pub require_token: bool,
    /// Allows an HTTP address that other machines can reach.
    pub allow_unauthenticated_http: bool,
    /// Origins of web pages that may use this node, as browsers send them.
    pub http_cors_origins: Vec<String>,
    /// Maximum number of open HTTP connections.
    pub http_connections_max: usize,
    /// Maximum bytes of memory for the bodies of HTTP requests and answers.
    pub http_bytes_in_flight_max: usize,
    /// Maximum time for the headers of an HTTP request.
    pub http_header_timeout: Duration,
    /// Time after which an idle HTTP connection is closed.
    pub http_idle_timeout: Duration,
    /// Maximum time for the body of an HTTP request.
    pub http_body_timeout: Duration,
    /// Maximum size of a value, in bytes: at most [`VALUE_BYTES_LIMIT`].
    pub value_bytes_max: usize,
    /// Free bytes on the disk below which writes are refused, and deltas from peers wait.
    pub disk_reserve_bytes: u64,
    /// The memory of the node, and its shares.
    pub memory: MemoryShares,
    /// Bytes of memory for caching data from the disk.
    pub cache_bytes: usize,
    /// Maximum size of all strong keys and leases, in bytes.
    pub strong_bytes_max: u64,
    /// Bytes of deltas that the log keeps although every node has them.
    pub log_keep_bytes: u64,
    /// Maximum size of the log, in bytes.
    pub log_bytes_max: u64,
    /// A quarter of `erase-after`. The history has two such steps, the compaction may wait for one,
    /// and take one.
    pub erase_step: Option<Duration>,
    /// Maximum average number of bytes that repairs fetch per second.
    pub repair_bytes_per_second: Option<u64>,
    /// Maximum average number of bytes per second that a node fetches of shards which move to it.
    pub move_bytes_per_second: Option<u64>,
    /// Time in which all data is read and checked once.
    pub scrub_interval: Duration,
    /// Time for which the deletion of an expired key waits for a holder that is away.
    pub expiry_grace: Duration,
    /// Time after which a gateway that is away is no member any more.
    pub gateway_grace: Duration,
    /// Time for which a node without data looks for one that has the data.
    pub bootstrap_timeout: Duration,
    /// Number of shards, fixed when the cluster is created.
    pub shards: ShardCount,
    /// The log level of each module.
    pub log: Targets,
    /// Writes the log as JSON.
    pub logs_json: bool,
    /// Logs each request of a client.
    pub logs_requests: bool,
    /// The name of each option, and its value as `meridian config` prints it.
    pub texts: Vec<(&'static str, String)>,
}

/// Values of all options with their sources. Every value is valid, but the data directory may be
/// missing.
#[derive(Debug)]
pub struct Settings {
    given: Vec<Given>,
    config: Config,
    warnings: Vec<String>,
}

/// Returns the command-line definition of `meridian start`.
pub fn start_command() -> Command {
    Command::new("start").about("Runs a node until Ctrl-C or SIGTERM").args(arguments()).after_help(
        "Each option can also be set by a variable, like MERIDIAN_DATA_DIR=./data, or in a TOML file:\n  \
         data-dir = \"./data\"\n  \
         join = [\"127.0.0.1:7481\", \"127.0.0.1:7483\"]\n\
         The command line overrides the variables, and the variables override the file.\n\
         Sizes and times may have units, like 512MiB, 1GB, 30s or 1h30m. A time needs its unit, unless\n\
         the name of the option ends in -ms or -hours. Names of nodes, regions and zones are read in\n\
         lower case. An address to listen on is an IP address or localhost, with a port. In a path, ~/\n\
         is the home directory. An empty variable counts as not set, but it empties a list, and\n\
         MERIDIAN_NAME and MERIDIAN_REQUIRE_TOKEN must not be empty.\n\n\
         Examples:\n  \
         meridian start --data-dir ./data\n  \
         meridian start --data-dir ./data2 --name n2 --http 127.0.0.1:7482 --peer 127.0.0.1:7483 --join 127.0.0.1:7481\n  \
         meridian start --data-dir ./gateway --name g1 --http 127.0.0.1:7490 --peer 127.0.0.1:7491 --gateway --join 127.0.0.1:7481\n  \
         meridian start --config meridian.toml --log debug",
    )
}

/// Returns the command-line definition of `meridian config`.
pub fn config_command() -> Command {
    Command::new("config")
        .about("Prints the value of each option of `meridian start`, and where it comes from")
        .args(arguments())
        .after_help(
            "Examples:\n  \
             meridian config\n  \
             meridian config --config meridian.toml\n  \
             MERIDIAN_HTTP=127.0.0.1:9000 meridian config --name n2",
        )
}

/// Determines the value of each option from the command line, the environment, the config file and
/// the defaults.
///
/// # Errors
/// An invalid value, an unknown field, or a file that cannot be read. A missing data directory is
/// reported by [`Settings::config`].
pub fn resolve(
    matches: &ArgMatches,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Settings, ConfigError> {
    let variables = variables(environment)?;
    let mut given = match file_path(matches, &variables) {
        Some(path) => read_file(path)?,
        None => Vec::new(),
    };
    given.extend(from_variables(&variables));
    given.extend(from_command_line(matches));
    // The last source that sets an option overrides the others.
    let mut effective = Vec::new();
    for spec in OPTIONS {
        let last = given.iter().rposition(|given| given.spec.name == spec.name);
        effective.push(last.map_or_else(|| Given::default_of(spec), |index| given.remove(index)));
    }
    lower_value_default(&mut effective)?;
    let config = config_of(&effective)?;
    // The table of `meridian config` shows the size that follows from the memory.
    for cache in
        effective.iter_mut().filter(|given| given.spec.name == "cache-bytes" && given.texts.is_empty())
    {
        cache.texts.push(config.cache_bytes.to_string());
    }
    let mut warnings = unknown(&variables);
    if let bytes @ 1..CACHE_BYTES_USEFUL = config.cache_bytes {
        warnings.push(format!("--cache-bytes is only {bytes} bytes: for more, add a unit, like 512MiB"));
    }
    Ok(Settings { given: effective, config, warnings })
}

impl Settings {
    /// Returns warnings for the user.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the configuration of a node that is about to start.
    ///
    /// # Errors
    /// [`ConfigError::NoDataDir`] and [`ConfigError::BodyMemoryTooSmall`].
    pub fn config(self) -> Result<Config, ConfigError> {
        let in_flight = self.config.http_bytes_in_flight_max;
        let value = self.config.value_bytes_max;
        if in_flight < value {
            return Err(ConfigError::BodyMemoryTooSmall { in_flight, value });
        }
        if self.config.data_dir.as_os_str().is_empty() {
            return Err(ConfigError::NoDataDir);
        }
        Ok(self.config)
    }
}

/// Formats a table with the name, value and source of each option.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.given.iter().map(|given| given.spec.name.len()).max().unwrap_or_default();
        let values = self.given.iter().map(|given| given.display().chars().count()).max().unwrap_or_default();
        for given in &self.given {
            let name = given.spec.name;
            let value = given.display();
            writeln!(f, "{name:names$}  {value:values$}  {}", given.from)?;
        }
        Ok(())
    }
}

fn arguments() -> impl Iterator<Item = Arg> {
    let help = "TOML file with any of these options";
    let config = Arg::new(CONFIG).long(CONFIG).value_name("FILE").help(help);
    OPTIONS.iter().map(OptionSpec::argument).chain([config])
}

// -- from texts to a configuration ----------------------------------------------------------------

fn config_of(given: &[Given]) -> Result<Config, ConfigError> {
    let memory = memory_of(given)?;
    let config = Config {
        data_dir: maybe(given, "data-dir", parse::directory)?.unwrap_or_default(),
        name: one(given, "name", label)?,
        region: one(given, "region", label)?,
        zone: maybe(given, "zone", label)?,
        http: one(given, "http", parse::parsed)?,
        https: maybe(given, "https", parse::parsed)?,
        https_cert: maybe(given, "https-cert", parse::directory)?,
        https_key: maybe(given, "https-key", parse::directory)?,
        redis: maybe(given, "redis", parse::parsed)?,
        redis_home: one(given, "redis-home", parse::home_scope)?,
        redis_script_timeout: one(given, "redis-script-timeout-ms", parse::script_time)?,
        keyspace_events: maybe(given, "notify-keyspace-events", |text| EventClasses::parse(text.as_bytes()))?
            .unwrap_or_default(),
        redis_requires_tls: one(given, "redis-require-tls", parse::parsed)?,
        peer: one(given, "peer", parse::parsed)?,
        advertise: maybe(given, "advertise", parse::host_and_port)?,
        join: option(given, "join").parse(parse::host_and_port)?,
        congestion_control: one(given, "congestion-control", CongestionControl::of_name)?,
        compress_between_regions: one(given, "compress-between-regions", parse::parsed)?,
        role: if one(given, "gateway", parse::parsed)? || one(given, "witness", parse::parsed)? {
            Role::Gateway
        } else {
            Role::Data
        },
        is_witness: one(given, "witness", parse::parsed)?,
        tls_dir: maybe(given, "tls-dir", parse::directory)?,
        holds_version: one(given, "hold-version", parse::parsed)?,
        faults: one(given, "faults", parse::parsed)?,
        fault_clock_ahead: maybe(given, "fault-clock-ahead", parse::duration)?,
        fault_names: maybe(given, "fault-names", parse::directory)?,
        fault_nodes: option(given, "fault-nodes").parse(parse::name_and_port)?,
        require_token: one(given, "require-token", parse::parsed)?,
        allow_unauthenticated_http: one(given, "allow-unauthenticated-http", parse::parsed)?,
        http_cors_origins: option(given, "http-cors-origins").parse(parse::origin)?,
        http_connections_max: one(given, "http-connections-max", parse::connections)?,
        http_bytes_in_flight_max: one(given, "http-bytes-in-flight-max", parse::memory_min_1)?,
        http_header_timeout: one(given, "http-header-timeout-ms", parse::milliseconds)?,
        http_idle_timeout: one(given, "http-idle-timeout-ms", parse::milliseconds)?,
        http_body_timeout: one(given, "http-body-timeout-ms", parse::milliseconds)?,
        value_bytes_max: one(given, "value-bytes-max", parse::value_bytes)?,
        disk_reserve_bytes: one(given, "disk-reserve-bytes", parse::parsed)?,
        memory,
        cache_bytes: maybe(given, "cache-bytes", parse::parsed)?.unwrap_or(memory::cache_bytes(memory.all)),
        strong_bytes_max: one(given, "strong-bytes-max", parse::strong_bytes)?,
        log_keep_bytes: one(given, "log-keep-bytes", parse::parsed)?,
        log_bytes_max: one(given, "log-bytes-max", parse::parsed)?,
        erase_step: maybe(given, "erase-after", |text| {
            parse::duration(text).filter(|time| time.as_secs() > 0)
        })?
        .map(|time| time / 4),
        repair_bytes_per_second: maybe(given, "repair-bytes-per-second", parse::bytes_min_1)?,
        move_bytes_per_second: maybe(given, "move-bytes-per-second", parse::bytes_min_1)?,
        scrub_interval: one(given, "scrub-interval-hours", parse::hours)?,
        gateway_grace: one(given, "gateway-grace", parse::duration)?,
        expiry_grace: one(given, "expiry-grace", parse::duration)?,
        bootstrap_timeout: one(given, "bootstrap-timeout-ms", parse::milliseconds)?,
        shards: one(given, "shards", parse::shards)?,
        log: one(given, "log", parse::filter)?,
        logs_json: one(given, "log-format", parse::is_json)?,
        logs_requests: one(given, "log-requests", parse::parsed)?,
        texts: given.iter().map(|given| (given.spec.name, given.display())).collect(),
    };
    check_addresses(&config, given)?;
    check_https(&config, given)?;
    check_redis(&config, given)?;
    if config.fault_clock_ahead.is_some() && !config.faults {
        return Err(option(given, "faults").invalid(false, "true, because --fault-clock-ahead is set"));
    }
    Ok(config)
}

/// Lowers the default of `value-bytes-max` to the memory for bodies, which must hold one value.
fn lower_value_default(given: &mut [Given]) -> Result<(), ConfigError> {
    let bytes = one(given, "http-bytes-in-flight-max", parse::memory_min_1)?.min(VALUE_BYTES_LIMIT);
    let is_default =
        |it: &&mut Given| it.spec.name == "value-bytes-max" && matches!(it.from, Source::Default);
    given.iter_mut().filter(is_default).for_each(|value| value.texts = vec![bytes.to_string()]);
    Ok(())
}

fn memory_of(given: &[Given]) -> Result<MemoryShares, ConfigError> {
    let is_default = |name| matches!(option(given, name).from, Source::Default);
    // A node starts in a smaller container too.
    let bytes_min = if is_default("memory-bytes") { 0 } else { memory::MEMORY_BYTES_MIN };
    let all = one(given, "memory-bytes", |text| parse::parsed(text).filter(|bytes| *bytes >= bytes_min))?;
    let bodies = one(given, "http-bytes-in-flight-max", parse::memory_min_1)?;
    Ok(MemoryShares::of(all, (!is_default("http-bytes-in-flight-max")).then_some(bodies)))
}

/// Checks that an address which other machines can reach is protected.
fn check_addresses(config: &Config, given: &[Given]) -> Result<(), ConfigError> {
    let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
    let http = is_loopback(config.http);
    let peer = is_loopback(config.peer);
    if !http && !config.require_token && !config.allow_unauthenticated_http {
        return Err(option(given, "http").invalid(
            config.http,
            "a loopback address, like 127.0.0.1:7480, unless --require-token is set. With \
             --allow-unauthenticated-http anyone who can reach the address can read and write all data",
        ));
    }
    if !peer && config.tls_dir.is_none() {
        return Err(option(given, "peer").invalid(
            config.peer,
            "a loopback address, like 127.0.0.1:7481, unless --tls-dir is set: create certificates with \
             `meridian tls init` and `meridian tls issue`",
        ));
    }
    if config.peer.ip().is_unspecified() && config.advertise.is_none() {
        let accepts = "the address of one interface, unless --advertise is set to the address that peers use";
        return Err(option(given, "peer").invalid(config.peer, accepts));
    }
    if config.fault_names.is_some() && !config.faults {
        return Err(option(given, "faults").invalid(false, "true, because --fault-names is set"));
    }
    if !config.fault_nodes.is_empty() && !config.faults {
        return Err(option(given, "faults").invalid(false, "true, because --fault-nodes is set"));
    }
    if config.faults && !(http && peer) {
        return Err(option(given, "faults")
            .invalid(true, "false, because --http or --peer is not a loopback address"));
    }
    Ok(())
}

/// Checks that the options for HTTPS are complete, and that its address is protected.
fn check_https(config: &Config, given: &[Given]) -> Result<(), ConfigError> {
    for (name, needed) in [("https-cert", "https-key"), ("https-key", "https-cert"), ("https-cert", "https")]
    {
        let set = option(given, name);
        if !set.texts.is_empty() && option(given, needed).texts.is_empty() {
            return Err(set.invalid(set.display(), format!("--{needed} to be set too")));
        }
    }
    let Some(address) = config.https.filter(|address| !address.ip().to_canonical().is_loopback()) else {
        return Ok(());
    };
    if !config.require_token && !config.allow_unauthenticated_http {
        return Err(option(given, "https").invalid(
            address,
            "a loopback address, like 127.0.0.1:7443, unless --require-token is set. With \
             --allow-unauthenticated-http anyone who can reach the address can read and write all data",
        ));
    }
    if config.faults {
        return Err(option(given, "faults").invalid(true, "false, because --https is not a loopback address"));
    }
    Ok(())
}

/// Checks that the address for Redis clients is protected.
fn check_redis(config: &Config, given: &[Given]) -> Result<(), ConfigError> {
    if config.redis_requires_tls && config.https.is_none() {
        return Err(option(given, "redis-require-tls").invalid(true, "--https to be set too"));
    }
    match config.redis.filter(|address| !address.ip().to_canonical().is_loopback()) {
        Some(address) if !config.require_token && !config.allow_unauthenticated_http => {
            Err(option(given, "redis").invalid(
                address,
                "a loopback address, like 127.0.0.1:6379, unless --require-token is set. With \
                 --allow-unauthenticated-http anyone who can reach the address can read and write all data",
            ))
        }
        Some(_) if config.faults => {
            Err(option(given, "faults").invalid(true, "false, because --redis is not a loopback address"))
        }
        _ => Ok(()),
    }
}

fn one<T>(given: &[Given], name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<T, ConfigError> {
    Ok(maybe(given, name, parse)?.expect("the table has a default for it"))
}

fn maybe<T>(
    given: &[Given],
    name: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, ConfigError> {
    Ok(option(given, name).parse(parse)?.pop())
}

fn option<'a>(given: &'a [Given], name: &str) -> &'a Given {
    given.iter().find(|given| given.spec.name == name).expect("it is in the table")
}

#[cfg(test)]
mod manual;
#[cfg(test)]
mod tests;
