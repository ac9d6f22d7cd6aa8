//! What was read, as a tree that remembers what became of each field. A field that no conversion took is reported, so none is
//! lost in silence.

use std::{
    cell::{Cell, OnceCell, RefCell},
    ops::RangeInclusive,
};

use serde_json::Value;

/// A value, and the line of its name.
#[derive(Clone, Debug)]
pub struct Node {
    /// From 1.
    pub line: usize,
    pub content: Content,
    pub visit: Cell<Visit>,
    /// Why it is left out, with all that is in it.
    pub left_out: OnceCell<String>,
    /// What people have to know of it although it is carried over, each with whether it names a part that is not.
    pub remarks: RefCell<Vec<(bool, String)>>,
}

#[derive(Clone, Debug)]
pub enum Content {
    /// What kubectl makes of it, and the text as it was written.
    Scalar(Value, String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// How far a conversion has looked at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visit {
    Unseen,
    /// Its fields or items have a fate each.
    Opened,
    /// It is carried over, or means nothing.
    Taken,
}

impl Node {
    pub fn new(line: usize, content: Content) -> Node {
        let visit = Cell::new(Visit::Unseen);
        Node { line, content, visit, left_out: OnceCell::new(), remarks: RefCell::default() }
    }

    pub fn is_null(&self) -> bool {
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

/// A place in a tree, which may be empty. What reads a value takes it; one of another kind is left out, with the reason.
#[derive(Clone, Copy, Debug, Default)]
pub struct Field<'a>(Option<&'a Node>);

impl<'a> Field<'a> {
    pub fn of(node: &'a Node) -> Field<'a> {
        Field(Some(node).filter(|node| !node.is_null()))
    }

    pub fn is_given(self) -> bool {
        self.0.is_some()
    }

    /// Whether both are one place.
    pub fn is(self, other: Field<'_>) -> bool {
        self.0.zip(other.0).is_some_and(|(one, other)| std::ptr::eq(one, other))
    }

    pub fn is_list(self) -> bool {
        matches!(self.content(), Some(Content::List(_)))
    }

    pub fn is_taken(self) -> bool {
        self.0.is_some_and(|node| node.visit.get() == Visit::Taken)
    }

    pub fn is_left_out(self) -> bool {
        self.0.is_some_and(|node| node.left_out.get().is_some())
    }

    /// This one, or where it is not given the other.
    pub fn or(self, other: Field<'a>) -> Field<'a> {
        Field(self.0.or(other.0))
    }

    /// The field of that name.
    pub fn get(self, name: &str) -> Field<'a> {
        let found = self.open_map().iter().rev().find(|(known, _)| known == name);
        found.map(|(_, node)| Field::of(node)).unwrap_or_default()
    }

    /// The field at the end of names with dots between them.
    pub fn at(self, path: &str) -> Field<'a> {
        path.split('.').fold(self, Field::get)
    }

    /// All fields but those that are left out.
    pub fn entries(self) -> Vec<(&'a str, Field<'a>)> {
        let all = self.open_map().iter().map(|(name, node)| (name.as_str(), Field::of(node)));
        all.filter(|(_, field)| field.is_given() && !field.is_left_out()).collect()
    }

    pub fn items(self) -> Vec<Field<'a>> {
        match self.content() {
            Some(Content::List(items)) => {
                self.mark(Visit::Opened);
                items.iter().map(Field::of).filter(|item| item.is_given()).collect()
            }
            _ => self.refuse("a list is expected here").unwrap_or_default(),
        }
    }

    /// Its text, without taking it.
    pub fn peek(self) -> Option<&'a str> {
        match self.content()? {
            Content::Scalar(_, text) => Some(text),
            _ => None,
        }
    }

    pub fn text(self) -> Option<&'a str> {
        self.take();
        self.peek().or_else(|| self.refuse("a text is expected here"))
    }

    /// A text that is not empty, and no longer than our definitions take it.
    pub fn text_up_to(self, longest: usize) -> Option<&'a str> {
        let text = self.text().filter(|text| !text.is_empty())?;
        if text.len() <= longest {
            Some(text)
        } else {
            self.refuse(format!("it is longer than {longest} bytes"))
        }
    }

    pub fn texts(self) -> Vec<&'a str> {
        self.items().into_iter().filter_map(Field::text).collect()
    }

    /// Its value as Kafka would be told it: YAML's `6.048e+08` is `604800000`, and a list has commas.
    pub fn setting(self) -> Option<String> {
        self.take();
        match self.content()? {
            Content::Scalar(Value::String(text), _) => Some(text.clone()),
            Content::Scalar(value, _) => Some(value.to_string()),
            Content::List(_) => Some(self.texts().join(",")),
            Content::Map(_) => self.refuse("a text or a number is expected here"),
        }
    }

    pub fn number(self, range: RangeInclusive<i64>) -> Option<i64> {
        let number = self.setting()?.trim().parse().ok().filter(|number| range.contains(number));
        number.or_else(|| match range.into_inner() {
            (least, i64::MAX) => self.refuse(format!("a whole number from {least} on is expected here")),
            (least, most) => self.refuse(format!("a whole number from {least} to {most} is expected here")),
        })
    }

    pub fn flag(self) -> Option<bool> {
        let flag = self.setting()?.trim().to_ascii_lowercase().parse().ok();
        flag.or_else(|| self.refuse("true or false is expected here"))
    }

    /// One of some words, in any case.
    pub fn one_of(self, words: &[&'static str]) -> Option<&'static str> {
        let text = self.text()?;
        let found = words.iter().find(|word| word.eq_ignore_ascii_case(text.trim()));
        found.copied().or_else(|| self.refuse(format!("one of {} is expected here", words.join(", "))))
    }

    /// All of it, for what Kubernetes defines and so has one shape on both sides.
    pub fn json(self) -> Value {
        self.take();
        self.0.map(Node::to_json).unwrap_or_default()
    }

    /// Fields whose values are texts, as labels are.
    pub fn text_map(self) -> Value {
        self.entries().into_iter().filter_map(|(name, field)| Some((name, field.text()?))).collect()
    }

    /// Nothing is to be said of it.
    pub fn take(self) {
        self.mark(Visit::Taken);
    }

    /// Leaves it out; the first reason counts.
    pub fn leave(self, why: impl Into<String>) {
        if let Some(node) = self.0 {
            node.left_out.get_or_init(|| why.into());
        }
    }

    /// Leaves it out, and so has no value.
    pub fn refuse<T>(self, why: impl Into<String>) -> Option<T> {
        self.leave(why);
        None
    }

    /// Leaves out one of several things that its text says.
    pub fn leave_part(self, part: &str, why: &str) {
        self.add_remark((true, format!("{part}: {why}")));
    }

    pub fn remark(self, text: impl Into<String>) {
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
            _ => self.refuse("fields with names are expected here").unwrap_or_default(),
        }
    }
}
