//! The forms of `--token-file`.

use super::*;

#[test]
fn a_token_file_holds_a_secret_or_json_and_no_error_shows_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let words = ["put", "b/k", "v", "--token-file", file.path().to_str().unwrap()];
    for (text, header) in [
        ("\u{feff} s3cret \r\n", Some("Bearer s3cret")),
        (r#"{"token": "s3cret", "name": "app"}"#, Some("Bearer s3cret")),
        ("\"s3cret\"\n", Some("Bearer s3cret")),
        ("\n", None),
    ] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(exchange(done(), &words).0.header("authorization"), header, "{text}");
    }
    for text in ["s3cret\nother", r#"{"token":"s3cret"#, &"s3cret".repeat(20_000)] {
        std::fs::write(&file, text).unwrap();
        let error = run_at(&unreachable_endpoint(), &words).unwrap_err();
        assert!(error.exit_code() == 2 && !error.to_string().contains("s3cret"), "{error}");
    }
}
