//! `meridian edit`: opens a document in the user's editor, and writes the differences.

use super::answer::{self, indented};
use super::request::{KeyOptions, ResultKind};
use super::{warn_unconfirmed, with_level};
use crate::args::one;
use crate::terminal::escape_line;
use crate::{CliError, Environment, connect, pins};
use clap::ArgMatches;
use meridian_client::{Answer, Client, Code};
use serde::Serialize;
use serde_json::value::RawValue;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};
use tempfile::TempDir;

/// Body of the POST.
#[derive(Serialize)]
struct UpdateOperation<'a> {
    op: &'a str,
    path: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<&'a RawValue>,
    to: &'a RawValue,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

/// The file that the user edits.
struct Draft {
    /// A directory that only the user can open. It also covers the copies that an editor makes.
    directory: TempDir,
    /// The text with which the file began.
    shown: String,
}

/// Runs the command.
pub(crate) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let client = connect::client(matches, &environment)?;
    let mut options = KeyOptions::of(matches);
    options.kind = Some("json".into());
    let from: Option<Box<RawValue>> = match client.send_paged(options.get(matches)).await {
        Err(error) if matches!(error.code(), Some(Code::KeyNotFound | Code::FieldNotFound)) => None,
        answer => Some(serde_json::from_slice(&answer?.body).map_err(|_| CliError::unexpected_response())?),
    };
    let draft = Draft::create(from.as_deref().map_or("{}", RawValue::get))
        .map_err(|error| CliError::Failed(format!("cannot create a file in TMPDIR: {error}")))?;
    let written = match draft.edit(&mut environment).await {
        Ok(Some(to)) => write(&client, &options, from.as_deref(), &to, matches).await,
        Ok(None) => {
            eprintln!("nothing was changed");
            return Ok(());
        }
        Err(error) => Err(error),
    };
    let (answer, unconfirmed) = with_level(written.map_err(|error| draft.keep(error))?);
    unconfirmed.iter().for_each(warn_unconfirmed);
    let result = if answer.body.is_empty() { ResultKind::Done } else { ResultKind::ChangeCount };
    let output = answer::format(result, &options.key, &answer, environment.format(matches))?;
    environment.write(output).map(drop)
}

async fn write(
    client: &Client,
    options: &KeyOptions,
    from: Option<&RawValue>,
    to: &RawValue,
    matches: &ArgMatches,
) -> Result<Answer, CliError> {
    let path = options.field.as_ref().map_or(&[][..], |field| &field.names);
    let operation = UpdateOperation { op: "update", path, from, to, id: one(matches, "id") };
    let body = serde_json::to_vec(&operation).expect("strings and checked JSON can be written");
    Ok(pins::send(client, options.post(options.path(), body), matches).await?)
}

impl Draft {
    fn create(json: &str) -> io::Result<Draft> {
        let private = Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix("meridian-edit-").permissions(private).tempdir()?;
        let draft = Draft { directory, shown: indented(json) + "\n" };
        fs::write(draft.path(), &draft.shown)?;
        Ok(draft)
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("document.json")
    }

    /// Lets the user edit the file. Returns its JSON; `None` if at most white space has changed.
    async fn edit(&self, environment: &mut Environment<'_>) -> Result<Option<Box<RawValue>>, CliError> {
        loop {
            let path = self.path();
            // The client must go on, so that it notices the connections that a node closes.
            let editor = tokio::task::spawn_blocking(move || open_editor(&path));
            editor.await.expect("the editor's thread does not panic")?;
            let cause = match self.read() {
                Ok(json) if indented(json.get()) == self.shown.trim_end() => return Ok(None),
                Ok(json) => return Ok(Some(json)),
                Err(cause) => escape_line(&cause),
            };
            if environment.terminal.is_none() {
                return Err(CliError::Failed(format!("{cause}; nothing was changed")));
            }
            environment.confirm(&format!("{cause}. The editor will open again"))?;
        }
    }

    /// Returns the JSON in the file, without its white space.
    fn read(&self) -> Result<Box<RawValue>, String> {
        let bytes = fs::read(self.path()).map_err(|error| format!("cannot read the file: {error}"))?;
        let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or("the file is not UTF-8: save it in that encoding")?;
        let json: &RawValue = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| format!("invalid JSON: {error}"))?;
        // The indentation could double the request. No string has a line end in it.
        let compact = json.get().lines().map(str::trim_ascii).collect();
        Ok(RawValue::from_string(compact).expect("only white space was removed"))
    }

    /// Keeps the file if the user has changed it, and adds its name to an error.
    fn keep(self, error: CliError) -> CliError {
        let path = self.path();
        if !fs::read(&path).is_ok_and(|bytes| bytes != self.shown.as_bytes()) {
            return error;
        }
        drop(self.directory.keep());
        let path = escape_line(&path.to_string_lossy());
        CliError::Exit(error.exit_code(), format!("{error}\nYour text is kept in {path}"))
    }
}

/// Runs the user's editor until it ends.
fn open_editor(file: &Path) -> Result<(), CliError> {
    let editor = ["VISUAL", "EDITOR"].into_iter().filter_map(env::var_os).find(|name| !name.is_empty());
    let editor: OsString = editor.unwrap_or("vi".into());
    // The variable is a line for the shell, like `code --wait`.
    let mut line = editor.clone();
    line.push(r#" "$1""#);
    let cause = match Command::new("/bin/sh").arg("-c").arg(line).arg("sh").arg(file).status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let editor = escape_line(&editor.to_string_lossy());
    Err(CliError::Failed(format!("the editor `{editor}` has failed ({cause}); nothing was changed")))
}
