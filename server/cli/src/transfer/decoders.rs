//! Decoders of the files of an import, for tests and fuzzers.

use super::check::Import;
use super::csv_header::CsvOptions;
use super::format::{Record, RecordValue};
use super::limits::NodeLimits;
use super::source::ImportFile;
use serde::de::IgnoredAny;

/// Lines with values of all types, as exports and backups have them.
pub(super) const LINES: [&str; 16] = [
    r#"{"key":"a","type":"register","value":{"a":[1]},"expires_at":1700000000}"#,
    r#"{"key64":"_w","type":"multi","content_type":"a/b","base64":"/w=="}"#,
    r#"{"key":"a","path":["b","c"],"type":"register","content_type":"text/plain","text":"ü"}"#,
    r#"{"key":"a","type":"counter","value":-5,"conflict":true}"#,
    r#"{"key":"a","type":"bounded","value":5}"#,
    r#"{"key":"a","type":"max","value":5}"#,
    r#"{"key":"a","type":"min","value":5}"#,
    r#"{"key":"a","type":"flag","value":true}"#,
    r#"{"key":"a","type":"map","value":{}}"#,
    r#"{"key":"a","type":"set","value":["a","b"]}"#,
    r#"{"key":"a","type":"sorted","value":[{"member":"a","score":1.5},{"member":"b","score":"inf"}]}"#,
    r#"{"key":"a","type":"list","value":[{"value":1},{"value":"a","content_type":"a/b"}]}"#,
    r#"{"key":"a","type":"stream","value":{"entries":[{"id":"1-1","fields":{"a":"b"}},{"id":"2-0","fields":"MTphLDE6Yiw="}],"last_id":"2-0"}}"#,
    r#"{"key":"a","type":"stream","value":{"entries":[],"groups":[{"group":"g","delivered_id":"0-0"},{"group":"g","consumer":"c","seen_ms":1,"active_ms":1},{"group":"g","consumer":"c","id":"1-1","delivered_ms":1,"deliveries":1}]}}"#,
    r#"{"key":"a","type":"distinct","value":{"registers":"SFlMTAEAAAAAAAAAAAAAAIR//g=="}}"#,
    r#"{"key":"a","path":["b"],"type":"json","value":{"a":{"b":[1.50,null]}}}"#,
];

/// Reads an export.
pub(crate) fn export(bytes: &[u8]) -> bool {
    read(bytes, None, None, None, false).is_some()
}

pub(crate) fn exports() -> Vec<Vec<u8>> {
    let whole = [r#"{"meridian_export":1}"#, LINES[1], LINES[1], LINES[2], r#"{"complete":3}"#].join("\n");
    LINES.into_iter().chain([&*whole]).map(Vec::from).collect()
}

/// Reads JSON or CSV. The first byte selects the options, and a capital skips invalid records.
pub(crate) fn records(bytes: &[u8]) -> bool {
    let Some((choice, file)) = bytes.split_first() else { return false };
    let usual = CsvOptions::default();
    let (field, array, csv) = match choice.to_ascii_lowercase() {
        b'a' => ("id", Some("a.b"), None),
        b'c' => ("id", None, Some(CsvOptions { columns: Some(vec!["n".into(), "id".into()]), ..usual })),
        b'd' => ("a.id", None, None),
        b'h' => ("id", None, Some(CsvOptions { header_line: Some(2), ..usual })),
        b'q' => ("id", None, Some(CsvOptions { quote: None, separator: Some(b':'), ..usual })),
        _ => ("id", None, None),
    };
    read(file, Some(field), array, csv, choice.is_ascii_uppercase()).is_some()
}

pub(crate) fn files() -> Vec<Vec<u8>> {
    let texts = [
        r#"u{"id":1,"s":"} \" \\"} {"id":{"$oid":"5f"}}"#,
        r#"U[{"id":"\u0061"}, {"id":null}, {"id":"a"}]"#,
        r#"u{"n":[1.5,-2],"data":[{"id":1},{"id":2}],"z":"]"}"#,
        r#"a{"a":{"b":[{"id":1}]}}"#,
        r#"d{"a":{"id":1}}"#,
        "uTitle\n\nid,n\n1,\"a\r\n\"\"b\"\n2,c\n",
        "U\u{feff}id;n\r\n1;a\r\n;b\r\n2\r\n1;c\r\n",
        "usep=|\r id | n |\r007|ü,1|\r",
        "ca\t1\nc\t2",
        "hsorted,id\nid,n\n1,a",
        "qn:id\n\"a:1",
    ];
    let utf16 = [u16::to_le_bytes, u16::to_be_bytes].map(|unit| {
        "u".bytes().chain("\u{feff}id\tn\r\n7\t\u{10000}\r\n".encode_utf16().flat_map(unit)).collect()
    });
    texts.into_iter().map(Vec::from).chain(utf16).collect()
}

/// Checks a file. A second pass then finds the same number of valid records, and the values of the
/// user's own file are JSON.
fn read(
    mut bytes: &[u8],
    field: Option<&str>,
    array: Option<&str>,
    csv: Option<CsvOptions>,
    skips_invalid: bool,
) -> Option<()> {
    let file = ImportFile::of_stream(&mut bytes).ok()?;
    let import = Import {
        form: file.form(field.map(String::from), array, csv).ok()?,
        file,
        limits: NodeLimits::default(),
        is_strong: false,
        stores_documents: false,
        skips_conflicts: true,
        skips_invalid,
        pushes_items: false,
    };
    let checked = import.check().ok()?;
    let mut pass = import.pass(&checked).expect("the file was checked");
    let mut invalid = 0;
    while let Some(record) = pass.next().expect("the file was checked") {
        match record {
            Ok(Record { kind: None, content: RecordValue::Bytes { bytes, .. }, .. }) => {
                serde_json::from_slice::<IgnoredAny>(&bytes).expect("the value is JSON");
            }
            Ok(_) => {}
            Err(_) => {
                assert!(pass.records.last().ends_with(b"\n"));
                invalid += 1;
            }
        }
    }
    assert_eq!((pass.count, invalid), (checked.total, checked.invalid));
    Some(())
}
