//! The number of functions that can reach all state of core's `Node`, or of the server's `Service`.
//!
//! These count: its methods, the methods of a struct that holds it, and functions that take either
//! one. Tests do not count.

use crate::imports::{is, without_tests};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// Maximum number of such functions. A new mechanism is a struct that owns its state.
const METHODS_MAX: usize = 200;
/// Maximum number of methods of `Service`, and of functions that take it. Lower it when it falls.
const SERVICE_METHODS_MAX: usize = 285;

#[test]
fn node_has_at_most_200_methods() {
    let texts: Vec<String> = crate::rust_files("server/core/src").iter().map(crate::read).collect();
    let code = texts.join("\n");
    assert!(methods("Node", &code).contains(&"end_turn".into()), "the methods of `Node` were found");
    assert_eq!(
        too_many(&code),
        None,
        "`Node` has more than {METHODS_MAX} methods: give a part its own struct"
    );
}

#[test]
fn service_gets_no_more_methods() {
    let texts: Vec<String> = crate::rust_files("server/src").iter().map(crate::read).collect();
    let mut items = Vec::new();
    read_items(texts.join("\n").parse().expect("the code is Rust"), &[], &mut items);
    // Every connection and request holds the service, so only functions that name it count.
    items.retain(|item| item.is_function && item.words.iter().any(|word| word == "Service"));
    let found: Vec<_> = items.iter().map(|item| item.name.as_str()).collect();
    assert!(found.contains(&"take_over"), "the methods of `Service` were found");
    let count = found.len();
    assert!(count <= SERVICE_METHODS_MAX, "{count} functions reach `Service`: give a part its own struct");
}

#[test]
fn too_many_methods_are_noticed() {
    let most = format!("impl Node {{ {} }}", "fn f(&self) {}".repeat(METHODS_MAX));
    assert_eq!(too_many(&most), None);
    assert_eq!(too_many(&format!("{most} fn g(node: &Node) {{}}")), Some(METHODS_MAX + 1));
}

#[test]
fn a_method_is_counted_however_it_is_written() {
    for bad in [
        "impl Node { pub(crate) fn f(&self, act: impl FnOnce(&mut Node)) {} }",
        "impl Default for super::Node { fn f() -> Self {} }",
        "fn f<T: Fn(u8) -> u8>(act: T, node: &mut Node) {}",
        "impl Part { fn f(&mut self, node: Option<&Node>) {} fn g(&self) {} }",
        "mod inner { fn g() { fn f(node: &Node) {} } }",
        "struct Wrapper<'a>(&'a mut Node); impl Wrapper<'_> { fn f(&self) {} }",
        "struct Outer { inner: Inner } struct Inner { node: Node } fn f(outer: Outer) {}",
        "type Other = Node; impl Other { fn f(&self) {} }",
    ] {
        assert_eq!(methods("Node", bad), ["f"], "{bad}");
    }
    for good in [
        "fn f(node: NodeId) { Problem::Node(node) }",
        "/// [`Node`]\nstruct Part; impl Part { fn f(&self) {} }",
        "#[cfg(test)] mod tests { fn f(node: &Node) {} }",
    ] {
        assert_eq!(methods("Node", good), [""; 0], "{good}");
    }
}

/// Returns the number of methods of `Node`, if it is above the limit.
fn too_many(code: &str) -> Option<usize> {
    Some(methods("Node", code).len()).filter(|count| *count > METHODS_MAX)
}

/// Returns the names of the functions that count for a type.
fn methods(name: &str, code: &str) -> Vec<String> {
    let mut items = Vec::new();
    read_items(code.parse().expect("the code is Rust"), &[], &mut items);
    let mut holders = vec![name];
    let holds =
        |item: &Item, holders: &[&str]| item.words.iter().any(|word| holders.contains(&word.as_str()));
    while let Some(new) = items
        .iter()
        .find(|item| !item.is_function && !holders.contains(&item.name.as_str()) && holds(item, &holders))
    {
        holders.push(&new.name);
    }
    let counted = items.iter().filter(|item| item.is_function && holds(item, &holders));
    counted.map(|item| item.name.clone()).collect()
}

/// A function, a struct or a type alias.
struct Item {
    name: String,
    is_function: bool,
    /// The words in a type's definition, or in a function's signature and the head of its `impl`.
    words: Vec<String>,
}

/// Adds the items of some code. `owner` has the words in the head of the `impl` around it.
fn read_items(code: TokenStream, owner: &[String], items: &mut Vec<Item>) {
    let is_end = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        _ => is(token, ";"),
    };
    for tokens in without_tests(code).split_inclusive(is_end) {
        let is_keyword = |token: &TokenTree| {
            ["fn", "impl", "mod", "struct", "trait", "type"].iter().any(|word| is(token, word))
        };
        let Some(start) = tokens.iter().position(is_keyword) else { continue };
        let [keyword, head @ .., end] = &tokens[start..] else { continue };
        let name = head.first().map(ToString::to_string).unwrap_or_default();
        if is(keyword, "fn") {
            items.push(Item { name, is_function: true, words: [owner, &words(head)].concat() });
        } else if is(keyword, "struct") || is(keyword, "type") {
            items.push(Item { name, is_function: false, words: words(&tokens[start..]) });
        }
        if let TokenTree::Group(body) = end {
            let owner = if is(keyword, "impl") { words(head) } else { Vec::new() };
            read_items(body.stream(), &owner, items);
        }
    }
}

fn words(tokens: &[TokenTree]) -> Vec<String> {
    let of = |token: &TokenTree| match token {
        TokenTree::Group(group) => words(&Vec::from_iter(group.stream())),
        TokenTree::Ident(word) => vec![word.to_string()],
        _ => Vec::new(),
    };
    tokens.iter().flat_map(of).collect()
}
