//! Pieces of HTML that the parts of the report share.

use super::results::{Cell, duration};

/// Replaces the characters that have a meaning in HTML.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Returns a number with a comma before each group of three digits.
pub(super) fn grouped(number: u64) -> String {
    if number < 1000 {
        number.to_string()
    } else {
        format!("{},{:03}", grouped(number / 1000), number % 1000)
    }
}

/// Returns the row of one region and operation.
pub(super) fn details(cell: &Cell) -> String {
    let code = |(code, count): (&String, &u64)| format!("{} <code>{}</code> ", grouped(*count), escape(code));
    let refused: String = cell.refused.iter().map(code).collect();
    let time = |ms: Option<f64>| ms.map_or("–".to_owned(), duration);
    format!(
        "<tr><td>{}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}\n",
        escape(&cell.region),
        if cell.writes { "writes" } else { "reads" },
        grouped(cell.asked),
        grouped(cell.ok),
        if refused.is_empty() { "0" } else { &refused },
        grouped(cell.unknown),
        time(cell.p50_ms),
        time(cell.p99_ms),
        time(cell.age_p99_ms),
    )
}
