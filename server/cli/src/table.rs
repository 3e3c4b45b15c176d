//! Text tables for the terminal, with titles and colours.
//!
//! - Rows can be added in batches. Columns never become narrower, and the titles are printed once.
//! - Control characters and line ends in a cell are escaped.
//! - A text that is too wide for its column shifts the rest of its row. Only the last column can be
//!   truncated.

use super::terminal::{Terminal, escape_bytes, escape_line};
use clap::builder::styling::{AnsiColor, Style};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// Space between columns.
const GAP: &str = "  ";
/// Minimum width of a truncated column, in characters. The line may then be wider than the
/// terminal.
const TRUNCATED_WIDTH_MIN: usize = 16;
/// Mark at the end of a truncated text.
const ELLIPSIS: char = '…';

/// A table that is printed in batches of rows.
pub(super) struct TextTable {
    terminal: Terminal,
    columns: Vec<Column>,
    has_titles: bool,
}

/// A column.
pub(super) struct Column {
    title: &'static str,
    is_right: bool,
    is_truncated: bool,
    width: usize,
}

/// A text with its colour.
pub(super) struct Cell {
    text: String,
    paint: Style,
}

impl Column {
    /// Creates a column that is aligned to the left.
    pub(super) fn left(title: &'static str) -> Column {
        Column { title, is_right: false, is_truncated: false, width: title.width() }
    }

    /// Creates a column that is aligned to the right, for numbers.
    pub(super) fn right(title: &'static str) -> Column {
        Column { is_right: true, ..Column::left(title) }
    }

    /// Creates the last column, whose texts are truncated at the edge of the terminal.
    pub(super) fn truncated(title: &'static str) -> Column {
        Column { is_truncated: true, ..Column::left(title) }
    }
}

impl Cell {
    /// Creates a cell with a text.
    pub(super) fn new(text: &str) -> Cell {
        Cell { text: escape_line(text), paint: Style::new() }
    }

    /// Creates a cell with bytes, which may not be UTF-8.
    pub(super) fn from_bytes(bytes: &[u8]) -> Cell {
        Cell { text: escape_bytes(bytes), paint: Style::new() }
    }

    /// Sets the colour.
    pub(super) fn painted(self, colour: AnsiColor) -> Cell {
        Cell { paint: colour.on_default(), ..self }
    }

    /// Makes the text bold.
    pub(super) fn bold(self) -> Cell {
        Cell { paint: self.paint.bold(), ..self }
    }
}

impl TextTable {
    /// Creates a table without rows.
    pub(super) fn new(terminal: Terminal, columns: Vec<Column>) -> TextTable {
        TextTable { terminal, columns, has_titles: false }
    }

    /// Formats some rows, with the titles before the first.
    pub(super) fn lines(&mut self, rows: Vec<Vec<Cell>>) -> String {
        // Otherwise one key of 4,096 bytes would move the columns of all rows.
        let width_max = self.terminal.columns / 2;
        for row in &rows {
            for (column, cell) in self.columns.iter_mut().zip(row) {
                column.width = column.width.max(cell.text.width().min(width_max));
            }
        }
        let mut lines = String::new();
        if !std::mem::replace(&mut self.has_titles, true) {
            let titles = self.columns.iter().map(|column| Cell::new(column.title).bold());
            self.add(&titles.collect::<Vec<_>>(), &mut lines);
        }
        for row in &rows {
            self.add(row, &mut lines);
        }
        lines
    }

    fn add(&self, row: &[Cell], lines: &mut String) {
        let mut line = String::new();
        let mut used = 0;
        for (column, cell) in self.columns.iter().zip(row) {
            let room = self.terminal.columns.saturating_sub(used).max(TRUNCATED_WIDTH_MIN);
            let text = if column.is_truncated { truncate(&cell.text, room) } else { cell.text.clone() };
            let spaces = " ".repeat(column.width.saturating_sub(text.width()));
            used += text.width() + spaces.len() + GAP.len();
            let text = self.painted(&text, cell.paint);
            line += &if column.is_right {
                format!("{spaces}{text}{GAP}")
            } else {
                format!("{text}{spaces}{GAP}")
            };
        }
        lines.push_str(line.trim_end_matches(' '));
        lines.push('\n');
    }

    fn painted(&self, text: &str, paint: Style) -> String {
        if self.terminal.has_colours && !text.is_empty() {
            format!("{paint}{text}{paint:#}")
        } else {
            text.into()
        }
    }
}

/// Truncates a text to `width_max` characters.
fn truncate(text: &str, width_max: usize) -> String {
    if text.width() <= width_max {
        return text.into();
    }
    let mut truncated = String::new();
    let mut used = 1;
    for letter in text.chars() {
        used += letter.width().unwrap_or(0);
        if used > width_max {
            break;
        }
        truncated.push(letter);
    }
    truncated.push(ELLIPSIS);
    truncated
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(columns: usize, has_colours: bool) -> TextTable {
        let of = vec![Column::left("KEY"), Column::right("BYTES"), Column::truncated("VALUE")];
        TextTable::new(Terminal { columns, has_colours }, of)
    }

    fn row(key: &str, bytes: &str, value: &str) -> Vec<Cell> {
        vec![Cell::new(key), Cell::new(bytes), Cell::new(value)]
    }

    #[test]
    fn columns_are_aligned_and_titles_printed_once() {
        let mut table = table(40, false);
        let first = table.lines(vec![row("a", "5", "x"), row("longer", "12", ""), row("日本", "1", "y")]);
        assert_eq!(first, "KEY     BYTES  VALUE\na           5  x\nlonger     12\n日本        1  y\n");
        assert_eq!(table.lines(vec![row("b", "7", "z")]), "b           7  z\n");
    }

    #[test]
    fn a_long_value_is_truncated_and_a_long_key_shifts_its_own_row() {
        let mut table = table(60, false);
        let long = "k".repeat(40);
        let lines = table.lines(vec![row("a", "5", &"日".repeat(30)), row(&long, "5", &"v".repeat(30))]);
        let lines: Vec<&str> = lines.lines().skip(1).collect();
        assert!(lines[0].ends_with("日…") && (59..=60).contains(&lines[0].width()), "{lines:?}");
        assert_eq!(lines[1], format!("{long}      5  {}…", "v".repeat(15)), "a value keeps some room");
    }

    #[test]
    fn control_characters_in_a_cell_are_escaped() {
        let lines = table(40, false).lines(vec![row("a\nb", "\x1b[2J", "c\r")]);
        assert_eq!(lines.lines().nth(1), Some("a\\nb  \\u{1b}[2J  c\\r"));
    }

    #[test]
    fn colours_do_not_change_the_width_and_can_be_disabled() {
        let cells = || vec![vec![Cell::new("a").painted(AnsiColor::Green), Cell::new("5"), Cell::new("")]];
        let painted = table(40, true).lines(cells());
        assert!(painted.ends_with("\x1b[32ma\x1b[0m        5\n"), "{painted:?}");
        assert!(!table(40, false).lines(cells()).contains('\x1b'));
    }
}
