//! Query strings. Each path names the parameters it takes: any other is refused, and so is one that
//! is given twice.

use super::answer::ApiError;
use crate::service::request::LIMIT_MAX;
use meridian_api::error::Code;
use meridian_api::kv::from_key64;
use meridian_api::{input, ttl};
use meridian_core::base::expiry::{Lifetime, Ttl};
use percent_encoding::percent_decode;
use serde_json::value::RawValue;
use std::time::Duration;

/// Number of entries in a page without `limit`.
pub(super) const LIMIT_USUAL: usize = 100;

/// The parameters of a request that were not used yet.
#[derive(Debug, Default)]
pub(super) struct Parameters(Vec<(&'static str, Vec<u8>)>);

impl Parameters {
    /// Parses a query string that may have the parameters `known`.
    ///
    /// # Errors
    /// 400 for any other parameter, and for one that is given twice.
    pub(super) fn parse(query: Option<&str>, known: &[&'static str]) -> Result<Self, ApiError> {
        Parameters::of(pairs(query), known)
    }

    /// Accepts names and values that may be the parameters `known`.
    ///
    /// # Errors
    /// As [`Parameters::parse`].
    pub(super) fn of(
        pairs: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
        known: &[&'static str],
    ) -> Result<Self, ApiError> {
        Parameters::of_listed(pairs, known, &[])
    }

    /// Like [`Parameters::of`], but an error does not offer the parameters `refused`, which the
    /// caller knows only to explain why it refuses them.
    pub(super) fn of_listed(
        pairs: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
        known: &[&'static str],
        refused: &[&str],
    ) -> Result<Self, ApiError> {
        let mut found: Vec<(&'static str, Vec<u8>)> = Vec::new();
        for (name, value) in pairs {
            let Some(name) = known.iter().copied().find(|known| known.as_bytes() == name) else {
                let name = String::from_utf8_lossy(&name);
                let listed: Vec<_> = known.iter().copied().filter(|known| !refused.contains(known)).collect();
                let detail = match &listed[..] {
                    [] => format!("unknown parameter `{name}`: this request takes none"),
                    known => format!("unknown parameter `{name}`: this request takes {}", known.join(", ")),
                };
                return Err(ApiError::new(Code::UnknownParameter, detail));
            };
            if found.iter().any(|(found, _)| *found == name) {
                return Err(invalid(format!("the parameter `{name}` is given twice")));
            }
            found.push((name, value));
        }
        Ok(Parameters(found))
    }

    /// True if there are none left.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the bytes of a parameter.
    pub(super) fn bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        let index = self.0.iter().position(|(found, _)| *found == name)?;
        Some(self.0.swap_remove(index).1)
    }

    /// Returns the text of a parameter.
    ///
    /// # Errors
    /// 400 if it is not UTF-8.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, ApiError> {
        let text = self.bytes(name).map(String::from_utf8).transpose();
        text.map_err(|_| invalid(format!("`{name}` must be UTF-8")))
    }

    /// Returns the bytes of a parameter in base64url.
    ///
    /// # Errors
    /// 400 if it is not base64url.
    pub(super) fn base64(&mut self, name: &str) -> Result<Option<Vec<u8>>, ApiError> {
        let decode = |text: Vec<u8>| from_key64(str::from_utf8(&text).ok()?);
        let Some(text) = self.bytes(name) else { return Ok(None) };
        let invalid = || invalid(format!("`{name}` must be base64url: A-Z a-z 0-9 - _"));
        decode(text).ok_or_else(invalid).map(Some)
    }

    /// Returns bytes that are given as text in one parameter, or as base64url in another.
    ///
    /// # Errors
    /// 400 if both are given, or one is not valid.
    pub(super) fn text_or_base64(&mut self, name: &str, name64: &str) -> Result<Option<Vec<u8>>, ApiError> {
        let text = self.text(name)?;
        let bytes = self.base64(name64)?;
        if text.is_some() && bytes.is_some() {
            return Err(invalid(format!("use `{name}` or `{name64}`, not both")));
        }
        Ok(text.map(String::into_bytes).or(bytes))
    }

    /// Returns a boolean parameter: false if it is not given.
    ///
    /// # Errors
    /// 400 if it is neither `true` nor `false`.
    pub(super) fn flag(&mut self, name: &str) -> Result<bool, ApiError> {
        let flag = self.text(name)?.map_or(Ok(false), |text| input::boolean(&text));
        flag.map_err(|cause| invalid(format!("`{name}` must be true or false; {cause}")))
    }

    /// Returns the parameter `cursor`. An empty one asks for the first page, like none.
    pub(super) fn cursor(&mut self) -> Option<Vec<u8>> {
        self.bytes("cursor").filter(|cursor| !cursor.is_empty())
    }

    /// Returns the parameter `limit`: the maximum number of entries in a page.
    ///
    /// # Errors
    /// 400 if it is not a number from 1 to 1,000.
    pub(super) fn limit(&mut self) -> Result<Option<usize>, ApiError> {
        let Some(text) = self.bytes("limit") else { return Ok(None) };
        let digits =
            String::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        let limit = digits.and_then(|text| text.parse().ok()).filter(|limit| (1..=LIMIT_MAX).contains(limit));
        limit.map(Some).ok_or_else(|| invalid(format!("`limit` must be a number from 1 to {LIMIT_MAX}")))
    }

    /// Returns the lifetime that the parameter `ttl` or `initial_ttl` gives to a key.
    ///
    /// # Errors
    /// 400 if both are given, or one is not valid.
    pub(super) fn lifetime(&mut self) -> Result<Lifetime, ApiError> {
        match (self.ttl("ttl")?, self.ttl("initial_ttl")?) {
            (None, None) => Ok(Lifetime::Usual),
            (Some(ttl), None) => Ok(Lifetime::Ttl(ttl)),
            (None, Some(initial)) => Ok(Lifetime::Keep(Some(initial))),
            (Some(_), Some(_)) => Err(invalid("use `ttl` or `initial_ttl`, not both".to_owned())),
        }
    }

    fn ttl(&mut self, name: &str) -> Result<Option<Ttl>, ApiError> {
        self.text(name)?.map(|text| time_to_live(name, &text).map_err(invalid)).transpose()
    }

    /// Returns a duration, like `500ms`. A number alone counts in `bare_unit`.
    ///
    /// # Errors
    /// 400 if it is not a duration.
    pub(super) fn duration(
        &mut self,
        name: &str,
        bare_unit: Option<Duration>,
    ) -> Result<Option<Duration>, ApiError> {
        let duration = self.text(name)?.map(|text| input::duration(&text, bare_unit)).transpose();
        duration.map_err(|cause| invalid(format!("`{name}` must be a time, like 500ms or 5s; {cause}")))
    }
}

/// Returns the bytes of a parameter in a query string.
pub(super) fn get(query: Option<&str>, name: &str) -> Option<Vec<u8>> {
    pairs(query).find(|(found, _)| found == name.as_bytes()).map(|(_, value)| value)
}

/// Parses the time to live in the parameter or field `name`.
///
/// # Errors
/// A description of what is allowed.
pub(super) fn time_to_live(name: &str, text: &str) -> Result<Ttl, String> {
    let allowed = || format!("invalid `{name}` {text:?}: use 1ms to 36500d, like 30m or 1h30m");
    let time = input::duration(text, ttl::BARE_UNIT).map_err(|cause| format!("{}; {cause}", allowed()))?;
    u64::try_from(time.as_millis()).ok().and_then(Ttl::from_ms).ok_or_else(allowed)
}

/// Returns a field in JSON as the text of a parameter: a string without its quotes.
pub(super) fn text_of(json: &RawValue) -> String {
    serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned())
}

/// True if a query string has a parameter.
pub(super) fn has(query: Option<&str>, name: &str) -> bool {
    get(query, name).is_some()
}

/// Returns the decoded names and values of a query string.
pub(super) fn pairs(query: Option<&str>) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    let decode = |text: &str| percent_decode(text.replace('+', " ").as_bytes()).collect();
    let pairs = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(name), decode(value))
    })
}

/// Creates the error for a parameter whose value is not valid.
pub(super) fn invalid(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::InvalidParameter, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 3] = ["a", "b64", "limit"];

    #[test]
    fn parameters_are_decoded_once() {
        let mut found = Parameters::parse(Some("a=x%2Fy+%2520%26&&b64=_w"), &KNOWN).expect("they are known");
        assert_eq!(found.text("a").expect("text"), Some("x/y %20&".into()));
        assert_eq!(found.text("a").expect("it was taken"), None);
        assert_eq!(found.base64("b64").expect("base64url"), Some(vec![0xff]));
        assert!(has(Some("x&%61=1"), "a") && !has(Some("b=a"), "a") && !has(None, "a"));
    }

    #[test]
    fn parameters_are_known_or_refused() {
        let code =
            |query| Parameters::parse(Some(query), &KNOWN).map(drop).map_err(|error| error.problem.code);
        for unknown in ["aa=1", "A=1", "=1", "a&x"] {
            assert_eq!(code(unknown), Err(Code::UnknownParameter), "{unknown}");
        }
        assert_eq!(code("a=1&%61=1"), Err(Code::InvalidParameter));
    }

    #[test]
    fn values_are_valid_or_refused() {
        let parse = |query: &str| Parameters::parse(Some(query), &KNOWN).expect("they are known");
        assert_eq!(parse("limit=1000").limit().expect("it is valid"), Some(1000));
        for wrong in ["0", "1001", "-1", "%2B1", "", "x"] {
            assert!(parse(&format!("limit={wrong}")).limit().is_err(), "{wrong}");
        }
        assert!(parse("a=true").flag("a").expect("it is valid"));
        assert!(parse("a=2").flag("a").is_err() && parse("a").flag("a").is_err());
        assert!(parse("a=%ff").text("a").is_err());
        assert!(parse("b64=!").base64("b64").is_err());
        assert_eq!(
            parse("a=500ms").duration("a", None).expect("it is valid"),
            Some(Duration::from_millis(500))
        );
        assert!(parse("a=5").duration("a", None).is_err());
    }
}
