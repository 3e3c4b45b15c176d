//! The imports between the files of a crate, and circles among them.
//!
//! A file imports another one if any path in it, in a `use` or in code, leads to an item of that
//! file. Paths are followed through re-exports. `mod` imports nothing, and tests do not count.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Keywords before the name of an item.
const DEFINING: [&str; 7] = ["struct", "enum", "trait", "type", "fn", "const", "static"];
/// Number of re-exports after which a path is taken to lead out of the crate, like `use a::a`.
const HOPS_MAX: usize = 8;

type Segments = Vec<String>;
/// Returns the text of a file, by its path below the crate's `src`.
type Source<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Default)]
struct Module {
    file: String,
    items: BTreeSet<String>,
    /// The names that `use` brings in, with their paths. The name of a glob is `*`.
    uses: Vec<(String, Segments)>,
    /// The paths in the code.
    paths: Vec<Segments>,
}

/// The modules of a crate, by their paths.
#[derive(Default)]
struct Modules(BTreeMap<Segments, Module>);

/// Returns the files that each file imports.
pub(crate) fn imports(source: Source) -> BTreeMap<String, BTreeSet<String>> {
    let mut modules = Modules::default();
    modules.read(&[], source);
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for (at, module) in &modules.0 {
        let paths = module.uses.iter().map(|(_, path)| path).chain(&module.paths);
        let found = paths.filter_map(|path| modules.resolve(at, path, HOPS_MAX));
        let files = found.map(|other| other.file.clone()).filter(|file| *file != module.file);
        imports.entry(module.file.clone()).or_default().extend(files);
    }
    imports
}

/// Returns the shortest circle through each file that is in one.
pub(crate) fn circles(imports: &BTreeMap<String, BTreeSet<String>>) -> BTreeSet<String> {
    let through = |first: &String| {
        let mut seen = BTreeSet::new();
        let mut ways = VecDeque::from([vec![first.as_str()]]);
        loop {
            let mut way = ways.pop_front()?;
            let next = &imports[*way.last()?];
            if next.contains(first) {
                let least = (0..way.len()).min_by_key(|place| way[*place])?;
                way.rotate_left(least);
                return Some(format!("{} > {}", way.join(" > "), way[0]));
            }
            let new = next.iter().filter(|file| seen.insert(*file));
            ways.extend(new.map(|file| [&way[..], &[file.as_str()]].concat()));
        }
    };
    imports.keys().filter_map(through).collect()
}

impl Modules {
    fn read(&mut self, at: &[String], source: Source) {
        let files = match at.join("/") {
            stem if stem.is_empty() => ["lib.rs".into(), "main.rs".into()],
            stem => [format!("{stem}.rs"), format!("{stem}/mod.rs")],
        };
        let found = files.iter().find_map(|file| Some((file, source(file)?)));
        let (file, text) = found.unwrap_or_else(|| panic!("there is none of {files:?}"));
        self.add(at, file, text.parse().expect("the file is Rust"), source);
    }

    fn add(&mut self, at: &[String], file: &str, code: TokenStream, source: Source) {
        let tokens = without_tests(code);
        let mut module = Module { file: file.into(), ..Module::default() };
        let mut own = Vec::new();
        let mut rest = &tokens[..];
        while let [first, after @ ..] = rest {
            rest = after;
            match (first, after) {
                (_, [name, body, after @ ..]) if is(first, "mod") => {
                    let child = [at, &[name.to_string()]].concat();
                    match body {
                        TokenTree::Group(body) => self.add(&child, file, body.stream(), source),
                        _ => self.read(&child, source),
                    }
                    rest = after;
                }
                (_, [name, ..]) if DEFINING.iter().any(|keyword| is(first, keyword)) => {
                    module.items.insert(name.to_string());
                }
                _ => own.push(first.clone()),
            }
        }
        module.scan(&own);
        self.0.insert(at.to_vec(), module);
    }

    /// Returns the module that defines the item of a path. A path to a module names no item.
    fn resolve(&self, at: &[String], path: &[String], hops: usize) -> Option<&Module> {
        let (name, rest) = path.split_first()?;
        let inner = match name.as_str() {
            "crate" => Vec::new(),
            "super" => at.split_last()?.1.to_vec(),
            "self" => at.to_vec(),
            _ => [at, &path[..1]].concat(),
        };
        if !rest.is_empty() && self.0.contains_key(&inner) {
            return self.resolve(&inner, rest, hops);
        }
        let module = &self.0[at];
        if name == "*" || rest.is_empty() && module.items.contains(name) {
            return Some(module);
        }
        let hops = hops.checked_sub(1)?;
        let used = module.uses.iter().find_map(|(alias, full)| match full.split_last()? {
            _ if alias == name => self.resolve(at, &[full, rest].concat(), hops),
            (_, from) if alias == "*" => self.resolve(at, &[from, path].concat(), hops),
            _ => None,
        });
        used.or(module.items.contains(name).then_some(module))
    }
}

impl Module {
    fn scan(&mut self, mut tokens: &[TokenTree]) {
        while let [first, rest @ ..] = tokens {
            tokens = rest;
            match first {
                TokenTree::Group(group) => self.scan(&without_tests(group.stream())),
                _ if is(first, "use") && !rest.first().is_some_and(|next| is(next, "<")) => {
                    let end = rest.iter().position(|token| is(token, ";")).expect("a `use` ends");
                    self.scan_use(Vec::new(), &rest[..end]);
                    tokens = &rest[end..];
                }
                TokenTree::Ident(name) => {
                    let mut path = vec![name.to_string()];
                    while let [one, two, TokenTree::Ident(name), rest @ ..] = tokens
                        && is(one, ":")
                        && is(two, ":")
                    {
                        path.push(name.to_string());
                        tokens = rest;
                    }
                    self.paths.extend((path.len() > 1).then_some(path));
                }
                _ => {}
            }
        }
    }

    fn scan_use(&mut self, mut path: Segments, tree: &[TokenTree]) {
        for (place, token) in tree.iter().enumerate() {
            if let TokenTree::Group(group) = token {
                let tokens = Vec::from_iter(group.stream());
                let trees = tokens.split(|token| is(token, ",")).filter(|tree| !tree.is_empty());
                return trees.for_each(|tree| self.scan_use(path.clone(), tree));
            } else if is(token, "as") {
                return self.uses.push((tree[place + 1].to_string(), path));
            } else if !is(token, ":") && !is(token, "self") {
                path.push(token.to_string());
            }
        }
        self.uses.push((path.last().expect("a `use` names something").clone(), path));
    }
}

pub(crate) fn is(token: &TokenTree, text: &str) -> bool {
    !matches!(token, TokenTree::Group(_)) && token.to_string() == text
}

/// Leaves out the items that only tests have.
pub(crate) fn without_tests(code: TokenStream) -> Vec<TokenTree> {
    let mut is_test = false;
    let is_kept = |token: &TokenTree| {
        let was_test = is_test;
        is_test = match token {
            TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => {
                was_test || group.to_string().replace(' ', "") == "[cfg(test)]"
            }
            TokenTree::Group(group) => was_test && group.delimiter() != Delimiter::Brace,
            _ => was_test && !is(token, ";") && !is(token, ","),
        };
        !was_test
    };
    code.into_iter().filter(is_kept).collect()
}

#[test]
fn a_circle_is_noticed_however_it_is_written() {
    let with = |code: &str| {
        let files = BTreeMap::from([
            ("lib.rs", "mod a; mod b; pub use a::A as Renamed; pub use a::*; pub use b::d::D;"),
            ("a.rs", "use crate::b::c::C; pub struct A; pub fn f() {}"),
            ("b/mod.rs", "pub mod c; pub mod d; pub use d::D; pub struct B;"),
            ("b/d.rs", "pub struct D;"),
        ]);
        let source = |file: &str| {
            files
                .get(file)
                .map(ToString::to_string)
                .or((file == "b/c.rs").then(|| format!("{code} pub struct C;")))
        };
        Vec::from_iter(circles(&imports(&source)))
    };
    for bad in [
        "use crate::a::A;",
        "use super::super::a::*;",
        "use crate::{b::{self, B}, a::{A as _,},};",
        "use crate::Renamed;",
        "use crate::f;",
        "use crate::a::{self as other}; fn g() { assert!(other::f()) }",
        "mod inner { fn g() { super::super::super::a::A::new() } }",
        "#[cfg(test)] mod tests; pub use crate::a::A;",
    ] {
        assert_eq!(with(bad), ["a.rs > b/c.rs > a.rs"], "{bad}");
    }
    for good in [
        "use super::B; use crate::D; use anyhow::anyhow;",
        "/// [`crate::a::A`]\nconst TEXT: &str = \"crate::a::A\";",
        "#[cfg(test)] mod tests { use crate::a::A; }",
    ] {
        assert_eq!(with(good), [""; 0], "{good}");
    }
}
