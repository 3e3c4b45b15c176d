//! The files that an import reads, and those that it refuses.

use super::check::Import;
use super::conflicts::Layers;
use super::csv_header::CsvOptions;
use super::format::{Record, RecordValue};
use super::limits::NodeLimits;
use super::repeats::Repeats;
use super::source::ImportFile;
use crate::line::ExportLine;

fn open(
    mut bytes: &[u8],
    field: Option<&str>,
    array: Option<&str>,
    csv: Option<CsvOptions>,
) -> Result<Import, String> {
    let file = ImportFile::of_stream(&mut bytes).map_err(|error| error.to_string())?;
    Ok(Import {
        form: file.form(field.map(String::from), array, csv)?,
        file,
        limits: NodeLimits::default(),
        is_strong: false,
        stores_documents: false,
        skips_conflicts: false,
        skips_invalid: false,
        pushes_items: false,
    })
}

/// Checks a file, and returns `LINE KEY VALUE` for each valid record.
fn records(import: &Import) -> Result<Vec<String>, String> {
    let checked = import.check()?;
    let mut pass = import.pass(&checked)?;
    let mut found = Vec::new();
    while let Some(record) = pass.next()? {
        let Ok(record) = record else { continue };
        let value = match record.content {
            RecordValue::Bytes { bytes, .. } => String::from_utf8_lossy(&bytes).into_owned(),
            other => format!("{other:?}"),
        };
        found.push(format!("{} {} {value}", record.line, record.key.as_bytes().escape_ascii()));
    }
    Ok(found)
}

fn read(bytes: &[u8], field: Option<&str>) -> Result<Vec<String>, String> {
    records(&open(bytes, field, None, None)?)
}

/// Returns the keys of a file with spaces between them, or the error.
fn keys(import: Result<Import, String>) -> String {
    let key = |record: &String| record.split(' ').nth(1).expect("a key").to_owned();
    import
        .and_then(|import| records(&import))
        .map_or_else(|error| error, |all| Vec::from_iter(all.iter().map(key)).join(" "))
}

#[test]
fn no_row_is_taken_for_the_header() {
    let rows = "email,channels\nada,phone\nbob,post\n";
    for (file, expected) in [
        (format!("{rows}cy,\"post|email|phone\"\n"), "ada bob cy"),
        (format!("{rows}cy,\"post|email|phone\"\ndi,web\n"), "ada bob cy di"),
        (format!("{rows}cy,email,phone\ndi,web,phone\n"), "line 4: 3 cells, but the header in line 1 has 2"),
        (format!("{rows}cy\ndi,web\n"), "line 4: 1 cell, but the header in line 1 has 2"),
        (format!("Smith, John\n{rows}"), "ada bob"),
        (format!("Exported,today\n\n{rows}"), "ada bob"),
        (format!("Account,4711\n{rows}"), "ada bob"),
        ("email;a|b|email\nada;c\n".into(), "ada"),
        (format!("Date,today\n{rows}"), "ada bob"),
        (format!("Date,today\r\nAuthor,Grace\r\n{rows}"), "ada bob"),
        (
            "name,channel\nada,phone\nbob,email\ncy,post\ndi,email\n".into(),
            "line 3 has a cell `email`, but the header may be line 1",
        ),
        (
            "name,channel\nada,phone\nbob,email\n".into(),
            "line 3 has a cell `email`, but the header may be line 1",
        ),
        (
            "name,channels\nada,post|email|phone\n".into(),
            "line 2 has a cell `email`, but the header may be line 1",
        ),
        ("email\nada\npost|email\na|b\n".into(), "line 3 has a cell `email`, but the header may be line 1"),
        (",name,n\nemail,a,b\nada,c,d\n".into(), "ada"),
        ("Exported,today,,\nemail,a,b,c\nada,1,2,3\n".into(), "ada"),
        (format!("{rows}Email,Channels\n"), "line 4: the row repeats the header"),
        ("// users\n[{\"email\":1}]".into(), "JSON begins in line 2"),
        ("```json\n{\"email\":1}\n```".into(), "JSON begins in line 2"),
    ] {
        let found = keys(open(file.as_bytes(), Some("email"), None, None));
        assert!(
            found == expected || expected.contains("line") && found.starts_with(expected),
            "{file}: {found}"
        );
    }
}

#[test]
fn options_name_the_header_the_separator_and_the_quoting() {
    let usual = CsvOptions::default;
    let merged = "id\tname\n1\t\"Heroes\n2\tb\n3\t12\"\n4\td\n";
    for (file, options, expected) in [
        (merged, CsvOptions { quote: None, ..usual() }, "1 2 3 4"),
        ("id\tname\n2\t\"Weird Al\" Yankovic", CsvOptions { quote: None, ..usual() }, "2"),
        ("id,name\n'1,2',\"", CsvOptions { quote: Some(b'\''), ..usual() }, "1,2"),
        ("sorted,id\nid,name\n1,a", CsvOptions { header_line: Some(2), ..usual() }, "1"),
        ("name:id\na,b:1", CsvOptions { separator: Some(b':'), ..usual() }, "1"),
        (
            "a,b;1\nc;2",
            CsvOptions { columns: Some(vec!["n".into(), "id".into()]), separator: Some(b';'), ..usual() },
            "1 2",
        ),
        ("a\t1\nc\t2", CsvOptions { columns: Some(vec!["n".into(), "id".into()]), ..usual() }, "1 2"),
    ] {
        assert_eq!(keys(open(file.as_bytes(), Some("id"), None, Some(options))), expected, "{file}");
    }
    let notes =
        |file: &str| open(file.as_bytes(), Some("id"), None, None).unwrap().check().unwrap().notes.concat();
    assert!(notes(merged).contains("look like several rows (1 times, first in line 2)"));
    for (file, line) in [("Sorted by,id\nid,name\n1,a", 2), ("id,name\n1,a\n\nid,price\n7,9", 4)] {
        assert!(notes(file).contains(&format!("line {line} is taken for a row")), "{file}");
    }
    assert_eq!(notes("Date,today\nid,name\n1,a"), "the header is in line 2; the lines above it are ignored");
    assert_eq!(notes("id,address,n\n1,\"Main St\nLondon, UK\",2\n"), "");
}

#[test]
fn keys_and_records_are_found_inside_objects() {
    let two = r#"{"a":[{"id":1}],"b":{"c":[{"id":2}]}}"#;
    for (file, field, array, expected) in [
        (r#"{"user":{"id":1}} {"user.id":2,"user":{"id":3}}"#, "user.id", None, "1 2"),
        (r#"{"_id":{"$oid":"5f"}} {"_id":{"$numberLong":"7"}}"#, "_id", None, "5f 7"),
        (
            "\u{feff}{\"bbox\":[1.5,-2],\"n\":null,\n\"features\" : [{\"id\":1},{\"id\":2}],\"z\":\"]\"}\n",
            "id",
            None,
            "1 2",
        ),
        (r#"{"id":1,"items":[{"id":2}]}"#, "id", None, "1"),
        (r#"{"id":1,"items":[{"id":2}]}"#, "id", Some("items"), "2"),
        (two, "id", Some("b.c"), "2"),
        (two, "id", None, "the arrays `a`, `b.c` have records: name one with --array"),
        (two, "id", Some("c"), "the object has no array `c`"),
        ("{\"data\":\n[{\"id\":1},\n{}]}", "id", None, "line 3: the object has no field `id`"),
        (r#"{"data":[{"id":1}]} {"data":[{"id":2}]}"#, "id", None, "line 1: the object has no field `id`"),
        (
            r#"{"data":[{"id":1}]} {}"#,
            "id",
            Some("data"),
            "line 1: with --array, the file must be one object",
        ),
        (
            r#"{"data":[{"id":1}]"#,
            "id",
            None,
            "invalid JSON: EOF while parsing an object at line 1 column 18",
        ),
    ] {
        assert_eq!(keys(open(file.as_bytes(), Some(field), array, None)), expected, "{file}");
    }
}

#[test]
fn invalid_records_are_set_aside_in_the_form_of_their_file() {
    let skipping = |file: &str| {
        open(file.as_bytes(), Some("id"), None, None).map(|it| Import { skips_invalid: true, ..it })
    };
    for (file, expected) in [
        ("id;n\n1;a\n;\"b;\"\n2\n1;c\n3;d\n1;e\n", "id;n\n;\"b;\"\n2\n1;c\n1;e\n"),
        (
            r#"[{"id":1},{"id":null},{"id":3},{"id":1},{"id":2 2}]"#,
            "{\"id\":null}\n{\"id\":1}\n{\"id\":2 2}\n",
        ),
    ] {
        let (import, mut aside) = (skipping(file).unwrap(), Vec::new());
        import.set_aside(&import.check().unwrap(), &mut aside).unwrap();
        assert_eq!((keys(Ok(import)), String::from_utf8(aside).unwrap()), ("1 3".into(), expected.into()));
    }
    assert_eq!(keys(skipping(r#"{"no":1}"#)), "no record is valid: line 1: the object has no field `id`");
    assert!(keys(skipping("id,n\n1,a\n2,\"b\n")).starts_with("line 3: a quote is not closed"));
}

#[test]
fn the_values_of_one_layer_never_need_the_same_place() {
    let mut layers = Layers::default();
    for (key, path, kind, value, expected) in [
        ("a", "p q", "set", "[]", 0),
        ("a", "p q", "set", "[]", 0),
        ("a", "p q", "counter", "1", 1),
        ("a", "p r", "counter", "1", 0),
        ("a", "p", "counter", "1", 2),
        ("a", "s", "multi", "1", 0),
        ("a", "s", "set", "[]", 1),
        ("a", "s", "set", "[]", 1),
        ("a", "", "flag", "true", 3),
        ("b", "", "flag", "true", 0),
    ] {
        let path: Vec<_> = path.split_whitespace().collect();
        let line = format!(r#"{{"key":"{key}","path":{path:?},"type":"{kind}","value":{value}}}"#);
        let record = Record::of_line(serde_json::from_str(&line).unwrap(), 1).unwrap();
        assert_eq!(layers.place(&record), expected, "{line}");
    }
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
        (b"id,n\n1\n", "line 2: 1 cell,"),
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
    for (finds_all, expected) in [(false, &[(7, 140_001)][..]), (true, &[(7, 140_001), (3, 140_002)])] {
        let mut repeats = Repeats::new(finds_all);
        for (number, name) in (1..).zip((1..=140_000_u32).chain([7, 3])) {
            repeats.add(&name.to_be_bytes(), number).expect("there is room");
        }
        assert_eq!(repeats.find().expect("it is read"), expected);
    }
}
