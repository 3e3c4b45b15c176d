//! Which source overrides which, and the errors for invalid options.

use super::sources::FILE_BYTES_MAX;
use super::*;
use std::fs;
use tempfile::TempDir;

const DATA: [&str; 2] = ["--data-dir", "/data"];

fn settings(args: &[&str], variables: &[(&str, &str)]) -> Result<Settings, ConfigError> {
    let args = ["start"].iter().chain(args);
    let matches = start_command().try_get_matches_from(args).expect("the command line is well formed");
    resolve(&matches, variables.iter().map(|(name, value)| (name.into(), value.into())))
}

fn config(args: &[&str], variables: &[(&str, &str)]) -> Config {
    let args: Vec<&str> = DATA.iter().chain(args).copied().collect();
    settings(&args, variables).and_then(Settings::config).unwrap()
}

fn error(args: &[&str], variables: &[(&str, &str)]) -> String {
    settings(args, variables).expect_err("an error").to_string()
}

/// Returns a config file in a temporary directory, and its path.
fn file(text: &str) -> (TempDir, String) {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("meridian.toml");
    fs::write(&path, text).unwrap();
    (dir, path.to_str().unwrap().into())
}

fn file_error(text: &str) -> String {
    let (_dir, path) = file(text);
    let error = error(&["--config", &path], &[]);
    assert!(error.contains(&path), "it names the file: {error}");
    error
}

#[test]
fn former_names_work_in_every_source() {
    let (_dir, path) = file("deep_check_hours = 2\nrefill-timeout-ms = 5");
    let variables = [("MERIDIAN_DEEP_CHECK_HOURS", "2"), ("MERIDIAN_REFILL_TIMEOUT_MS", "5")];
    let both = [("MERIDIAN_SCRUB_INTERVAL_HOURS", "2"), ("MERIDIAN_DEEP_CHECK_HOURS", "9"), variables[1]];
    for config in [
        config(&["--deep-check-hours=2", "--refill-timeout-ms=5"], &[]),
        config(&["--config", &path], &[]),
        config(&[], &variables),
        config(&[], &both),
    ] {
        assert_eq!((config.scrub_interval.as_secs(), config.bootstrap_timeout.as_millis()), (7_200, 5));
    }
    assert!(file_error("deep-check-hours = 2\nscrub-interval-hours = 3").contains("scrub-interval-hours"));
}

#[test]
fn caches_and_buffers_follow_the_memory_unless_an_option_sets_their_size() {
    let sizes = |words: &[&str]| {
        let config = config(words, &[]);
        [config.cache_bytes, config.memory.replies, config.memory.events].map(|bytes| bytes >> 20)
    };
    assert_eq!(sizes(&["--memory-bytes=512MiB"]), [64, 128, 16]);
    assert_eq!(sizes(&["--memory-bytes=4GiB"]), [256, 1024, 64]);
    let older = ["--memory-bytes=4GiB", "--cache-bytes=1GiB", "--http-bytes-in-flight-max=200MiB"];
    assert_eq!(sizes(&older), [1024, 1024, 200]);
}

#[test]
fn the_defaults_are_as_documented() {
    let config = config(&[], &[]);
    assert_eq!(config.data_dir, PathBuf::from("/data"));
    assert_eq!((config.name.as_str(), config.region.as_str(), config.zone), ("n1", "local", None));
    assert_eq!(config.http.to_string(), "127.0.0.1:7480");
    assert_eq!((config.role, config.join.len()), (Role::Data, 0));
    assert_eq!((config.allow_unauthenticated_http, config.http_cors_origins.len()), (false, 0));
    assert_eq!((config.http_connections_max, config.http_bytes_in_flight_max), (10_000, 64 << 20));
    assert_eq!(config.http_header_timeout, Duration::from_secs(10));
    assert_eq!(config.http_body_timeout, Duration::from_secs(30));
    assert_eq!(config.redis_script_timeout, meridian_redis::lua::TIME_USUAL);
    assert_eq!((config.value_bytes_max, config.disk_reserve_bytes), (8 << 20, 256 << 20));
    assert_eq!((config.log_keep_bytes, config.log_bytes_max), (1 << 30, 4 << 30));
    assert_eq!(
        (config.repair_bytes_per_second, config.move_bytes_per_second, config.scrub_interval),
        (None, None, Duration::from_secs(24 * 60 * 60))
    );
    assert_eq!(
        (config.cache_bytes, config.shards, config.log.to_string().as_str()),
        (memory::cache_bytes(memory::memory_bytes()), ShardCount::DEFAULT, "info")
    );
}

#[test]
fn the_command_line_overrides_variables_and_variables_override_the_file() {
    let text = "name = \"file\"\nregion = \"file\"\nzone = \"file\"\nhttp-connections-max = 7\n";
    let (_dir, path) = file(text);
    let variables = [("MERIDIAN_NAME", "variable"), ("MERIDIAN_REGION", "variable"), ("HOME", "/")];
    let config = config(&["--config", &path, "--name", "line"], &variables);
    assert_eq!((config.name.as_str(), config.region.as_str()), ("line", "variable"));
    assert_eq!((config.zone.as_deref(), config.http_connections_max), (Some("file"), 7));
    assert_eq!(config.log.to_string(), "info");
}

#[test]
fn the_expiry_grace_is_a_time_with_a_unit() {
    assert_eq!(config(&[], &[]).expiry_grace, Duration::from_secs(24 * 60 * 60));
    assert_eq!(config(&["--expiry-grace", "90s"], &[]).expiry_grace, Duration::from_secs(90));
    for wrong in ["24", "0s", "1M", "36501d", ""] {
        let words = error(&["--expiry-grace", wrong], &[]);
        assert!(words.contains("--expiry-grace") && words.contains("like 24h"), "{words}");
    }
}

#[test]
fn a_script_gets_at_most_a_minute() {
    assert_eq!(config(&["--redis-script-timeout-ms=2000"], &[]).redis_script_timeout.as_secs(), 2);
    for wrong in ["60001", "0", "61s"] {
        let words = error(&["--redis-script-timeout-ms", wrong], &[]);
        assert!(words.contains("--redis-script-timeout-ms") && words.contains("60000"), "{words}");
    }
}

#[test]
fn the_congestion_control_is_bbr_or_cubic() {
    assert_eq!(config(&[], &[]).congestion_control, CongestionControl::Bbr);
    assert_eq!(config(&["--congestion-control", "cubic"], &[]).congestion_control, CongestionControl::Cubic);
    assert!(error(&["--congestion-control", "reno"], &[]).contains("expected bbr or cubic"));
}

#[test]
fn a_variable_can_name_the_config_file() {
    let (_dir, path) = file("name = \"one\"\n");
    let (_other_dir, other) = file("name = \"two\"\n");
    assert_eq!(config(&[], &[("MERIDIAN_CONFIG", &path)]).name, "one");
    assert_eq!(config(&["--config", &other], &[("MERIDIAN_CONFIG", &path)]).name, "two");
}

#[test]
fn a_list_replaces_the_list_of_a_weaker_source() {
    let (_dir, path) = file("http-cors-origins = [\"http://a:1\", \"http://b\"]\n");
    let origins = |args: &[&str], variables: &[(&str, &str)]| {
        let args: Vec<&str> = ["--config", &path].iter().chain(args).copied().collect();
        config(&args, variables).http_cors_origins
    };
    assert_eq!(origins(&[], &[]), ["http://a:1", "http://b"]);
    let variable = ("MERIDIAN_HTTP_CORS_ORIGINS", "http://c, https://d");
    assert_eq!(origins(&[], &[variable]), ["http://c", "https://d"]);
    assert_eq!(origins(&[], &[("MERIDIAN_HTTP_CORS_ORIGINS", "")]), [""; 0]);
    let line = ["--http-cors-origins", "http://e", "--http-cors-origins", "http://f"];
    assert_eq!(origins(&line, &[variable]), ["http://e", "http://f"]);
}

#[test]
fn an_unknown_field_is_an_error() {
    let words = file_error("nmae = \"n1\"\n");
    assert!(words.contains("unknown field `nmae`"), "{words}");
    let words = file_error("join-hosts = [\"a:1\"]\n");
    assert!(words.contains("unknown field `join-hosts`"), "{words}");
    let words = file_error("[http]\naddr = 1\n");
    assert!(words.contains("invalid value of type table for --http"), "{words}");
}

#[test]
fn an_unknown_variable_is_a_warning() {
    let warnings = |name| {
        let settings = settings(&DATA, &[(name, "x")]).expect("it is no reason to stop");
        settings.warnings().join("\n")
    };
    assert!(warnings("MERIDIAN_PORT").contains("unknown variable MERIDIAN_PORT is ignored"));
    for fine in [
        "MERIDIAN_SERVICE_HOST",
        "MERIDIAN_PORT_7480_TCP_ADDR",
        "MERIDIAN_ENDPOINTS",
        "MERIDIAN_TOKEN",
        "MERIDIAN_CA_FILE",
        "MERIDIAN_BIN",
        "MERIDIANX",
        "NAME",
        "MERIDIAN_NAME",
    ] {
        assert_eq!(warnings(fine), "", "{fine}");
    }
}

#[test]
fn a_field_may_have_hyphens_or_underscores() {
    let (_dir, path) = file("data_dir = \"/d\"\nhttp_cors_origins = [\"http://a\"]\nvalue-bytes-max = 7\n");
    let config = settings(&["--config", &path], &[]).and_then(Settings::config).unwrap();
    assert_eq!((config.data_dir, config.value_bytes_max), (PathBuf::from("/d"), 7));
    assert_eq!(config.http_cors_origins, ["http://a"]);
    let twice = file_error("data-dir = \"a\"\ndata_dir = \"b\"\n");
    assert!(twice.contains("duplicate field"), "{twice}");
}

#[test]
fn options_of_variables_can_be_passed_on_a_command_line() {
    let variables = [
        ("MERIDIAN_VALUE_BYTES_MAX", "12"),
        ("MERIDIAN_HTTP_CORS_ORIGINS", "http://a,http://b"),
        ("MERIDIAN_FAULTS", "true"),
        ("HOME", "/"),
    ];
    let given = of_environment(variables.map(|(name, value)| (name.into(), value.into()))).unwrap();
    let line: Vec<String> = given.iter().map(|(flag, text)| format!("--{flag}={text}")).collect();
    let line: Vec<&str> = line.iter().map(String::as_str).collect();
    let config = config(&line, &[]);
    assert_eq!((config.value_bytes_max, config.faults), (12, true));
    assert_eq!(config.http_cors_origins, ["http://a", "http://b"]);
}

#[test]
fn an_unreadable_file_is_an_error() {
    let words = error(&["--config", "/no/such.toml"], &[]);
    assert!(words.starts_with("cannot read /no/such.toml: "), "{words}");
    assert!(file_error("name = \n").contains("line 1"));
    assert!(file_error("name = \"a\"\nname = \"b\"\n").contains("duplicate key"));
    assert!(file_error(&"#".repeat((FILE_BYTES_MAX + 1) as usize)).contains("larger than"));
}

#[test]
fn an_error_names_the_option_its_source_and_the_accepted_values() {
    let wanted = "expected an IP address and a port, like 127.0.0.1:7480 or [::1]:7480";
    let line = error(&["--http", "localhost"], &[]);
    assert_eq!(line, format!("invalid value \"localhost\" for --http (command line): {wanted}"));
    let variable = error(&[], &[("MERIDIAN_HTTP", "localhost")]);
    assert_eq!(variable, format!("invalid value \"localhost\" for --http (MERIDIAN_HTTP): {wanted}"));
    let (_dir, path) = file("http = \"localhost\"\n");
    let in_file = error(&["--config", &path], &[]);
    assert_eq!(in_file, format!("invalid value \"localhost\" for --http ({path}): {wanted}"));
}

#[test]
fn a_field_must_have_the_type_of_its_option() {
    for bad in ["name = 1", "shards = true", "allow-unauthenticated-http = []", "http-cors-origins = [1]"] {
        assert!(file_error(bad).contains("invalid value of type"), "{bad}");
    }
    let (_dir, path) = file("allow-unauthenticated-http = true\nshards = 1_024\n");
    let config = config(&["--config", &path], &[]);
    assert_eq!((config.allow_unauthenticated_http, config.shards.get()), (true, 1024));
}

#[test]
fn each_option_accepts_only_valid_values() {
    let long = "x".repeat(64);
    let cases: [(&str, &[&str], &[&str]); 15] = [
        ("data-dir", &["x", "/a/b"], &[""]),
        ("name", &["a", "n-1", "0", &long[1..]], &["", "-a", "a_b", "a.b", "ä", &long]),
        ("region", &["eu-west-1"], &["", "eu;west"]),
        ("zone", &["a", "A"], &["", "a b"]),
        (
            "http",
            &["127.0.0.1:0", "[::1]:7480", "127.9.9.9:1"],
            &["", "7480", "127.0.0.1", "127.0.0.1:65536"],
        ),
        ("http-connections-max", &["1", "1000000"], &["0", "-1", "1000001", "x", "1.5"]),
        ("http-bytes-in-flight-max", &["1", "64MB"], &["0", "0MB"]),
        ("http-header-timeout-ms", &["1", "3600000"], &["0", "3600001", "2h"]),
        ("value-bytes-max", &["1", "8388608"], &["0", "8388609", "9MB"]),
        ("disk-reserve-bytes", &["0"], &["-1", "x"]),
        ("strong-bytes-max", &["1048576", "1GB"], &["0", "1048575", "x"]),
        ("memory-bytes", &["512MiB", "1GB"], &["0", "512", "511MiB", "x"]),
        ("cache-bytes", &["0"], &["-1", "x"]),
        ("shards", &["1", "32768"], &["0", "3", "65536", "x"]),
        ("log", &["off", "warn,meridian_server=debug"], &["", "a=b=c"]),
    ];
    for (option, good, bad) in cases {
        let said = |value: &str| settings(&[&format!("--{option}={value}")], &[]);
        for value in good {
            assert!(said(value).is_ok(), "{option} {value}: {:?}", said(value).err());
        }
        for value in bad {
            let words = said(value).expect_err(value).to_string();
            assert!(
                words.starts_with(&format!("invalid value {value:?} for --{option} (command line): ")),
                "{words}"
            );
        }
    }
}

#[test]
fn an_origin_must_look_as_browsers_send_it() {
    let said = |value: &str| settings(&["--http-cors-origins", value], &[]);
    for good in ["http://localhost:3000", "https://a.example", "http://[::1]:8080", "app://x"] {
        assert!(said(good).is_ok(), "{good}");
    }
    assert_eq!(config(&["--http-cors-origins", "HTTP://A/"], &[]).http_cors_origins, ["http://a"]);
    let bad = ["*", "null", "", "a.example", "http://", "http://a/b"];
    let odd = [
        "http://u@a",
        "http://a?b",
        "http://a#b",
        "http://a b",
        "http://a:",
        "http://a:x",
        "://a",
        "http://*.a",
    ];
    for bad in bad.iter().chain(&odd) {
        assert!(said(bad).is_err(), "{bad}");
    }
}

#[test]
fn an_http_address_beyond_loopback_requires_a_flag() {
    for open in ["0.0.0.0:7480", "[::]:7480", "10.0.0.1:7480"] {
        let words = error(&["--http", open], &[]);
        assert!(words.contains(open) && words.contains("--allow-unauthenticated-http"), "{words}");
        assert!(config(&["--http", open, "--allow-unauthenticated-http"], &[]).allow_unauthenticated_http);
    }
    let allowed = [("MERIDIAN_ALLOW_UNAUTHENTICATED_HTTP", "true")];
    assert!(config(&["--http", "0.0.0.0:1"], &allowed).allow_unauthenticated_http);
    let denied = error(&["--http", "0.0.0.0:1", "--allow-unauthenticated-http=false"], &allowed);
    assert!(denied.contains("loopback"), "{denied}");
    assert!(error(&[], &[("MERIDIAN_ALLOW_UNAUTHENTICATED_HTTP", "2")]).contains("true or false"));
}

#[test]
fn only_a_node_needs_a_data_directory() {
    let nowhere = settings(&[], &[]).unwrap();
    assert!(nowhere.to_string().starts_with("data-dir "), "{nowhere}");
    assert!(nowhere.to_string().contains("not set"), "{nowhere}");
    assert!(matches!(nowhere.config(), Err(ConfigError::NoDataDir)));
}

#[test]
fn the_table_shows_each_value_and_its_source() {
    let (_dir, path) = file("zone = \"a\"\n");
    let table = settings(
        &["--config", &path, "--name", "n2"],
        &[("MERIDIAN_HTTP", "127.0.0.1:9000"), ("MERIDIAN_LOG", "warn")],
    );
    let table = table.unwrap().to_string();
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows.len(), OPTIONS.len());
    for row in [
        vec!["name", "n2", "command", "line"],
        vec!["region", "local", "default"],
        vec!["zone", "a", &path],
        vec!["http", "127.0.0.1:9000", "MERIDIAN_HTTP"],
        vec!["http-cors-origins", "not", "set", "default"],
        vec!["log", "warn", "MERIDIAN_LOG"],
    ] {
        assert!(rows.contains(&row), "{row:?} in\n{table}");
    }
}

#[test]
fn the_help_shows_every_option_with_its_default() {
    let help = start_command().render_long_help().to_string();
    for spec in OPTIONS {
        assert!(help.contains(&format!("--{}", spec.name)), "{}", spec.name);
        let default = spec.default.map(|default| format!("[default: {default}]"));
        assert!(help.contains(&default.unwrap_or_default()), "{}", spec.name);
    }
    start_command().debug_assert();
    config_command().debug_assert();
}

#[test]
fn the_redis_port_needs_protection_beyond_loopback() {
    assert!(error(&["--redis=10.0.0.1:6379"], &[]).contains("--require-token"));
}

#[test]
fn https_needs_both_files_and_protection_beyond_loopback() {
    let beyond = "--https=10.0.0.1:7443";
    assert!(error(&[beyond], &[]).contains("unless --require-token is set"));
    assert!(config(&[beyond, "--require-token"], &[]).https.is_some());
    assert!(config(&[beyond, "--allow-unauthenticated-http"], &[]).https.is_some());
    assert!(error(&[beyond, "--require-token", "--faults"], &[]).contains("--faults"));
    assert!(error(&["--https-cert=a"], &[]).contains("--https-key to be set"));
    assert!(error(&["--https-key=a"], &[]).contains("--https-cert to be set"));
    assert!(error(&["--https-cert=a", "--https-key=a"], &[]).contains("--https to be set"));
}

#[test]
fn a_peer_address_beyond_loopback_requires_a_certificate() {
    let beyond = error(&["--peer", "10.0.0.1:7481"], &[]);
    assert!(beyond.contains("unless --tls-dir is set"), "{beyond}");
    assert!(settings(&["--peer", "10.0.0.1:7481", "--tls-dir", "tls"], &[]).is_ok());
    let everywhere = error(&["--peer", "0.0.0.0:7481", "--tls-dir", "tls"], &[]);
    assert!(everywhere.contains("--advertise"), "{everywhere}");
    let advertised = ["--peer", "0.0.0.0:7481", "--tls-dir", "tls", "--advertise", "db1.example.org:7481"];
    assert_eq!(config(&advertised, &[]).advertise.as_deref(), Some("db1.example.org:7481"));
    let faults = error(&["--peer", "10.0.0.1:7481", "--tls-dir", "tls", "--faults"], &[]);
    assert!(faults.contains("--faults"), "{faults}");
    assert!(config(&["--faults"], &[]).faults);
    let ahead = error(&["--fault-clock-ahead", "5s"], &[]);
    assert!(ahead.contains("because --fault-clock-ahead"), "{ahead}");
}

#[test]
fn join_accepts_only_hosts_with_ports() {
    let joined = config(&["--join", "127.0.0.1:1", "--join", "[::1]:2", "--join", "db1.example.org:3"], &[]);
    assert_eq!(joined.join, ["127.0.0.1:1", "[::1]:2", "db1.example.org:3"]);
    assert_eq!(config(&["--gateway"], &[("MERIDIAN_JOIN", "a:1,b:2")]).join, ["a:1", "b:2"]);
    for wrong in ["db1", ":1", "a:0", "a:65536", "http://a:1", "a:1/x", ""] {
        assert!(error(&["--join", wrong], &[]).contains("a host and a port"), "{wrong}");
    }
}
