//! Dependencies between the top-level modules of each program point one way. Cargo enforces the same between crates.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// For each top-level module, the names at the crate root that it refers to.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[test]
fn top_level_modules_form_no_cycle() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for sources in ["broker/src", "operator/src", "crates/milena-node/src"] {
        let mut graph = Graph::new();
        read_directory(&workspace.join(sources), &[], &mut graph);
        assert!(graph.len() > 10, "found too few modules in {sources}");
        assert_eq!(find_cycle(&graph), None, "these modules in {sources} depend on each other");
    }
}

#[test]
fn cycles_are_found_through_every_form_of_path() {
    let cycle_with = |source: &str| {
        let mut graph = Graph::from([("a".to_owned(), BTreeSet::from(["b".to_owned()]))]);
        collect_references(source.parse().unwrap(), 1, graph.entry("b".to_owned()).or_default());
        find_cycle(&graph).map(|cycle| cycle.join(" "))
    };
    for source in [
        "use crate::a::A;",
        "use crate::{c::{x, y}, a};",
        "use super::a;",
        "fn f() { info!(\"{}\", crate::a::name()) }",
        "mod inner { use super::super::a::A; }",
    ] {
        assert_eq!(cycle_with(source).as_deref(), Some("a b a"), "{source}");
    }
    for source in [
        "use crate::{b::B, c::{x, a}};",
        "/// See [`crate::a`].\nfn f() {}",
        "mod inner { use super::a; }",
        "mod tests { use crate::a; }",
    ] {
        assert_eq!(cycle_with(source), None, "{source}");
    }
}

/// Tests may use any module, so they are not part of the graph.
fn is_test_module(name: &str) -> bool {
    name == "testing" || name.ends_with("tests")
}

fn read_directory(directory: &Path, parents: &[String], graph: &mut Graph) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        if is_test_module(&name) || parents.is_empty() && (name == "lib" || name == "main") {
            continue;
        }
        let module = [parents, &[name]].concat();
        if path.is_dir() {
            read_directory(&path, &module, graph);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let tokens = fs::read_to_string(&path).unwrap().parse().unwrap();
            collect_references(tokens, module.len(), graph.entry(module[0].clone()).or_default());
        }
    }
}

/// Adds to `found` the first segment of every path that starts at the crate root. Such a path begins with
/// `crate::`, or with `super::` repeated `depth` times.
fn collect_references(tokens: TokenStream, depth: usize, found: &mut BTreeSet<String>) {
    let tokens: Vec<_> = tokens.into_iter().collect();
    let is_word = |at: usize, word: &str| matches!(&tokens[at], TokenTree::Ident(ident) if ident == word);
    let is_colon = |at: usize| matches!(&tokens[at], TokenTree::Punct(punct) if punct.as_char() == ':');
    // Whether the token at `at` follows `word::` repeated `count` times.
    let follows = |at: usize, word: &str, count: usize| {
        at >= 3 * count && (1..=count).all(|n| is_word(at - 3 * n, word) && is_colon(at - 3 * n + 1))
    };
    for (at, token) in tokens.iter().enumerate() {
        let is_at_root = follows(at, "crate", 1) || follows(at, "super", depth);
        match token {
            TokenTree::Ident(name) if is_at_root => found.extend([name.to_string()]),
            TokenTree::Group(list) if is_at_root && list.delimiter() == Delimiter::Brace => {
                let items: Vec<_> = list.stream().into_iter().map(|token| token.to_string()).collect();
                found.extend(items.split(|token| token == ",").filter_map(<[String]>::first).cloned());
            }
            TokenTree::Group(_)
                if at >= 2 && is_word(at - 2, "mod") && is_test_module(&tokens[at - 1].to_string()) => {}
            TokenTree::Group(body) if at >= 2 && is_word(at - 2, "mod") => {
                collect_references(body.stream(), depth + 1, found);
            }
            TokenTree::Group(group) => collect_references(group.stream(), depth, found),
            _ => {}
        }
    }
}

fn find_cycle(graph: &Graph) -> Option<Vec<&str>> {
    let mut visited = BTreeSet::new();
    graph.keys().find_map(|module| visit(graph, module, &mut Vec::new(), &mut visited))
}

fn visit<'a>(
    graph: &'a Graph,
    module: &'a str,
    path: &mut Vec<&'a str>,
    visited: &mut BTreeSet<&'a str>,
) -> Option<Vec<&'a str>> {
    if let Some(start) = path.iter().position(|earlier| *earlier == module) {
        return Some([&path[start..], &[module]].concat());
    }
    if !visited.insert(module) {
        return None;
    }
    path.push(module);
    let mut others = graph.get(module).into_iter().flatten().filter(|other| *other != module);
    let cycle = others.find_map(|other| visit(graph, other, path, visited));
    path.pop();
    cycle
}
