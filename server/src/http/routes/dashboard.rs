//! The files of the dashboard. They need no token: the page gets all its data from the API.

use crate::http::answer::{Answer, ApiError, with_body};
use crate::http::exchange::Exchange;
use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};

/// Everything but `connect-src`. Stored values have the page's origin, so `'self'` would let them
/// be scripts. Trusted Types keep the page from loading any further script.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      worker-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";
const PAGE: &str = include_str!("../../../dashboard/index.html");

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../dashboard/", $name)))),*]
    };
}

/// The name and the content of each file below `/dashboard/`.
const FILES: &[(&str, &str)] = files![
    "api.js",
    "create.js",
    "dom.js",
    "editor.js",
    "elements.js",
    "faults.js",
    "format.js",
    "forms.js",
    "history.js",
    "icon.svg",
    "json.js",
    "keys.css",
    "keys.js",
    "load.js",
    "main.js",
    "map.js",
    "opened.js",
    "operations.js",
    "overview.css",
    "overview.js",
    "pattern.js",
    "playground.js",
    "plot.js",
    "replicas.js",
    "status.js",
    "strong.js",
    "style.css",
    "tables.js",
    "values.js",
    "writes.js",
];

/// True if the dashboard has this path.
pub(in crate::http) fn has(path: &str) -> bool {
    path == "/" || file(path).is_some()
}

/// Answers with the page, or with one of its files.
pub(in crate::http) fn respond(exchange: &Exchange<'_>) -> Result<Answer, ApiError> {
    exchange.check_get()?;
    let mut answer = match file(exchange.parts.uri.path()) {
        Some((name, content)) => with_body(StatusCode::OK, content_type(name), content),
        None => with_body(StatusCode::OK, "text/html; charset=utf-8", page(exchange)),
    };
    let others: String = exchange.app.limits.fault_origins().map(|origin| format!(" {origin}")).collect();
    let policy = format!("{POLICY}; connect-src 'self'{others}");
    let headers = answer.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::try_from(policy).expect("the policy is ASCII"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    // After an upgrade, a browser must not mix old files with new ones.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(answer)
}

/// Returns the page. It names two options of the node, so that it need not find them out by
/// requests that are refused and logged.
fn page(exchange: &Exchange<'_>) -> String {
    let token = if exchange.service.access.is_required() { " data-require-token" } else { "" };
    let faults = if exchange.app.limits.fault_nodes.is_some() { " data-faults" } else { "" };
    PAGE.replacen("<body", &format!("<body{token}{faults}"), 1)
}

fn file(path: &str) -> Option<(&'static str, &'static str)> {
    let name = path.strip_prefix("/dashboard/")?;
    FILES.iter().copied().find(|(known, _)| *known == name)
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}
