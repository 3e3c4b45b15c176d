//! The URL of a server: `redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`.

use meridian_api::input;
use percent_encoding::percent_decode_str;

const PORT_DEFAULT: u16 = 6379;

/// A parsed URL. It cannot be printed, because it has a password.
pub(super) struct RedisUrl {
    pub(super) has_tls: bool,
    /// A name, an IPv4 address, or an IPv6 address in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) database: Option<u32>,
    pub(super) user: Vec<u8>,
    pub(super) password: Vec<u8>,
}

impl RedisUrl {
    /// Parses a URL. An error shows no part of the text.
    pub(super) fn parse(text: &str) -> Result<RedisUrl, String> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let has_tls = match input::word(scheme).as_str() {
            "redis" => false,
            "rediss" => true,
            _ => return Err("it begins with neither redis:// nor rediss://".into()),
        };
        // The last `@` counts, so a password needs no encoding but for `%`.
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        if rest.contains(['?', '#']) {
            return Err("parameters are not supported".into());
        }
        // A single word is the password, as for `redis-cli -u`.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        let address = input::address(address).map_err(|cause| cause.to_string())?;
        let path = Some(path.trim_end_matches('/')).filter(|path| !path.is_empty());
        Ok(RedisUrl {
            has_tls,
            host: address.host.into(),
            port: address.port.unwrap_or(PORT_DEFAULT),
            database: path.map(str::parse).transpose().map_err(|_| "the database is not a number")?,
            user: percent_decode_str(user).collect(),
            password: percent_decode_str(password).collect(),
        })
    }

    /// Returns the host and the port.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_host_and_optional_parts() {
        for (text, expected) in [
            ("redis://cache", (false, "cache:6379", None, "", "")),
            (" REDISS://[::1]/ ", (true, "[::1]:6379", None, "", "")),
            ("redis://a%20b:p%40%25@[::1]:7/12", (false, "[::1]:7", Some(12), "a b", "p@%")),
            ("redis://:a/b#c@d:e@cache/0", (false, "cache:6379", Some(0), "", "a/b#c@d:e")),
            ("redis://secret@cache:1", (false, "cache:1", None, "", "secret")),
        ] {
            let url = RedisUrl::parse(text).unwrap();
            let [user, password] = [&url.user, &url.password].map(|bytes| str::from_utf8(bytes).unwrap());
            assert_eq!((url.has_tls, &*url.address(), url.database, user, password), expected);
        }
        for text in ["a:1", "http://a", "redis://", "redis://u:secret", "redis://a/-1", "redis://a?db=1"] {
            assert!(!RedisUrl::parse(text).err().expect(text).contains("secret"));
        }
    }
}
