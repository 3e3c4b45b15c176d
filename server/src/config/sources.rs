//! Sources of options: the command line, variables and the config file. All values are texts here.

use super::given::{ConfigError, Given, Source, invalid};
use super::options::{Kind, OPTIONS, VARIABLE_PREFIX};
use clap::ArgMatches;
use meridian_api::input;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Option with the path of the config file. It is not in the table.
pub(super) const CONFIG: &str = "config";
/// Variables with the same prefix that are not options of a node.
const OTHER_VARIABLES: [&str; 10] = [
    "MERIDIAN_CONFIG",
    "MERIDIAN_ENDPOINT",
    "MERIDIAN_ENDPOINTS",
    "MERIDIAN_TOKEN",
    "MERIDIAN_CA_FILE",
    "MERIDIAN_BIN",
    "MERIDIAN_TOOLS",
    "MERIDIAN_FENCE",
    "MERIDIAN_ITEM",
    "MERIDIAN_ATTEMPTS",
];
/// Options whose empty variable is an error, because the default would do harm unnoticed. Other
/// empty variables count as not set.
const NEVER_EMPTY: [&str; 2] = ["name", "require-token"];
/// Maximum size of the config file, in bytes. A larger one is an error.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the options that the command line sets.
pub(super) fn from_command_line(matches: &ArgMatches) -> impl Iterator<Item = Given> {
    OPTIONS.iter().filter_map(|spec| {
        let texts = matches.get_many::<String>(spec.name)?.flat_map(|text| items(spec.kind, text)).collect();
        Some(Given { spec, texts, from: Source::CommandLine })
    })
}

/// Splits the value of a list. A value without items stays, and is refused later.
fn items(kind: Kind, text: &str) -> Vec<String> {
    let items: Vec<String> = input::list(text).map(String::from).collect();
    if kind == Kind::List && !items.is_empty() { items } else { vec![text.into()] }
}

/// Returns the names and values of all variables that start with [`VARIABLE_PREFIX`].
pub(super) fn variables(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, ConfigError> {
    let environment =
        environment.into_iter().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    let mine = environment.filter(|(name, _)| name.starts_with(VARIABLE_PREFIX));
    mine.map(|(name, value)| utf8_variable(name, value)).collect()
}

/// Returns a warning for each `MERIDIAN_*` variable that no command reads.
pub fn unknown_variables(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Vec<String> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let all = environment.into_iter().map(|(name, value)| (text(name), text(value)));
    unknown(&all.filter(|(name, _)| name.starts_with(VARIABLE_PREFIX)).collect::<Vec<_>>())
}

/// Returns a warning for each variable that is not an option.
pub(super) fn unknown(variables: &[(String, String)]) -> Vec<String> {
    let is_option = |name: &str| OPTIONS.iter().any(|spec| spec.has_variable(name));
    let names =
        variables.iter().filter(|(name, value)| !is_service_link(name, value)).map(|(name, _)| name.as_str());
    let unknown = names.filter(|name| !is_option(name) && !OTHER_VARIABLES.contains(name));
    unknown.map(|name| format!("unknown variable {name} is ignored")).collect()
}

/// True for the variables that Kubernetes sets for a service whose name begins with `meridian`.
/// `MERIDIAN_PORT=7480` is not one of them.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_link = value.starts_with("tcp://") || value.starts_with("udp://");
    name.contains("_SERVICE_") || name.contains("_PORT_") || name.ends_with("_PORT") && is_link
}

fn utf8_variable(name: String, value: OsString) -> Result<(String, String), ConfigError> {
    let spec = OPTIONS.iter().find(|spec| spec.has_variable(&name));
    match value.into_string() {
        Ok(value) => Ok((name, value)),
        Err(value) => Err(ConfigError::InvalidValue {
            option: spec.map_or_else(|| format!("--{CONFIG}"), |spec| format!("--{}", spec.name)),
            value: format!("{value:?}"),
            from: Source::Variable(name),
            accepts: "UTF-8".into(),
        }),
    }
}

/// Returns the options that variables set.
pub(super) fn from_variables(variables: &[(String, String)]) -> impl Iterator<Item = Given> {
    variables.iter().filter_map(|(name, value)| {
        let spec = OPTIONS.iter().find(|spec| spec.has_variable(name))?;
        // The present name of an option overrides its former one.
        if *name != spec.variable() && variables.iter().any(|(other, _)| *other == spec.variable()) {
            return None;
        }
        let texts = match spec.kind {
            Kind::List => input::list(value).map(String::from).collect(),
            _ if value.trim().is_empty() && !NEVER_EMPTY.contains(&spec.name) => return None,
            _ => vec![value.clone()],
        };
        Some(Given { spec, texts, from: Source::Variable(name.clone()) })
    })
}

/// Returns the path of the config file, if the command line or the variable sets it.
pub(super) fn file_path<'a>(matches: &'a ArgMatches, variables: &'a [(String, String)]) -> Option<&'a Path> {
    let variable = variables.iter().find(|(name, _)| name == "MERIDIAN_CONFIG").map(|(_, path)| path);
    matches.get_one::<String>(CONFIG).or(variable.filter(|path| !path.is_empty())).map(Path::new)
}

/// Returns the options that the config file sets.
///
/// # Errors
/// The file cannot be read, is not TOML, or has an unknown or duplicate field.
pub(super) fn read_file(path: &Path) -> Result<Vec<Given>, ConfigError> {
    let text = read_text(path).map_err(|error| ConfigError::Unreadable { path: path.into(), error })?;
    from_toml(path, &text)
}

/// Like [`read_file`], for the text of the file.
pub(super) fn from_toml(path: &Path, text: &str) -> Result<Vec<Given>, ConfigError> {
    let table: toml::Table = toml::from_str(text)
        .map_err(|error| ConfigError::NotToml { path: path.into(), error: Box::new(error) })?;
    let mut given: Vec<Given> = Vec::new();
    for (field, value) in table {
        let one = from_field(path, &field, value)?;
        if given.iter().any(|other| other.spec.name == one.spec.name) {
            return Err(ConfigError::DuplicateField { path: path.into(), field });
        }
        given.push(one);
    }
    Ok(given)
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
    }
    input::text(&bytes).map(String::from).map_err(io::Error::other)
}

/// Converts a field of the file. Its name may have underscores in place of hyphens.
fn from_field(path: &Path, field: &str, value: toml::Value) -> Result<Given, ConfigError> {
    let name = input::word(field).replace('_', "-");
    let Some(spec) = OPTIONS.iter().find(|spec| spec.name == name || spec.former_name() == Some(&name))
    else {
        return Err(ConfigError::UnknownField { path: path.into(), field: field.into() });
    };
    let from = Source::File(path.into());
    let Some(texts) = texts_of(spec.kind, &value) else {
        let found = format!("of type {}", value.type_str());
        return Err(invalid(spec, found, &from, format!("{}: {}", toml_type(spec.kind), spec.accepts)));
    };
    Ok(Given { spec, texts, from })
}

/// Returns the texts of a TOML value, or `None` if it does not have the type of the option.
fn texts_of(kind: Kind, value: &toml::Value) -> Option<Vec<String>> {
    match (kind, value) {
        (_, toml::Value::String(text)) => Some(items(kind, text)),
        (Kind::Number | Kind::Switch, toml::Value::Integer(number)) => Some(vec![number.to_string()]),
        (Kind::Switch, toml::Value::Boolean(on)) => Some(vec![on.to_string()]),
        (Kind::List, toml::Value::Array(texts)) => {
            texts.iter().map(|text| text.as_str().map(String::from)).collect()
        }
        _ => None,
    }
}

fn toml_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "a string",
        Kind::Number => "an integer or a string",
        Kind::Switch => "a boolean",
        Kind::List => "an array of strings",
    }
}

/// Returns the options that variables set, as names and values for a command line.
///
/// # Errors
/// A variable is not UTF-8.
pub fn of_environment(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<(&'static str, String)>, ConfigError> {
    let variables = variables(environment)?;
    let given = from_variables(&variables).flat_map(|given| {
        let name = given.spec.name;
        given.texts.into_iter().map(move |text| (name, text))
    });
    Ok(given.collect())
}
