//! The parsed input, as a tree that records how each field was handled. Fields that no converter consumes are
//! reported, so nothing is dropped silently.

use std::{
    cell::{Cell, OnceCell, RefCell},
    ops::RangeInclusive,
};

use serde_json::Value;

/// A value in the input.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The line of the value's key, starting at 1.
    pub line: usize,
    pub content: Content,
    pub visit: Cell<Visit>,
    /// The reason this node and all its children were dropped.
    pub left_out: OnceCell<String>,
    /// Notes for the user about this input field, if it was converted. A note's `bool` is true if the note
    /// reports that part of the field's value was dropped.
    pub remarks: RefCell<Vec<(bool, String)>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// A string, number, boolean or null: the value as kubectl would parse it, and the text as written in the
    /// input.
    Scalar(Value, String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// How far the conversion has processed a field of the input. The user is told about each field that was not
/// processed, because it is missing from the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visit {
    Unseen,
    /// The conversion has looked inside this map or list, so each child is consumed or reported as dropped on
    /// its own.
    Opened,
    /// The input field was converted or needs no conversion, so it is not reported as dropped.
    Taken,
}

impl Node {
    pub(crate) fn new(line: usize, content: Content) -> Node {
        let visit = Cell::new(Visit::Unseen);
        Node { line, content, visit, left_out: OnceCell::new(), remarks: RefCell::default() }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.content, Content::Scalar(Value::Null, _))
    }

    fn to_json(&self) -> Value {
        match &self.content {
            Content::Scalar(value, _) => value.clone(),
            Content::List(items) => items.iter().map(Node::to_json).collect(),
            Content::Map(fields) => {
                fields.iter().map(|(name, node)| (name.clone(), node.to_json())).collect()
            }
        }
    }
}

/// A reference to an input node that may be absent. Reading a value marks it as consumed, so that it is not
/// reported as dropped. A value of the wrong type is dropped with a reason.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Field<'a>(Option<&'a Node>);

impl<'a> Field<'a> {
    pub(crate) fn of(node: &'a Node) -> Field<'a> {
        Field(Some(node).filter(|node| !node.is_null()))
    }

    pub(crate) fn is_given(self) -> bool {
        self.0.is_some()
    }

    /// Returns whether `self` and `other` refer to the same input node.
    pub(crate) fn is(self, other: Field<'_>) -> bool {
        self.0.zip(other.0).is_some_and(|(one, other)| std::ptr::eq(one, other))
    }

    pub(crate) fn is_list(self) -> bool {
        matches!(self.content(), Some(Content::List(_)))
    }

    pub(crate) fn is_taken(self) -> bool {
        self.0.is_some_and(|node| node.visit.get() == Visit::Taken)
    }

    pub(crate) fn is_left_out(self) -> bool {
        self.0.is_some_and(|node| node.left_out.get().is_some())
    }

    /// Returns this field if it is present, and `other` otherwise.
    pub(crate) fn or(self, other: Field<'a>) -> Field<'a> {
        Field(self.0.or(other.0))
    }

    /// Returns the child with this key.
    pub(crate) fn get(self, name: &str) -> Field<'a> {
        let found = self.open_map().iter().rev().find(|(known, _)| known == name);
        found.map(|(_, node)| Field::of(node)).unwrap_or_default()
    }

    /// Returns the descendant at a dot-separated path.
    pub(crate) fn at(self, path: &str) -> Field<'a> {
        path.split('.').fold(self, Field::get)
    }

    /// Returns the map entries, except those that are null or dropped.
    pub(crate) fn entries(self) -> Vec<(&'a str, Field<'a>)> {
        let all = self.open_map().iter().map(|(name, node)| (name.as_str(), Field::of(node)));
        all.filter(|(_, field)| field.is_given() && !field.is_left_out()).collect()
    }

    pub(crate) fn items(self) -> Vec<Field<'a>> {
        match self.content() {
            Some(Content::List(items)) => {
                self.mark(Visit::Opened);
                items.iter().map(Field::of).filter(|item| item.is_given()).collect()
            }
            _ => self.reject("expected a list").unwrap_or_default(),
        }
    }

    /// Returns the text without consuming the field.
    pub(crate) fn peek(self) -> Option<&'a str> {
        match self.content()? {
            Content::Scalar(_, text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn text(self) -> Option<&'a str> {
        self.take();
        self.peek().or_else(|| self.reject("expected a string"))
    }

    /// Returns the text if it is not empty and has at most `longest` bytes, the limit in the CRD.
    pub(crate) fn text_up_to(self, longest: usize) -> Option<&'a str> {
        let text = self.text().filter(|text| !text.is_empty())?;
        if text.len() <= longest { Some(text) } else { self.reject(format!("longer than {longest} bytes")) }
    }

    pub(crate) fn texts(self) -> Vec<&'a str> {
        self.items().into_iter().filter_map(Field::text).collect()
    }

    /// Returns the value as a Kafka config string: `6.048e+08` becomes `604800000`, and a list is joined with
    /// commas.
    pub(crate) fn setting(self) -> Option<String> {
        self.take();
        match self.content()? {
            Content::Scalar(Value::String(text), _) => Some(text.clone()),
            Content::Scalar(value, _) => Some(value.to_string()),
            Content::List(_) => Some(self.texts().join(",")),
            Content::Map(_) => self.reject("expected a string or a number"),
        }
    }

    pub(crate) fn number(self, range: RangeInclusive<i64>) -> Option<i64> {
        let number = self.setting()?.trim().parse().ok().filter(|number| range.contains(number));
        number.or_else(|| match range.into_inner() {
            (least, i64::MAX) => self.reject(format!("expected an integer of at least {least}")),
            (least, most) => self.reject(format!("expected an integer from {least} to {most}")),
        })
    }

    pub(crate) fn flag(self) -> Option<bool> {
        let flag = self.setting()?.trim().to_ascii_lowercase().parse().ok();
        flag.or_else(|| self.reject("expected true or false"))
    }

    /// Returns the entry of `words` that equals the text, ignoring case.
    pub(crate) fn one_of(self, words: &[&'static str]) -> Option<&'static str> {
        let text = self.text()?;
        let found = words.iter().find(|word| word.eq_ignore_ascii_case(text.trim()));
        found.copied().or_else(|| self.reject(format!("expected one of {}", words.join(", "))))
    }

    /// Returns the whole subtree, for standard Kubernetes types that need no conversion.
    pub(crate) fn json(self) -> Value {
        self.take();
        self.0.map(Node::to_json).unwrap_or_default()
    }

    /// Returns a map of strings, such as labels.
    pub(crate) fn text_map(self) -> Value {
        self.entries().into_iter().filter_map(|(name, field)| Some((name, field.text()?))).collect()
    }

    /// Marks the field as consumed, so that it is not reported as dropped.
    pub(crate) fn take(self) {
        self.mark(Visit::Taken);
    }

    /// Reports the field as dropped from the output. Only the first reason is kept.
    pub(crate) fn leave_out(self, why: impl Into<String>) {
        if let Some(node) = self.0 {
            node.left_out.get_or_init(|| why.into());
        }
    }

    /// Reports the field as dropped from the output, and returns `None`.
    pub(crate) fn reject<T>(self, why: impl Into<String>) -> Option<T> {
        self.leave_out(why);
        None
    }

    /// Tells the user that `part` of the field's value, such as one option in a JAAS config, is dropped from
    /// the output.
    pub(crate) fn leave_out_part(self, part: &str, why: &str) {
        self.add_remark((true, format!("{part}: {why}")));
    }

    pub(crate) fn remark(self, text: impl Into<String>) {
        self.add_remark((false, text.into()));
    }

    fn add_remark(self, remark: (bool, String)) {
        if let Some(node) = self.0.filter(|node| !node.remarks.borrow().contains(&remark)) {
            node.remarks.borrow_mut().push(remark);
        }
    }

    fn content(self) -> Option<&'a Content> {
        self.0.map(|node| &node.content)
    }

    fn mark(self, visit: Visit) {
        if let Some(node) = self.0 {
            node.visit.set(node.visit.get().max(visit));
        }
    }

    fn open_map(self) -> &'a [(String, Node)] {
        match self.content() {
            Some(Content::Map(fields)) => {
                self.mark(Visit::Opened);
                fields
            }
            _ => self.reject("expected a mapping").unwrap_or_default(),
        }
    }
}
