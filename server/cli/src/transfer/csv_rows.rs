//! CSV as spreadsheets save it. Each row below the header becomes a JSON object of strings.

use super::csv_header::{CsvOptions, FirstRow, NOT_UTF8};
use super::format::{RECORD_BYTES_MAX, Record, Unread};
use csv::{ByteRecord, QuoteStyle, Reader, WriterBuilder};
use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Chain, Cursor, Read};
use std::mem;

/// Number of bytes in which the header is searched. A later header is not found.
const HEADER_WITHIN_BYTES: u64 = 1 << 20;

/// The rows below the header.
pub(super) struct CsvRows<R> {
    reader: Reader<QuoteCheck<Chain<Cursor<Vec<u8>>, R>>>,
    row: ByteRecord,
    names: Vec<String>,
    key_column: usize,
    /// True if the header has a space after each separator. Such spaces are not part of a cell.
    is_padded: bool,
    /// The line of the header, if the file has one.
    header_line: Option<u64>,
    /// The first line with a cell that looks like several rows, and the number of such cells.
    merged: Option<(u64, u64)>,
    /// The first line that may be a header too.
    rival: Option<u64>,
    has_rows: bool,
}

/// A reader that refuses the quotes with which the `csv` crate would merge rows silently. It also
/// notes the line of each row, which that crate miscounts after CRLF and empty lines.
struct QuoteCheck<R> {
    input: R,
    separator: u8,
    quote: Option<u8>,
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
    pub(super) fn new(mut input: R, field: &str, options: &CsvOptions) -> Result<Self, String> {
        let mut start = Vec::new();
        input
            .by_ref()
            .take(HEADER_WITHIN_BYTES)
            .read_to_end(&mut start)
            .map_err(|error| error.to_string())?;
        let FirstRow { line, offset, separator } = options.find(&start, field)?;
        let check = QuoteCheck {
            input: Cursor::new(start.split_off(offset)).chain(input),
            separator,
            quote: options.quote,
            place: InRow::Before,
            previous: 0,
            line,
            row_line: line,
            row_bytes: 0,
            row_lines: VecDeque::new(),
        };
        let reader = options.reader(separator, check);
        let mut rows = CsvRows {
            reader,
            row: ByteRecord::new(),
            names: Vec::new(),
            key_column: 0,
            is_padded: false,
            header_line: options.columns.is_none().then_some(line),
            merged: None,
            rival: None,
            has_rows: false,
        };
        match &options.columns {
            Some(columns) => rows.row = columns.iter().map(|name| name.trim()).collect(),
            None => drop(rows.next_row()?),
        }
        rows.names = names(&rows.row).map_err(|error| format!("line {line}: {error}"))?;
        let mut later = rows.row.iter().take(rows.names.len()).skip(1);
        rows.is_padded = rows.names.len() > 1 && later.all(|cell| cell.starts_with(b" "));
        let column = rows.names.iter().position(|name| name == field);
        let column = column.or_else(|| rows.names.iter().position(|name| name.eq_ignore_ascii_case(field)));
        rows.key_column = column.ok_or_else(|| format!("line {line}: no column is named `{field}`"))?;
        Ok(rows)
    }

    pub(super) fn next_record(&mut self) -> Result<Option<Record>, Unread> {
        let Some(line) = self.next_row()? else { return Ok(None) };
        if self.row.iter().any(|cell| self.hides_rows(cell)) {
            self.merged.get_or_insert((line, 0)).1 += 1;
        }
        let name = self.names[self.key_column].as_bytes();
        let is_name = |cell: &[u8]| cell.trim_ascii() == name;
        let is_first = !mem::replace(&mut self.has_rows, true);
        if is_first && self.row.iter().any(is_name) || self.row.get(self.key_column).is_some_and(is_name) {
            self.rival.get_or_insert(line);
        }
        self.record(line).map(Some).map_err(|error| Unread::Invalid(format!("line {line}: {error}")))
    }

    /// Returns the header as a line.
    pub(super) fn header(&self) -> Vec<u8> {
        self.line(&self.names.iter().collect())
    }

    /// Returns the last row as a line.
    pub(super) fn last(&self) -> Vec<u8> {
        self.line(&self.row)
    }

    /// Returns notes on the lines that were ignored, or may have been merged.
    pub(super) fn notes(&self) -> Vec<String> {
        let ignored = self.header_line.filter(|line| *line > 1);
        let ignored =
            ignored.map(|line| format!("the header is in line {line}; the lines above it are ignored"));
        let merged = self.merged.map(|(line, count)| {
            format!(
                "warning: quotes make one record of lines that look like several rows ({count} times, first in \
                 line {line}). If the file has no quoting, import it again with --quote none"
            )
        });
        let rival = self.rival.map(|line| {
            format!(
                "warning: line {line} is taken for a row, but has the name of the key's column like a header"
            )
        });
        ignored.into_iter().chain(merged).chain(rival).collect()
    }

    fn line(&self, row: &ByteRecord) -> Vec<u8> {
        let QuoteCheck { separator, quote, .. } = *self.reader.get_ref();
        let style = if quote.is_some() { QuoteStyle::Necessary } else { QuoteStyle::Never };
        let mut builder = WriterBuilder::new();
        builder.delimiter(separator).quote(quote.unwrap_or(b'"')).quote_style(style);
        let mut writer = builder.from_writer(Vec::new());
        writer.write_byte_record(row).expect("memory can be written");
        writer.into_inner().expect("memory can be written")
    }

    /// True if the lines of a cell would be whole rows without its quotes.
    fn hides_rows(&self, cell: &[u8]) -> bool {
        let separator = self.reader.get_ref().separator;
        let lines =
            cell.split(|byte| matches!(byte, b'\r' | b'\n')).skip(1).filter(|line| !line.is_empty()).count();
        lines > 0 && cell.iter().filter(|byte| **byte == separator).count() == lines * (self.names.len() - 1)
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
            let header =
                self.header_line.map_or("--columns".into(), |line| format!("the header in line {line}"));
            let noun = if cells.len() == 1 { "cell" } else { "cells" };
            return Err(format!("{} {noun}, but {header} has {width}", cells.len()));
        }
        if self
            .names
            .iter()
            .zip(&cells)
            .all(|(name, cell)| name.eq_ignore_ascii_case(cell.trim_start_matches('\u{feff}').trim()))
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
            Err("a quote is not closed: close it, or give --quote none")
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
        self.place = match (self.place, Some(byte) == self.quote) {
            (InRow::Quoted, true) => InRow::AfterQuote,
            (InRow::Quoted, _) | (InRow::Before | InRow::CellStart | InRow::AfterQuote, true) => {
                InRow::Quoted
            }
            _ if ends_line => InRow::Before,
            _ if byte == self.separator => InRow::CellStart,
            (InRow::AfterQuote, _) => {
                return Err(
                    "text follows a closing quote: double each quote in a cell, or give --quote none",
                );
            }
            _ => InRow::Plain,
        };
        // Each cell takes a word of memory beside its text.
        self.row_bytes +=
            if self.place == InRow::CellStart { 32 } else { usize::from(self.place != InRow::Before) };
        if self.row_bytes > RECORD_BYTES_MAX { Err("the row has no end within 12 MiB") } else { Ok(()) }
    }
}
