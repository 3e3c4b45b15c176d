//! The text of a script, its compilation, and the cache behind `EVALSHA`.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;

use mlua::chunk::Compiler;
use ring::digest;

use super::{checkpoints, limits};
use crate::reply::Reply;

/// Maximum length of a script, in bytes. A longer one is refused, because the compiler cannot be
/// interrupted.
pub(super) const TEXT_BYTES_MAX: usize = 64 << 10;
/// Maximum number of scripts that a node remembers. Beyond it the oldest is dropped.
pub(super) const SCRIPTS_MAX: usize = 4096;
/// Maximum length of all texts in a cache. Beyond it the oldest is dropped.
const CACHE_BYTES_MAX: usize = 8 << 20;
/// The compiler's stack. It recurses for each operator of a chain like `a+a+a`.
const COMPILER_STACK_BYTES: usize = TEXT_BYTES_MAX * 1024;
/// The flags that a first line like `#!lua flags=no-writes` may have.
const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// A script. Clones share the text and the compiled code.
#[derive(Clone, Debug)]
pub struct Script(Arc<Source>);

#[derive(Debug)]
struct Source {
    text: Vec<u8>,
    sha: OnceLock<String>,
    bytecode: OnceLock<Result<Vec<u8>, Reply>>,
}

impl Script {
    /// Creates a script without compiling or hashing it.
    pub fn new(text: &[u8]) -> Script {
        Script(Arc::new(Source { text: text.to_vec(), sha: OnceLock::new(), bytecode: OnceLock::new() }))
    }

    /// Returns the SHA-1 of the text, as 40 lower-case digits.
    pub fn sha(&self) -> &str {
        self.0.sha.get_or_init(|| sha1_hex(self.text()))
    }

    /// Returns the text.
    pub fn text(&self) -> &[u8] {
        &self.0.text
    }

    /// Compiles the script, unless that has been done.
    pub fn check(&self) -> Result<(), Reply> {
        self.bytecode().map(drop)
    }

    /// Returns true if the first line has the flag `no-writes`. The caller of [`run`](super::run)
    /// must then refuse commands that write.
    pub fn is_read_only(&self) -> bool {
        split_shebang(self.text()).is_ok_and(|(is_read_only, _)| is_read_only)
    }

    pub(super) fn bytecode(&self) -> Result<&[u8], Reply> {
        if let Some(compiled) = self.0.bytecode.get() {
            return compiled.as_deref().map_err(Reply::clone);
        }
        if self.text().len() > TEXT_BYTES_MAX {
            return Err(Reply::error(format!("ERR the script is longer than {TEXT_BYTES_MAX} bytes")));
        }
        let (_, body) = split_shebang(self.text())?;
        let compile = || (compile(body), limits::thread_time());
        let (compiled, time) = thread::scope(|scope| {
            let builder = thread::Builder::new().name("lua-compiler".into()).stack_size(COMPILER_STACK_BYTES);
            let compiler = builder.spawn_scoped(scope, compile).map_err(|error| error.to_string())?;
            compiler.join().map_err(|_| "the compiler failed".to_string())
        })
        .map_err(|reason| Reply::error(format!("ERR cannot compile the script: {reason}")))?;
        limits::charge(time);
        self.0.bytecode.get_or_init(|| compiled).as_deref().map_err(Reply::clone)
    }
}

impl PartialEq for Script {
    fn eq(&self, other: &Script) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.text() == other.text()
    }
}

impl Eq for Script {}

/// The scripts that a node knows by their SHA-1.
#[derive(Debug, Default)]
pub struct ScriptCache(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    by_sha: HashMap<Vec<u8>, Script>,
    oldest_first: VecDeque<Script>,
    bytes: usize,
}

impl ScriptCache {
    /// Adds a script, unless it is too long to run.
    pub fn insert(&self, script: &Script) {
        let mut known = self.lock();
        if script.text().len() > TEXT_BYTES_MAX || known.by_sha.contains_key(script.sha().as_bytes()) {
            return;
        }
        known.by_sha.insert(script.sha().into(), script.clone());
        known.oldest_first.push_back(script.clone());
        known.bytes += script.text().len();
        while (known.by_sha.len() > SCRIPTS_MAX || known.bytes > CACHE_BYTES_MAX)
            && let Some(oldest) = known.oldest_first.pop_front()
        {
            known.by_sha.remove(oldest.sha().as_bytes());
            known.bytes -= oldest.text().len();
        }
    }

    /// Returns the script with this SHA-1, in upper or lower case.
    pub fn get(&self, sha: &[u8]) -> Option<Script> {
        let mut sha = <[u8; 40]>::try_from(sha).ok()?;
        sha.make_ascii_lowercase();
        self.lock().by_sha.get(sha.as_slice()).cloned()
    }

    /// Drops all scripts.
    pub fn clear(&self) {
        *self.lock() = Known::default();
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn sha1_hex(bytes: &[u8]) -> String {
    let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let digits = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

/// Returns true if the script may not write, and the text without `#!…`. Lines keep their numbers.
fn split_shebang(text: &[u8]) -> Result<(bool, &[u8]), Reply> {
    if !text.starts_with(b"#!") {
        return Ok((false, text));
    }
    let end = memchr::memchr(b'\n', text).ok_or_else(|| Reply::error("ERR Invalid script shebang"))?;
    let line = String::from_utf8_lossy(&text[..end]);
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(Reply::error(format!("ERR Unexpected engine in script shebang: {engine}")));
    }
    let mut is_read_only = false;
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(Reply::error(format!("ERR Unknown lua shebang option: {word}")));
        };
        for flag in flags.split_terminator(',') {
            if !FLAGS.contains(&flag) {
                return Err(Reply::error(format!("ERR Unexpected flag in script shebang: {flag}")));
            }
            is_read_only |= flag == "no-writes";
        }
    }
    Ok((is_read_only, &text[end..]))
}

fn compile(body: &[u8]) -> Result<Vec<u8>, Reply> {
    // Without optimization nothing is computed early, and no call bypasses the sandbox.
    let bytecode = Compiler::new().set_optimization_level(0).compile(body).map_err(compile_error)?;
    checkpoints::add(&bytecode).ok_or_else(|| {
        Reply::error("ERR Error compiling script (new function): a branch or loop has too many operators")
    })
}

fn compile_error(error: mlua::Error) -> Reply {
    let message = match error {
        mlua::Error::SyntaxError { message, .. } => message,
        other => other.to_string(),
    };
    Reply::error(format!("ERR Error compiling script (new function): user_script:{message}"))
}
