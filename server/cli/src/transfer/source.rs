//! The file of an import as records. It can be read several times.

use super::csv_header::CsvOptions;
use super::csv_rows::CsvRows;
use super::format::{FORMAT_VERSION, Record, Unread};
use super::inner_array::{self, InnerArray};
use super::json_texts::{self, JsonTexts};
use crate::line::ExportLine;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _};

const BUFFER_BYTES: usize = 64 << 10;

/// A file in UTF-8.
pub(super) struct ImportFile {
    file: File,
    /// The offset after the byte order mark.
    start: u64,
    /// The first byte that is not a space.
    first: Option<u8>,
}

/// The way in which a file is read. The texts are the field with the key.
pub(super) enum FileForm {
    Export,
    Json(String, Option<InnerArray>),
    Csv(String, CsvOptions),
}

/// One pass over a file.
pub(super) enum Records<'a> {
    Export(ExportRecords<'a>),
    Json { texts: JsonTexts<BufReader<&'a File>>, field: &'a str, array: Option<&'a str>, last: String },
    Csv(Box<CsvRows<BufReader<&'a File>>>),
}

/// The records of an export.
pub(super) struct ExportRecords<'a> {
    texts: JsonTexts<BufReader<&'a File>>,
    count: u64,
    /// True between the first and the last line of an export.
    is_open: bool,
}

impl ImportFile {
    /// Takes a file. Copies it if it is a pipe or in UTF-16.
    pub(super) fn new(mut file: File) -> io::Result<ImportFile> {
        if !file.metadata()?.is_file() {
            return ImportFile::of_stream(&mut file);
        }
        let mut head = Vec::new();
        file.rewind()?;
        (&file).take(4).read_to_end(&mut head)?;
        file.rewind()?;
        let start = match head[..] {
            [0xff, 0xfe, 0, 0] | [0, 0, ..] => {
                return Err(io::Error::other("it is UTF-32: save it as UTF-8"));
            }
            [b'P', b'K', 3, 4] | [0xd0, 0xcf, 0x11, 0xe0] => {
                return Err(io::Error::other("it is a workbook or an archive: save the table as CSV"));
            }
            [0x1f, 0x8b, ..] => return Err(io::Error::other("it is compressed: pipe it through gunzip")),
            [0xff, 0xfe, ..] | [_, 0, _, 0] => {
                return ImportFile::new(from_utf16(&file, u16::from_le_bytes)?);
            }
            [0xfe, 0xff, ..] | [0, _, 0, _] => {
                return ImportFile::new(from_utf16(&file, u16::from_be_bytes)?);
            }
            [0xef, 0xbb, 0xbf, ..] => 3,
            _ => 0,
        };
        file.seek(SeekFrom::Start(start))?;
        let first =
            BufReader::new(&file).bytes().find(|byte| !byte.as_ref().is_ok_and(u8::is_ascii_whitespace));
        Ok(ImportFile { first: first.transpose()?, file, start })
    }

    /// Copies a stream into a temporary file.
    pub(super) fn of_stream(input: &mut dyn Read) -> io::Result<ImportFile> {
        let mut file = temporary_file()?;
        io::copy(input, &mut file)?;
        ImportFile::new(file)
    }

    /// Returns the form of the file. Without a `field` it is an export. Without options for CSV its
    /// first character decides.
    pub(super) fn form(
        &self,
        field: Option<String>,
        array: Option<&str>,
        csv: Option<CsvOptions>,
    ) -> Result<FileForm, String> {
        match (field, self.first.ok_or("the file is empty")?, csv) {
            (None, b'{', _) => Ok(FileForm::Export),
            (None, ..) => Err(format!("it is not an export: {NAME_THE_KEY}")),
            (Some(field), b'{', None) => {
                let array = inner_array::find(self.input(0)?, &field, array)?;
                Ok(FileForm::Json(field, array))
            }
            _ if array.is_some() => Err("with --array, the file must be one JSON object".into()),
            (Some(field), b'[', None) => Ok(FileForm::Json(field, None)),
            (Some(field), _, csv) => Ok(FileForm::Csv(field, csv.unwrap_or_default())),
        }
    }

    /// Begins a pass.
    pub(super) fn records<'a>(&'a self, form: &'a FileForm) -> Result<Records<'a>, String> {
        Ok(match form {
            FileForm::Export => Records::Export(ExportRecords {
                texts: JsonTexts::new(self.input(0)?),
                count: 0,
                is_open: false,
            }),
            FileForm::Json(field, array) => {
                let texts = match array {
                    Some(array) => JsonTexts::of_inner_array(self.input(array.offset)?, array.line),
                    None => JsonTexts::new(self.input(0)?),
                };
                Records::Json {
                    texts,
                    field,
                    array: array.as_ref().map(|it| &it.path[..]),
                    last: String::new(),
                }
            }
            FileForm::Csv(field, options) => {
                Records::Csv(Box::new(CsvRows::new(self.input(0)?, field, options)?))
            }
        })
    }

    fn input(&self, offset: u64) -> Result<BufReader<&File>, String> {
        (&self.file).seek(SeekFrom::Start(self.start + offset)).map_err(|error| error.to_string())?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, &self.file))
    }
}

const NAME_THE_KEY: &str = "for other files, name the field with the key, like --key id";

impl Records<'_> {
    /// Returns the next record.
    pub(super) fn next_record(&mut self) -> Result<Option<Record>, Unread> {
        match self {
            Records::Export(records) => Ok(records.next_record()?),
            Records::Csv(rows) => rows.next_record(),
            Records::Json { texts, field, last, .. } => {
                let Some((line, text)) = texts.next_text()? else { return Ok(None) };
                if text.starts_with("{\"meridian_export\":") {
                    return Err(Unread::Broken("it is an export: import it without --key".into()));
                }
                *last = text;
                let record = json_texts::record(line, last, field);
                record.map(Some).map_err(|error| Unread::Invalid(format!("line {line}: {error}")))
            }
        }
    }

    /// Returns the beginning of a file for some of these records.
    pub(super) fn head(&self) -> Vec<u8> {
        if let Records::Csv(rows) = self { rows.header() } else { Vec::new() }
    }

    /// Returns the last record of the user's own file, valid or not, with a line end.
    pub(super) fn last(&self) -> Vec<u8> {
        match self {
            Records::Export(_) => unreachable!("no record of an export is skipped as invalid"),
            Records::Json { last, .. } => format!("{last}\n").into(),
            Records::Csv(rows) => rows.last(),
        }
    }

    /// Returns what the user should know about how the file was read so far.
    pub(super) fn notes(&self) -> Vec<String> {
        match self {
            Records::Json { array: Some(path), .. } => {
                vec![format!("the records are in the array `{path}`; the rest of the object is ignored")]
            }
            Records::Csv(rows) => rows.notes(),
            _ => Vec::new(),
        }
    }
}

impl ExportRecords<'_> {
    fn next_record(&mut self) -> Result<Option<Record>, String> {
        while let Some((line, text)) = self.texts.next_text()? {
            if let Some(record) = self.take(line, text).map_err(|error| format!("line {line}: {error}"))? {
                return Ok(Some(record));
            }
        }
        if self.is_open { Err("the export is incomplete: its last line is missing".into()) } else { Ok(None) }
    }

    /// Returns the record in a line; `None` for the first and the last line of an export.
    fn take(&mut self, line: u64, text: String) -> Result<Option<Record>, String> {
        let parsed: ExportLine = serde_json::from_str(&text).map_err(|error| {
            let cause = json_texts::cause(&error, line);
            let cause = cause.split(", expected one of").next().unwrap_or_default();
            format!("not a line of an export ({cause}): {NAME_THE_KEY}")
        })?;
        drop(text);
        if parsed.is_of_backup() {
            return Err(format!(
                "not a line of an export: use `meridian restore` for a backup, or {NAME_THE_KEY}"
            ));
        }
        match (parsed.meridian_export, parsed.complete) {
            (None, None) => {
                self.count += 1;
                return Record::of_line(parsed, line).map(Some);
            }
            (Some(_), _) if self.is_open => return Err("the export before this line is incomplete".into()),
            (Some(FORMAT_VERSION), _) => self.is_open = true,
            (Some(version), _) => {
                return Err(format!("unsupported format {version}: use a newer `meridian`"));
            }
            (None, Some(count)) if count == self.count => self.is_open = false,
            (None, Some(count)) => {
                return Err(format!("the export had {count} records, but the file has {}", self.count));
            }
        }
        self.count = 0;
        Ok(None)
    }
}

/// Creates a file that has no name, and so disappears with the process.
pub(super) fn temporary_file() -> io::Result<File> {
    tempfile::tempfile().map_err(|error| io::Error::other(format!("cannot create a file in TMPDIR: {error}")))
}

/// Returns a temporary file with the same text in UTF-8.
fn from_utf16(file: &File, unit: fn([u8; 2]) -> u16) -> io::Result<File> {
    let mut input = BufReader::new(file);
    let mut failure = Ok(());
    let units = std::iter::from_fn(|| {
        let mut pair = [0; 2];
        if input.fill_buf().is_ok_and(<[u8]>::is_empty) {
            return None;
        }
        failure = input.read_exact(&mut pair);
        failure.is_ok().then(|| unit(pair))
    });
    let mut output = BufWriter::new(temporary_file()?);
    let mut line = 1_u64;
    for letter in char::decode_utf16(units) {
        let letter = letter.ok().filter(|letter| *letter != '\0');
        let letter = letter.ok_or_else(|| io::Error::other(format!("line {line}: invalid UTF-16")))?;
        line += u64::from(letter == '\n');
        output.write_all(letter.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    failure.map_err(|error| io::Error::other(format!("line {line}: invalid UTF-16: {error}")))?;
    Ok(output.into_inner()?)
}
