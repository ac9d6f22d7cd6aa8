//! Parses YAML and JSON, recording the line of each field.

use std::collections::{HashMap, HashSet};

use milena_text::{
    Text,
    yaml::{Event, Events, SyntaxError},
};
use serde::de::IgnoredAny;

use super::{map, scalar};
use crate::tree::{Content, Field, Node};

/// Maximum nesting depth. It is enough for any Kubernetes resource and prevents a stack overflow.
const MAX_DEPTH: usize = 64;
/// Maximum number of bytes that anchors and aliases may add to a file. A few lines could otherwise expand to
/// gigabytes.
const MAX_ALIAS_BYTES: usize = 64 << 20;

/// A line number and an error message.
type ParseError = (usize, String);

/// Causes of syntax errors that are easy to overlook, with a hint for each.
const SYNTAX_HINTS: &[(&str, &str)] =
    &[("\t", "found a tab character; YAML requires spaces"), ("{{", HELM_TEMPLATE)];
const HELM_TEMPLATE: &str = "this is a template: convert the output of `helm template` instead";

/// Parses `text`, which is `source` with normalized line ends, into resources. Flattens lists.
pub(crate) fn objects(text: &str, source: &Text) -> Result<Vec<Node>, ParseError> {
    let text: String = text.split_inclusive('\n').map(normalize_line).collect();
    let mut objects = Vec::new();
    for (lines_before, piece) in pieces(&text) {
        let events = Events::new(piece);
        let mut reader = Reader { source, events, lines_before, anchors: HashMap::new(), alias_bytes: 0 };
        reader.documents(&mut objects).map_err(|(line, why)| {
            // The parser may report an error one line before or after its cause.
            let mut near = text.lines().enumerate().take(line + 1).skip(line.saturating_sub(2));
            let unseen =
                |line: &str| SYNTAX_HINTS.iter().find(|(text, _)| line.contains(text)).map(|(_, what)| *what);
            near.find_map(|(before, line)| Some((before + 1, unseen(line)?.to_owned())))
                .unwrap_or((line, why))
        })?;
    }
    Ok(objects)
}

/// Cleans up a line pasted from a web page: Markdown fences become document separators, and no-break spaces
/// become spaces.
fn normalize_line(line: &str) -> String {
    if line.starts_with("```") {
        return "---\n".to_owned();
    }
    let rest = line.trim_start_matches([' ', '\u{a0}']);
    let indentation = line.chars().count() - rest.chars().count();
    " ".repeat(indentation) + &rest.replace(":\u{a0}", ": ").replace("-\u{a0}", "- ")
}

/// Splits concatenated JSON values, as `jq` prints them, and pairs each with the number of preceding lines.
/// Other text is returned whole.
fn pieces(text: &str) -> Vec<(usize, &str)> {
    let mut objects = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut pieces, mut start, mut lines) = (Vec::new(), 0, 0);
    while let Some(object) = objects.next() {
        let end = objects.byte_offset();
        let (Ok(_), Some(piece)) = (object, text.get(start..end)) else { return vec![(0, text)] };
        pieces.push((lines, piece));
        (start, lines) = (end, lines + piece.matches('\n').count());
    }
    pieces
}

struct Reader<'a> {
    source: &'a Text,
    events: Events<'a>,
    lines_before: usize,
    anchors: HashMap<usize, Node>,
    alias_bytes: usize,
}

impl<'a> Reader<'a> {
    fn documents(&mut self, objects: &mut Vec<Node>) -> Result<(), ParseError> {
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(()),
                (event, line) => unpack(self.node(event, line, 0)?, objects),
            }
        }
    }

    fn next(&mut self) -> Result<(Event<'a>, usize), ParseError> {
        match self.events.next() {
            Some(Ok((event, line))) => Ok((event, self.lines_before + line)),
            Some(Err(SyntaxError { line, message })) => {
                Err((self.lines_before + line, format!("invalid YAML: {message}")))
            }
            None => Ok((Event::StreamEnd, self.lines_before)),
        }
    }

    fn node(&mut self, event: Event<'a>, line: usize, depth: usize) -> Result<Node, ParseError> {
        let too_much =
            || (line, "nested too deeply for a Kubernetes resource, or an alias is recursive".to_owned());
        if depth > MAX_DEPTH {
            return Err(too_much());
        }
        let (node, anchor) = match event {
            Event::Scalar { text, is_string, anchor } => {
                self.source.check(&text, line).map_err(|error| (error.line, error.cause.to_string()))?;
                let value = if is_string { text.as_ref().into() } else { scalar::resolve(&text) };
                (Node::new(line, Content::Scalar(value, text.into_owned())), anchor)
            }
            Event::SequenceStart(anchor) => (self.list(line, depth)?, anchor),
            Event::MappingStart(anchor) => (self.fields(line, depth)?, anchor),
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).ok_or_else(too_much)?;
                let (bytes, height) = measure(node);
                count_copy(&mut self.alias_bytes, bytes, line)?;
                if depth + height > MAX_DEPTH {
                    return Err(too_much());
                }
                (Node { line, ..node.clone() }, 0)
            }
            _ => return Err((line, "invalid YAML: a value is missing".to_owned())),
        };
        if anchor > 0 {
            // Count an anchor's node against the size limit too. Each anchor stores a copy of its node, so
            // nested anchors multiply the memory use even without aliases.
            count_copy(&mut self.alias_bytes, measure(&node).0, line)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn list(&mut self, line: usize, depth: usize) -> Result<Node, ParseError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Node::new(line, Content::List(items))),
                (event, line) => items.push(self.node(event, line, depth + 1)?),
            }
        }
    }

    fn fields(&mut self, line: usize, depth: usize) -> Result<Node, ParseError> {
        let (mut fields, mut merged): (Vec<(String, Node)>, Vec<Node>) = (Vec::new(), Vec::new());
        loop {
            let (name, at) = match self.next()? {
                (Event::MappingEnd, _) => break,
                (event, at) => match self.node(event, at, depth + 1)?.content {
                    Content::Scalar(_, name) => (name, at),
                    _ => return Err((at, "a mapping key must be a string".to_owned())),
                },
            };
            if depth == 0 && name == "kind" && fields.iter().any(|(known, _)| *known == name) {
                return Err((at, "a second resource starts here without a --- separator".to_owned()));
            }
            let (event, _) = self.next()?;
            match (name.as_str(), self.node(event, at, depth + 1)?) {
                ("<<", Node { content: Content::List(maps), .. }) => merged.extend(maps),
                ("<<", node) => merged.push(node),
                (_, node) => fields.push((name, node)),
            }
        }
        let mut names: HashSet<String> = fields.iter().map(|(name, _)| name.clone()).collect();
        for node in merged {
            let Content::Map(more) = node.content else {
                return Err((node.line, "the merge key << requires a mapping, as in `<<: *name`".to_owned()));
            };
            fields.extend(more.into_iter().rev().filter(|(name, _)| names.insert(name.clone())));
        }
        Ok(map(line, fields))
    }
}

/// Adds the bytes of a node that was copied for an anchor or alias to `total`. Fails if that exceeds
/// `MAX_ALIAS_BYTES`.
fn count_copy(total: &mut usize, bytes: usize, line: usize) -> Result<(), ParseError> {
    *total += bytes;
    if *total > MAX_ALIAS_BYTES {
        let limit = MAX_ALIAS_BYTES >> 20;
        return Err((line, format!("anchors and aliases expand beyond the limit of {limit} MiB")));
    }
    Ok(())
}

/// Returns a YAML node's approximate size in bytes and the nesting depth of its content.
fn measure(node: &Node) -> (usize, usize) {
    let add = |(bytes, height): (usize, usize), (more, below): (usize, usize)| {
        (bytes + more, height.max(below + 1))
    };
    let own = (size_of::<Node>(), 0);
    match &node.content {
        Content::Scalar(_, text) => add(own, (2 * text.len(), 0)),
        Content::List(items) => items.iter().map(measure).fold(own, add),
        Content::Map(fields) => {
            fields.iter().map(|(name, node)| add((name.len(), 0), measure(node))).fold(own, add)
        }
    }
}

/// Adds a resource, or the items of a list as `kubectl get -o yaml` and the API server return it.
fn unpack(node: Node, objects: &mut Vec<Node>) {
    let is_list = matches!(node.content, Content::Map(_))
        && Field::of(&node).get("kind").peek().is_some_and(|kind| kind.ends_with("List"));
    match node.content {
        Content::List(items) => items.into_iter().for_each(|item| unpack(item, objects)),
        Content::Map(fields) if is_list => {
            fields
                .into_iter()
                .filter(|(name, _)| name == "items")
                .for_each(|(_, items)| unpack(items, objects));
        }
        _ if node.is_null() => {}
        _ => objects.push(node),
    }
}
