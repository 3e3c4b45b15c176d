//! The table of a node's options. The command line, the `MERIDIAN_*` variables and the config file
//! are all derived from it, so each of them has every option.

use crate::planted::planted;
use clap::{Arg, ArgAction};
use meridian_core::base::planted::Bug;

/// Prefix of an option's variable: `http` is `MERIDIAN_HTTP`.
pub(super) const VARIABLE_PREFIX: &str = "MERIDIAN_";

/// Names that options had in an earlier release, each with the present one. They work wherever
/// that does, and the help does not show them.
const FORMER_NAMES: [(&str, &str); 3] = [
    ("deep-check-hours", "scrub-interval-hours"),
    ("refill-timeout-ms", "bootstrap-timeout-ms"),
    ("http-cors-origin", "http-cors-origins"),
];

/// Type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A string, in the file too.
    Text,
    /// A number. In the file it is a string if it has a unit.
    Number,
    /// `true` or `false`. On the command line the option without a value is `true`.
    Switch,
    /// Several strings: separated by commas, repeated on the command line, or an array in the file.
    List,
}

/// One option of a node.
#[derive(Debug)]
pub(super) struct OptionSpec {
    /// Name on the command line and in the file. In capitals, with underscores and after
    /// [`VARIABLE_PREFIX`] it is the variable.
    pub(super) name: &'static str,
    /// Placeholder of the value in the help. It also selects the forms that `clean` accepts.
    pub(super) value: &'static str,
    /// Type of the value.
    pub(super) kind: Kind,
    /// Default value. `None` is *not set*.
    pub(super) default: Option<&'static str>,
    /// Description in the help.
    pub(super) help: &'static str,
    /// Accepted values: the end of "expected …".
    pub(super) accepts: &'static str,
}

impl OptionSpec {
    const fn new(name: &'static str, value: &'static str, kind: Kind, default: Option<&'static str>) -> Self {
        OptionSpec { name, value, kind, default, help: "", accepts: "" }
    }

    const fn describe(self, help: &'static str, accepts: &'static str) -> Self {
        OptionSpec { help, accepts, ..self }
    }

    /// Returns the name of the option's variable.
    pub(super) fn variable(&self) -> String {
        variable(self.name)
    }

    /// True if a variable sets this option.
    pub(super) fn has_variable(&self, wanted: &str) -> bool {
        self.variable() == wanted || self.former_name().is_some_and(|name| variable(name) == wanted)
    }

    /// Returns the name that the option had in an earlier release.
    pub(super) fn former_name(&self) -> Option<&'static str> {
        let names = FORMER_NAMES.into_iter().find(|(_, name)| *name == self.name);
        names.map(|(former, _)| former).filter(|_| !planted().has(Bug::FormerNameUnknown))
    }

    /// Returns the option's definition for the command line.
    pub(super) fn argument(&self) -> Arg {
        let default = self.default.map(|default| format!(" [default: {default}]")).unwrap_or_default();
        let help = format!("{}{default}", self.help);
        let arg =
            Arg::new(self.name).long(self.name).aliases(self.former_name()).value_name(self.value).help(help);
        match self.kind {
            Kind::Text | Kind::Number => arg.action(ArgAction::Set),
            Kind::List => arg.action(ArgAction::Append),
            Kind::Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        }
    }
}

fn variable(name: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Syntax of the name of a node, a region or a zone.
pub const LABEL: &str = "1 to 63 characters of a-z 0-9 -, not starting with -";
const MILLISECONDS: &str = "milliseconds from 1 to 3600000, or a time like 30s";

/// All options of a node, in the order of the help.
pub(super) const OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("data-dir", "DIR", Kind::Text, None)
        .describe("Directory for the node's data (required); created if it does not exist", "a directory"),
    OptionSpec::new("name", "NAME", Kind::Text, Some("n1"))
        .describe("Name of this node, unique in the cluster", LABEL),
    OptionSpec::new("region", "REGION", Kind::Text, Some("local"))
        .describe("Region of this node; copies and voters are placed in different regions if possible", LABEL),
    OptionSpec::new("zone", "ZONE", Kind::Text, None)
        .describe("Zone of this node; within a region, copies and voters are placed in different zones if possible", LABEL),
    OptionSpec::new("http", "ADDR", Kind::Text, Some("127.0.0.1:7480"))
        .describe("Address for HTTP clients", "an IP address and a port, like 127.0.0.1:7480 or [::1]:7480"),
    OptionSpec::new("https", "ADDR", Kind::Text, None)
        .describe("Address for HTTPS clients", "an IP address and a port, like 127.0.0.1:7443 or [::1]:7443"),
    OptionSpec::new("https-cert", "FILE", Kind::Text, None)
        .describe("Certificate chain for --https in PEM, instead of the node's certificate", "a file"),
    OptionSpec::new("https-key", "FILE", Kind::Text, None).describe("Private key of --https-cert in PEM", "a file"),
    OptionSpec::new("redis", "ADDR", Kind::Text, None).describe(
        "Address for Redis clients; with --https they may use TLS",
        "an IP address and a port, like 127.0.0.1:6379 or [::1]:6379",
    ),
    OptionSpec::new("redis-home", "NAME", Kind::Text, Some("region")).describe(
        "Where Redis commands run: at this node (node), at one node per region (region), or at one node for all (cluster)",
        "node, region or cluster",
    ),
    OptionSpec::new("redis-script-timeout-ms", "MS", Kind::Number, Some("5000")).describe(
        "Maximum processor time of a Redis script, for which the node's other writes wait; give every data node the same",
        "a number of milliseconds from 1 to 60000",
    ),
    OptionSpec::new("notify-keyspace-events", "CLASSES", Kind::Text, None).describe(
        "Classes of keyspace events for this node's Redis subscribers, besides those of CONFIG SET",
        "letters among KEAg$lshzxetd, like KEA",
    ),
    OptionSpec::new("redis-require-tls", "BOOL", Kind::Switch, Some("false"))
        .describe("Refuse Redis clients without TLS; needs --https", "true or false"),
    OptionSpec::new("peer", "ADDR", Kind::Text, Some("127.0.0.1:7481")).describe(
        "Address for other nodes, over UDP",
        "an IP address and a port, like 127.0.0.1:7481 or [::1]:7481",
    ),
    OptionSpec::new("advertise", "HOST:PORT", Kind::Text, None).describe(
        "Address at which other nodes reach this one, if it is not --peer",
        "a host and a port, like db1.example.org:7481",
    ),
    OptionSpec::new("join", "HOST:PORT", Kind::List, None).describe(
        "Peer address of a node of the cluster to join; repeat it for several nodes",
        "a host and a port, like 127.0.0.1:7481",
    ),
    OptionSpec::new("congestion-control", "NAME", Kind::Text, Some("bbr")).describe(
        "Congestion control for sending to other nodes: bbr, or cubic, which slows down at each lost packet",
        "bbr or cubic",
    ),
    OptionSpec::new("compress-between-regions", "BOOL", Kind::Switch, Some("true"))
        .describe("Compress the data that this node replicates to other regions", "true or false"),
    OptionSpec::new("gateway", "BOOL", Kind::Switch, Some("false"))
        .describe("Hold no data, and forward requests to the nodes that do; needs --join", "true or false"),
    OptionSpec::new("witness", "BOOL", Kind::Switch, Some("false")).describe(
        "Be a gateway that votes and keeps the strong keys, as a third site beside two; needs --join",
        "true or false",
    ),
    OptionSpec::new("tls-dir", "DIR", Kind::Text, None).describe(
        "Directory made by `meridian tls issue` for this node; required beyond one machine",
        "a directory",
    ),
    OptionSpec::new("hold-version", "BOOL", Kind::Switch, Some("false")).describe(
        "Keep the cluster from switching to the new data format, so that the previous release can be put back",
        "true or false",
    ),
    OptionSpec::new("faults", "BOOL", Kind::Switch, Some("false")).describe(
        "Allow PUT /v1/dev/links to cut links between nodes, for tests; loopback only",
        "true or false",
    ),
    OptionSpec::new("fault-names", "DIR", Kind::Text, None).describe(
        "Directory that replaces DNS, for tests: a file for each host lists IP:PORT; needs --faults",
        "the path of a directory",
    ),
    OptionSpec::new("fault-nodes", "NAME=PORT", Kind::List, None).describe(
        "Node on this machine whose dashboard may use this node, and the other way round; needs --faults",
        "the name of a node and its HTTP port, like n2=7481",
    ),
    OptionSpec::new("fault-clock-ahead", "TIME", Kind::Text, None).describe(
        "Time that the node adds to the clock of the machine, for tests; needs --faults",
        "a time from 1ms to 36500d with one of the units ms, s, m, h and d, like 5s",
    ),
    OptionSpec::new("require-token", "BOOL", Kind::Switch, Some("false"))
        .describe("Refuse clients without an access token; see `meridian token`", "true or false"),
    OptionSpec::new("allow-unauthenticated-http", "BOOL", Kind::Switch, Some("false")).describe(
        "Allow an --http, --https or --redis address that other machines can reach, without access control",
        "true or false",
    ),
    OptionSpec::new("http-cors-origins", "ORIGIN", Kind::List, None).describe(
        "Origin of web pages that may use this node; repeat it for several origins",
        "scheme://host or scheme://host:port in lower case, without a path",
    ),
    OptionSpec::new("http-connections-max", "N", Kind::Number, Some("10000"))
        .describe("Maximum number of HTTP and Redis connections", "a number from 1 to 1000000"),
    OptionSpec::new("http-bytes-in-flight-max", "BYTES", Kind::Number, Some("67108864")).describe(
        "Maximum memory for the bodies of HTTP requests and responses",
        "a number of bytes, at least 1",
    ),
    OptionSpec::new("http-header-timeout-ms", "MS", Kind::Number, Some("10000"))
        .describe("Maximum time to receive the headers of an HTTP request", MILLISECONDS),
    OptionSpec::new("http-body-timeout-ms", "MS", Kind::Number, Some("30000"))
        .describe("Maximum time to receive the body of an HTTP request", MILLISECONDS),
    OptionSpec::new("http-idle-timeout-ms", "MS", Kind::Number, Some("75000"))
        .describe("Time after which an idle HTTP connection is closed", MILLISECONDS),
    OptionSpec::new("value-bytes-max", "BYTES", Kind::Number, Some("8388608"))
        .describe("Maximum size of a value; the default is lowered to http-bytes-in-flight-max", "a number of bytes from 1 to 8388608"),
    OptionSpec::new("disk-reserve-bytes", "BYTES", Kind::Number, Some("268435456"))
        .describe("Free disk space below which writes are refused", "a number of bytes"),
    OptionSpec::new("strong-bytes-max", "BYTES", Kind::Number, Some("268435456")).describe(
        "Maximum size of all strong keys and leases; give every data node and witness the same",
        "a number of bytes, at least 1048576",
    ),
    OptionSpec::new("memory-bytes", "BYTES", Kind::Number, None).describe(
        "Memory that caches and buffers share; by default the limit of the control group, or the machine's memory",
        "a number of bytes, at least 536870912",
    ),
    OptionSpec::new("cache-bytes", "BYTES", Kind::Number, None).describe(
        "Memory for caching data from the disk; by default 1/16 of memory-bytes, at least 64 MiB",
        "a number of bytes",
    ),
    OptionSpec::new("log-keep-bytes", "BYTES", Kind::Number, Some("1073741824"))
        .describe("Size up to which the change log keeps changes that all nodes have", "a number of bytes"),
    OptionSpec::new("log-bytes-max", "BYTES", Kind::Number, Some("4294967296")).describe(
        "Maximum size of the change log; nodes that lack older changes are repaired",
        "a number of bytes",
    ),
    OptionSpec::new("erase-after", "TIME", Kind::Text, None).describe(
        "Time within which deleted and replaced values leave the disk; give all nodes the same (default: no limit)",
        "a time from 1s to 36500d with one of the units s, m, h and d, like 7d",
    ),
    OptionSpec::new("repair-bytes-per-second", "BYTES", Kind::Number, None)
        .describe("Maximum average rate at which a node catches up, joins and is repaired (default: no limit)", "a number of bytes, at least 1"),
    OptionSpec::new("move-bytes-per-second", "BYTES", Kind::Number, None).describe(
        "Maximum average rate at which a node fetches shards that move to it (default: no limit)",
        "a number of bytes, at least 1",
    ),
    OptionSpec::new("scrub-interval-hours", "HOURS", Kind::Number, Some("24")).describe(
        "Time in which all data on the disk is read and checked once",
        "a number of hours from 1 to 8760",
    ),
    OptionSpec::new("gateway-grace", "TIME", Kind::Text, Some("1m")).describe(
        "Time after which a gateway that is away is dropped from the members; set it on data nodes",
        "a time with a unit, like 1m",
    ),
    OptionSpec::new("expiry-grace", "TIME", Kind::Text, Some("24h")).describe(
        "Time for which the deletion of an expired key waits for a node that is away",
        "a time from 1ms to 36500d with one of the units ms, s, m, h and d, like 24h",
    ),
    OptionSpec::new("bootstrap-timeout-ms", "MS", Kind::Number, Some("30000"))
        .describe("Time for which a node with a damaged database looks for a peer", MILLISECONDS),
    OptionSpec::new("shards", "N", Kind::Number, Some("256")).describe(
        "Number of shards of the cluster; fixed when the cluster is created",
        "a power of two from 1 to 32768",
    ),
    OptionSpec::new("log", "FILTER", Kind::Text, Some("info")).describe(
        "Log level, or levels by module",
        "a level or directives, like info or warn,meridian_server=debug",
    ),
    OptionSpec::new("log-format", "FORMAT", Kind::Text, Some("text"))
        .describe("Format of the log: text, or json with one object a line", "text or json"),
    OptionSpec::new("log-requests", "BOOL", Kind::Switch, Some("false"))
        .describe("Log each request of a client, without headers, query and body", "true or false"),
];
