//! The access token of a client, which no `Debug` output and no error shows.

use hyper::header::HeaderValue;
use std::fmt;

/// The secret of an access token. It is empty if the client has none.
#[derive(Clone, Default)]
pub(crate) struct Token(String);

impl Token {
    /// Creates a token without the white space and the byte order mark that files add.
    pub(crate) fn new(text: &str) -> Token {
        Token(text.trim_start_matches('\u{feff}').trim().into())
    }

    /// Returns the value of `Authorization`; `None` if the token is empty.
    pub(crate) fn header(&self) -> Result<Option<HeaderValue>, &'static str> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let is_word = self.0.bytes().all(|byte| byte.is_ascii_graphic());
        let value = HeaderValue::try_from(format!("Bearer {}", self.0)).ok().filter(|_| is_word);
        let mut value = value.ok_or("invalid access token: expected only the secret, one word in ASCII")?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "None" } else { "(hidden)" })
    }
}
