//! CSV as spreadsheets save it. The header is the row that names the key's column, which also
//! tells the separator. Each row below it becomes a JSON object of strings.

use super::format::{RECORD_BYTES_MAX, Record};
use csv::{ByteRecord, Reader, ReaderBuilder};
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Chain, Cursor, Read};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// Lines and bytes in which the header is searched. A later header is not found.
const HEADER_WITHIN: (usize, u64) = (50, 1 << 20);

/// The rows below the header.
pub(super) struct CsvRows<R> {
    reader: Reader<QuoteCheck<Chain<Cursor<Vec<u8>>, R>>>,
    row: ByteRecord,
    names: Vec<String>,
    key_column: usize,
    /// True if the header has a space after each separator. Such spaces are not part of a cell.
    is_padded: bool,
    /// The line of the header.
    pub(super) header_line: u64,
}

/// A reader that refuses the quotes with which the `csv` crate would merge rows silently. It also
/// notes the line of each row, which that crate miscounts after CRLF and empty lines.
struct QuoteCheck<R> {
    input: R,
    separator: u8,
    place: InRow,
    previous: u8,
    line: u64,
    row_line: u64,
    row_bytes: usize,
    /// The first lines of the rows that were read ahead.
    row_lines: VecDeque<u64>,
}

#[derive(Clone, Copy, PartialEq)]
enum InRow {
    Before,
    CellStart,
    Plain,
    Quoted,
    AfterQuote,
}

impl<R: Read> CsvRows<R> {
    /// Finds the header, which has the column `field`.
    pub(super) fn new(mut input: R, field: &str) -> Result<Self, String> {
        let mut start = Vec::new();
        input.by_ref().take(HEADER_WITHIN.1).read_to_end(&mut start).map_err(|error| error.to_string())?;
        let (line, offset, separator) = find_header(&start, field)?;
        let check = QuoteCheck {
            input: Cursor::new(start.split_off(offset)).chain(input),
            separator,
            place: InRow::Before,
            previous: 0,
            line,
            row_line: line,
            row_bytes: 0,
            row_lines: VecDeque::new(),
        };
        let reader = reader(separator, check);
        let mut rows = CsvRows {
            reader,
            row: ByteRecord::new(),
            names: Vec::new(),
            key_column: 0,
            is_padded: false,
            header_line: line,
        };
        rows.next_row()?;
        rows.names = names(&rows.row).map_err(|error| format!("line {line}: {error}"))?;
        let mut later = rows.row.iter().take(rows.names.len()).skip(1);
        rows.is_padded = rows.names.len() > 1 && later.all(|cell| cell.starts_with(b" "));
        let column = rows.names.iter().position(|name| name == field);
        let column = column.or_else(|| rows.names.iter().position(|name| name.eq_ignore_ascii_case(field)));
        rows.key_column = column.ok_or_else(|| format!("line {line}: no column is named `{field}`"))?;
        Ok(rows)
    }

    pub(super) fn next_record(&mut self) -> Result<Option<Record>, String> {
        let Some(line) = self.next_row()? else { return Ok(None) };
        self.record(line).map(Some).map_err(|error| format!("line {line}: {error}"))
    }

    /// Reads the next row that is not empty, and returns its line.
    fn next_row(&mut self) -> Result<Option<u64>, String> {
        while self.reader.read_byte_record(&mut self.row).map_err(|error| error.to_string())? {
            let check = self.reader.get_mut();
            let line = check.row_lines.pop_front().unwrap_or(check.line);
            if !self.row.as_slice().trim_ascii().is_empty() {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    fn record(&self, line: u64) -> Result<Record, String> {
        let mut cells = texts(&self.row)?;
        for cell in cells.iter_mut().filter(|_| self.is_padded) {
            if cell.starts_with(' ') && cell.trim_start().starts_with('"') {
                return Err("a space stands before an opening quote: remove it".into());
            }
            *cell = cell.trim_matches(' ');
        }
        let width = self.names.len();
        if cells.len() < width || cells[width..].iter().any(|cell| !cell.trim().is_empty()) {
            let header = self.header_line;
            return Err(format!("{} cells, but the header in line {header} has {width}", cells.len()));
        }
        if self
            .names
            .iter()
            .zip(&cells)
            .all(|(name, cell)| name == cell.trim_start_matches('\u{feff}').trim())
        {
            return Err("the row repeats the header: remove it".into());
        }
        let key = cells[self.key_column];
        if key.trim().is_empty() {
            return Err(format!("the key in the column `{}` is empty", self.names[self.key_column]));
        }
        let mut json = Vec::with_capacity(2 * self.row.as_slice().len());
        let mut out = serde_json::Serializer::new(&mut json);
        serde::Serializer::collect_map(&mut out, self.names.iter().zip(&cells))
            .expect("strings can be written");
        Record::of_json(line, key, json)
    }
}

fn reader<R: Read>(separator: u8, input: R) -> Reader<R> {
    ReaderBuilder::new().delimiter(separator).has_headers(false).flexible(true).from_reader(input)
}

/// Returns the line, the offset and the separator of the header: of the rows with the cell `field`,
/// the first of the widest. A title in one cell counts only if there is no other such row.
fn find_header(start: &[u8], field: &str) -> Result<(u64, usize, u8), String> {
    let is_line_start =
        |at: &usize| *at == 0 || start[at - 1] == b'\n' || start[at - 1] == b'\r' && start[*at] != b'\n';
    let mut rows = Vec::new();
    for (line, offset) in (1..).zip((0..start.len()).filter(is_line_start).take(HEADER_WITHIN.0)) {
        for separator in SEPARATORS.into_iter().filter(|_| !matches!(start[offset], b'\r' | b'\n')) {
            let mut row = ByteRecord::new();
            reader(separator, &start[offset..]).read_byte_record(&mut row).map_err(|it| it.to_string())?;
            row.trim();
            let has_field = row.iter().any(|cell| cell.eq_ignore_ascii_case(field.as_bytes()));
            let filled = row.iter().filter(|cell| !cell.is_empty()).count();
            rows.push(((has_field, filled > 1, row.len(), Reverse(rows.len())), (line, offset, separator)));
        }
    }
    match rows.into_iter().max() {
        Some(((true, ..), header)) => Ok(header),
        Some((_, (line, offset, _))) => {
            let row = start[offset..].split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
            let row = str::from_utf8(row).map_err(|_| format!("line {line}: {NOT_UTF8}"))?;
            Err(format!("no CSV header has a column `{field}`: line {line} is `{row:.200}`"))
        }
        None => Err("the file is empty".into()),
    }
}

const NOT_UTF8: &str = "not UTF-8: save the file as \"CSV UTF-8\"";

fn texts(row: &ByteRecord) -> Result<Vec<&str>, String> {
    row.iter().map(|cell| str::from_utf8(cell).map_err(|_| NOT_UTF8.into())).collect()
}

/// Returns the names of the columns. Those at the end that have no name are no columns.
fn names(header: &ByteRecord) -> Result<Vec<String>, String> {
    let cells = texts(header)?;
    let width = cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |last| last + 1);
    let name = |(number, cell): (usize, &&str)| match cell.trim() {
        "" => format!("column_{number}"),
        name => name.to_owned(),
    };
    let names: Vec<String> = (1..).zip(&cells[..width]).map(name).collect();
    let mut seen = BTreeSet::new();
    match names.iter().find(|name| !seen.insert(*name)) {
        Some(name) => Err(format!("two columns are named `{name}`: rename one")),
        None => Ok(names),
    }
}

impl<R: Read> Read for QuoteCheck<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let checked = if length == 0 && self.place == InRow::Quoted {
            Err("a quote is not closed")
        } else {
            buffer[..length].iter().try_for_each(|byte| self.step(*byte))
        };
        checked.map(|()| length).map_err(|cause| io::Error::other(format!("line {}: {cause}", self.row_line)))
    }
}

impl<R> QuoteCheck<R> {
    fn step(&mut self, byte: u8) -> Result<(), &'static str> {
        let ends_line = matches!(byte, b'\r' | b'\n');
        if self.place == InRow::Before && !ends_line {
            self.row_lines.push_back(self.line);
            self.row_line = self.line;
            self.row_bytes = 0;
        }
        self.line += u64::from(byte == b'\r' || byte == b'\n' && self.previous != b'\r');
        self.previous = byte;
        self.place = match (self.place, byte) {
            (InRow::Quoted, b'"') => InRow::AfterQuote,
            (InRow::Quoted, _) | (InRow::Before | InRow::CellStart | InRow::AfterQuote, b'"') => {
                InRow::Quoted
            }
            _ if ends_line => InRow::Before,
            _ if byte == self.separator => InRow::CellStart,
            (InRow::AfterQuote, _) => {
                return Err("text follows a closing quote: write a quote in a cell as \"\"");
            }
            _ => InRow::Plain,
        };
        // Each cell takes a word of memory beside its text.
        self.row_bytes +=
            if self.place == InRow::CellStart { 32 } else { usize::from(self.place != InRow::Before) };
        if self.row_bytes > RECORD_BYTES_MAX { Err("the row has no end within 12 MiB") } else { Ok(()) }
    }
}
