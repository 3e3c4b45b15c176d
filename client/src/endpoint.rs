//! The address of a node.

use hyper::Uri;
use hyper::http::uri::{Authority, Scheme};
use meridian_api::input;
use std::fmt;
use std::str::FromStr;

/// Usual ports of HTTPS. To guess `http://` for them would send a token in the clear.
const HTTPS_PORTS: [u16; 3] = [443, 7443, 8443];

/// The HTTP address of a node: `http://host:port` or `https://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    authority: Authority,
    is_https: bool,
}

impl Endpoint {
    /// True if connections to this endpoint use TLS.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    fn scheme(&self) -> Scheme {
        if self.is_https { Scheme::HTTPS } else { Scheme::HTTP }
    }

    /// Returns the URI of a path at this endpoint.
    ///
    /// # Errors
    /// The path is invalid or too long for a URI.
    pub(crate) fn uri(&self, path: &str) -> Result<Uri, String> {
        // Everything after a `#` would be cut off, and the request would name another key.
        if path.contains('#') {
            return Err("a path cannot contain `#`: write %23".into());
        }
        let uri = Uri::builder().scheme(self.scheme()).authority(self.authority.clone()).path_and_query(path);
        uri.build().map_err(|error| error.to_string())
    }
}

impl FromStr for Endpoint {
    type Err = String;

    /// Parses `http://host:port`, `https://host:port`, or `host:port` for HTTP.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |cause: &dyn fmt::Display| {
            format!("invalid endpoint {text:?}: expected http://host:port or https://host:port; {cause}")
        };
        let address = input::address(text).map_err(|cause| invalid(&cause))?;
        let is_https = match (address.scheme.as_deref(), address.port) {
            (None, None) => return Err(invalid(&"the port is missing")),
            (None, Some(port)) if HTTPS_PORTS.contains(&port) => {
                return Err(invalid(&"this port is often used for HTTPS, so name the scheme"));
            }
            (None | Some("http"), _) => false,
            (Some("https"), _) => true,
            (Some(_), _) => return Err(invalid(&"the scheme is unknown")),
        };
        let authority = address.authority().parse::<Authority>().map_err(|cause| invalid(&cause))?;
        Ok(Endpoint { authority, is_https })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme(), self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_host_and_a_port() {
        for (text, shown) in [
            ("http://127.0.0.1:7480", "http://127.0.0.1:7480"),
            ("http://node.example:80/", "http://node.example:80"),
            (" localhost:7480 ", "http://localhost:7480"),
            ("HTTPS://node.example", "https://node.example"),
            ("http://[::1]:7480", "http://[::1]:7480"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), shown);
        }
        for text in [
            "",
            "localhost",
            "a:443",
            "http://a:74800",
            "ftp://a:1",
            "http://a:1/v1",
            "http://a:1?x",
            "http://u@a:1",
            "http://a:1#f",
        ] {
            assert!(text.parse::<Endpoint>().unwrap_err().contains("http://host:port"), "{text}");
        }
    }

    #[test]
    fn a_path_is_sent_as_it_is() {
        let endpoint: Endpoint = "http://127.0.0.1:7480".parse().unwrap();
        let uri = endpoint.uri("/v1/kv/b//a%2Fb?type=set").unwrap();
        assert_eq!(uri.to_string(), "http://127.0.0.1:7480/v1/kv/b//a%2Fb?type=set");
        for no_path in ["/v1/kv/b/a b", "/v1/kv/b/a#b", "/v1/kv/b/a?type=set#"] {
            assert!(endpoint.uri(no_path).is_err(), "{no_path}");
        }
    }
}
