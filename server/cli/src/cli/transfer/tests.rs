//! The files that an import reads, and those that it refuses.

use super::format::{Record, RecordValue};
use super::import::Import;
use super::repeats::Repeats;
use super::source::ImportFile;
use crate::line::ExportLine;

/// Checks a file, and returns `LINE KEY VALUE` for each record.
fn read(mut bytes: &[u8], field: Option<&str>) -> Result<Vec<String>, String> {
    let import = Import {
        file: ImportFile::of_stream(&mut bytes).map_err(|error| error.to_string())?,
        field: field.map(String::from),
        is_csv: false,
        is_strong: false,
        skips_conflicts: false,
        pushes_items: false,
    };
    import.check()?;
    let mut records = import.records()?;
    let mut found = Vec::new();
    while let Some(record) = records.next_record()? {
        let value = match record.content {
            RecordValue::Bytes { bytes, .. } => String::from_utf8_lossy(&bytes).into_owned(),
            other => format!("{other:?}"),
        };
        found.push(format!("{} {} {value}", record.line, record.key.as_bytes().escape_ascii()));
    }
    Ok(found)
}

#[test]
fn csv_is_read_as_spreadsheets_save_it() {
    let utf16 =
        |unit: fn(u16) -> [u8; 2]| "\u{feff}id\tn\r\n007\tü,1\r\n".encode_utf16().flat_map(unit).collect();
    for (file, line) in [
        ("id,n\n007,\"ü,1\"".into(), 2),
        ("\u{feff}id;n\r\n\r\n;\r\n007;ü,1\r\n".into(), 4),
        ("sep=|\r id | n |\r007|ü,1|\r".into(), 3),
        ("\"All\" of 2024, by id\nid,\n\nid,n\n007,\"ü,1\"\n".into(), 5),
        (utf16(u16::to_le_bytes), 2),
        (utf16(u16::to_be_bytes), 2),
    ] {
        let file: Vec<u8> = file;
        assert_eq!(read(&file, Some("id")), Ok(vec![format!(r#"{line} 007 {{"id":"007","n":"ü,1"}}"#)]));
    }
    assert_eq!(read(b"n, ID\na b, 1", Some("id")), Ok(vec![r#"2 1 {"n":"a b","ID":"1"}"#.into()]));
    let rows = read(b",id\n\"a\r\n\"\"b\",1\n5\" disk,2", Some("id")).expect("it is valid");
    assert_eq!(rows, [r#"2 1 {"column_1":"a\r\n\"b","id":"1"}"#, r#"4 2 {"column_1":"5\" disk","id":"2"}"#]);
}

#[test]
fn json_keeps_its_digits_and_strings() {
    let first = r#"{"id":12345678901234567890123,"n":[1.50,1e2],"s":"} \" \\"}"#;
    for file in [
        format!("{first}\r\n\r\n{{\"id\":\"\\u0061\"}}"),
        format!("\u{feff}[ {} ,\n {{\"id\" : \"\\u0061\"}} ]\n", first.replace(",\"n", ",\n\"n")),
    ] {
        let expected = [format!("1 12345678901234567890123 {first}"), r#"3 a {"id":"\u0061"}"#.into()];
        assert_eq!(read(file.as_bytes(), Some("id")), Ok(expected.into()));
    }
}

#[test]
fn a_bad_record_is_named_with_its_line() {
    for (file, expected) in [
        (&b"id,n\r\n1,a\r\n\r\n2,b\r\n1,c\r\n"[..], "line 5: the key `1` is repeated from line 2"),
        (b"id,n\n1,\"a\n2,b\n", "line 2: a quote is not closed"),
        (b"id,n\n1,\"a\n2,\"b\"\n", "line 2: text follows a closing quote"),
        (b"id,n\n1,a,b\n", "line 2: 3 cells"),
        (b"id,n\n1\n", "line 2: 1 cells"),
        (b"id,n\n ,a\n", "line 2: the key in the column `id` is empty"),
        (b"id,n\n1,\xfc\n", "line 2: not UTF-8"),
        (b"id,n\n1,a\nid,n\n", "line 3: the row repeats the header"),
        (b"id,n,n\n", "line 1: two columns"),
        (b"no,n\n1,a\n", "no CSV header has a column `id`: line 1 is `no,n`"),
        (b"id, n\n1, \"a\"\n", "line 2: a space stands before"),
        (b" \n", "the file is empty"),
        (b"{\"id\":1}\n{\"id\":\"1\"}", "line 2: the key `1` is repeated from line 1"),
        (b"{\"id\":1}\n{\"id\":2\n{\"id\":3}", "line 2: the object has no end"),
        (b"{\"id\":1,\n\"n\":1 2}", "line 1: invalid JSON: expected `,` or `}` in line 2"),
        (b"[{\"id\":1},\n{\"n\":1}]", "line 2: the object has no field `id`"),
        (b"[{\"id\":1},\n", "line 2: the file ends inside the array"),
        (b"[{\"id\":1}] 5", "line 1: expected nothing"),
        (b"{\"id\":null}", "line 1: `id` must be"),
        (b"{\"id\":1,\"id\":2}", "line 1: the object has the field `id` twice"),
    ] {
        let error = read(file, Some("id")).expect_err(expected);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn an_incomplete_or_inconsistent_export_is_refused() {
    let first = r#"{"meridian_export":1}"#;
    let counter = r#"{"key":"a","type":"counter","value":1}"#;
    let field = r#"{"key":"a","path":["n"],"type":"counter","value":1}"#;
    for (lines, expected) in [
        (&[first, counter][..], "the export is incomplete"),
        (&[first, counter, first], "line 3: the export before this line is incomplete"),
        (&[first, counter, r#"{"complete":2}"#], "line 3: the export had 2 records, but the file has 1"),
        (&[r#"{"meridian_export":2}"#], "line 1: unsupported format 2"),
        (&[counter, counter], "line 2: the key `a` is repeated"),
        (&[counter, field], "line 2: the key `a` is repeated"),
        (&[field, field], "line 2: the field `n` of the key `a` is repeated"),
        (&[r#"{"key":"a","type":"counter","value":1.5}"#], "line 1: the value of a counter must be"),
        (&[r#"{"id":1}"#], "line 1: not a line of an export (unknown field `id`)"),
    ] {
        let error = read(lines.join("\n").as_bytes(), None).expect_err(expected);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_line_keeps_every_byte_of_a_value() {
    for content_type in ["application/json", "text/plain"] {
        for value in [&b"null"[..], b"\"a\"", b" 1\n", b"[\n]", b"{", b"", b"\xff", br#"{"base64":"AA=="}"#] {
            let line = ExportLine { kind: Some("register".into()), ..ExportLine::of_key(b"k") };
            let text = serde_json::to_string(&line.with_bytes(content_type, value)).expect("plain data");
            let record = Record::of_line(serde_json::from_str(&text).expect("a line"), 1);
            let content = record.expect("a record").content;
            assert!(matches!(content, RecordValue::Bytes { bytes, .. } if bytes == value), "{text}");
            assert!(!text.contains('\n'), "{text}");
        }
    }
}

#[test]
fn a_repeat_is_found_among_names_on_disk() {
    let mut repeats = Repeats::new();
    for (number, name) in (1..).zip((1..=140_000_u32).chain([7, 3])) {
        repeats.add(&name.to_be_bytes(), number).expect("there is room");
    }
    assert_eq!(repeats.first().expect("it is read"), Some((7, 140_001)));
}
