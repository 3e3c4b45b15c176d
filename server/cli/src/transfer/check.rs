//! The check of a whole file, before an import writes anything.

use super::background::progress;
use super::conflicts::Conflicts;
use super::format::{Record, Unread};
use super::limits::NodeLimits;
use super::repeats::Repeats;
use super::source::{FileForm, ImportFile, Records};
use crate::terminal::{escape_bytes, escape_line};
use meridian_core::causal::cell::Type;
use std::io::{self, Write};

/// A file, and the options for reading it.
pub(super) struct Import {
    pub(super) file: ImportFile,
    pub(super) form: FileForm,
    pub(super) limits: NodeLimits,
    pub(super) is_strong: bool,
    pub(super) stores_documents: bool,
    pub(super) skips_conflicts: bool,
    pub(super) skips_invalid: bool,
    pub(super) pushes_items: bool,
}

/// The result of the check.
#[derive(Default)]
pub(super) struct CheckedFile {
    /// Number of records, and of those among them that are skipped as invalid.
    pub(super) total: u64,
    pub(super) invalid: u64,
    /// The numbers of the records that are skipped because they repeat a key, in their order.
    repeats: Vec<u64>,
    pub(super) conflicts: Conflicts,
    pub(super) strong_bytes: u64,
    /// The things that the user should know about how the file is read.
    pub(super) notes: Vec<String>,
}

/// One pass over the records, valid or not.
pub(super) struct ImportPass<'a> {
    import: &'a Import,
    pub(super) records: Records<'a>,
    repeats: &'a [u64],
    /// Number of records so far.
    pub(super) count: u64,
}

impl Import {
    /// Begins a pass over a file that was checked.
    pub(super) fn pass<'a>(&'a self, checked: &'a CheckedFile) -> Result<ImportPass<'a>, String> {
        Ok(ImportPass {
            import: self,
            records: self.file.records(&self.form)?,
            repeats: &checked.repeats,
            count: 0,
        })
    }

    /// Reads the whole file.
    pub(super) fn check(&self) -> Result<CheckedFile, String> {
        let bar = progress("checked", None);
        let failed = |error| format!("cannot search for repeated keys: {error}");
        let (unchecked, mut checked) = (CheckedFile::default(), CheckedFile::default());
        let mut pass = self.pass(&unchecked)?;
        let mut repeats = Repeats::new(self.skips_invalid);
        let (mut previous, mut first_cause) = (None, None);
        while let Some(record) = pass.next()? {
            bar.inc(1);
            match record {
                Ok(record) if record.is_conflict => checked.conflicts.add(&record, record.kind),
                Ok(record) => {
                    add_names(&mut repeats, previous.as_ref(), &record, pass.count).map_err(failed)?;
                    checked.strong_bytes += if self.is_strong { record.strong_bytes() } else { 0 };
                    previous = Some(record);
                }
                Err(cause) if self.skips_invalid => {
                    checked.invalid += 1;
                    first_cause.get_or_insert(cause);
                }
                Err(cause) => return Err(cause),
            }
        }
        if let Some(cause) = first_cause.filter(|_| checked.invalid == pass.count) {
            return Err(format!("no record is valid: {cause}"));
        }
        (checked.total, checked.notes) = (pass.count, pass.records.notes());
        let repeats = repeats.find().map_err(failed)?;
        if let Some(numbers) = repeats.first().filter(|_| !self.skips_invalid) {
            return Err(self.repeated(*numbers)?);
        }
        checked.invalid += repeats.len() as u64;
        checked.repeats = repeats.into_iter().map(|(_, later)| later).collect();
        Ok(checked)
    }

    /// Writes the invalid records in the form of the file, and names each on standard error.
    pub(super) fn set_aside(&self, checked: &CheckedFile, output: &mut dyn Write) -> Result<(), String> {
        let unwritten = |error| format!("cannot write the file of --skip-invalid: {error}");
        let mut pass = self.pass(checked)?;
        output.write_all(&pass.records.head()).map_err(unwritten)?;
        while let Some(record) = pass.next()? {
            if let Err(cause) = record {
                output.write_all(&pass.records.last()).map_err(unwritten)?;
                eprintln!("meridian: skipped {}", escape_line(&cause));
            }
        }
        output.flush().map_err(unwritten)
    }

    fn converted(&self, record: Record) -> Result<Record, String> {
        if self.stores_documents { record.into_document() } else { Ok(record) }
    }

    fn check_record(&self, record: &Record) -> Result<(), String> {
        let is_register = matches!(record.kind, None | Some(Type::Register)) && record.path.is_empty();
        if record.is_conflict {
            let advice = "the key or field has several types, which no write can create: \
                 give --skip-conflicts to import only the first";
            return if self.skips_conflicts { Ok(()) } else { Err(advice.into()) };
        }
        if self.is_strong && (!is_register || record.expires_at_ms.is_some()) {
            return Err("a strong bucket holds only registers that do not expire".into());
        }
        if record.is_item && self.pushes_items && !(self.is_strong && record.key.as_bytes().contains(&b'/')) {
            return Err("an item needs a strong bucket, and a key like QUEUE/NUMBER".into());
        }
        let is_skipped = record.is_leased || record.is_item && !self.pushes_items || record.has_expired();
        if is_skipped { Ok(()) } else { self.limits.check_value(record.value_bytes()) }
    }

    /// Returns the error for two records with the same name.
    fn repeated(&self, (earlier, later): (u64, u64)) -> Result<String, String> {
        let mut records = self.file.records(&self.form)?;
        let mut nth = |skipped: u64| {
            (0..skipped).try_for_each(|_| records.next_record().map(drop))?;
            records.next_record()?.ok_or_else(|| "the file has changed".to_owned())
        };
        let first = nth(earlier - 1)?;
        let second = nth(later - earlier - 1)?;
        let is_field = !second.path.is_empty() && first.path == second.path;
        let field =
            if is_field { format!("the field `{}` of ", second.path.join("/")) } else { String::new() };
        let key = escape_bytes(second.key.as_bytes());
        Ok(format!("line {}: {field}the key `{key}` is repeated from line {}", second.line, first.line))
    }
}

impl ImportPass<'_> {
    /// Returns the next record, or the reason why it is invalid. Fails if no later one can be read.
    pub(super) fn next(&mut self) -> Result<Option<Result<Record, String>>, String> {
        let record = match self.records.next_record() {
            Ok(None) => return Ok(None),
            Ok(Some(record)) => Ok(record),
            Err(Unread::Invalid(cause)) => Err(cause),
            Err(Unread::Broken(cause)) => return Err(cause),
        };
        self.count += 1;
        Ok(Some(record.and_then(|record| {
            let line = record.line;
            let valid = if self.repeats.binary_search(&self.count).is_ok() {
                Err(format!("an earlier record has the key `{}`", escape_bytes(record.key.as_bytes())))
            } else {
                self.import
                    .converted(record)
                    .and_then(|record| self.import.check_record(&record).map(|()| record))
            };
            valid.map_err(|cause| format!("line {line}: {cause}"))
        })))
    }
}

/// Adds the names that no other record may have: that of a key which begins, and that of a field.
fn add_names(
    repeats: &mut Repeats,
    previous: Option<&Record>,
    record: &Record,
    number: u64,
) -> io::Result<()> {
    let before = previous.filter(|previous| previous.goes_on_in(record));
    if before.is_none() {
        repeats.add(&[b"k", record.key.as_bytes()].concat(), number)?;
    }
    let is_part =
        |before: &Record| record.has_parts() && (&before.path, before.kind) == (&record.path, record.kind);
    if !record.path.is_empty() && !before.is_some_and(is_part) {
        let name = serde_json::to_vec(&(record.key.as_bytes(), &record.path)).expect("plain data");
        repeats.add(&name, number)?;
    }
    Ok(())
}
