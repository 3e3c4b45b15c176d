//! The result of a checker that fails.

use crate::history::Subject;
use std::fmt;

/// A violated rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the checker.
    pub checker: &'static str,
    /// The violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

pub(super) fn wrong(checker: &'static str, subject: &Subject<'_>, what: impl fmt::Display) -> Violation {
    Violation { checker, what: format!("{subject}: {what}") }
}
