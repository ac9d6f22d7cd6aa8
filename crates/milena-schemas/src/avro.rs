//! Avro. Parsing, printing and compatibility follow Avro's Java library, which Confluent's registry uses.

mod compare;
mod decode;
mod encode;
mod logical;
mod parse;
mod print;

use std::collections::BTreeSet;

pub(crate) use compare::compare;

use crate::json::{Json, Members};
use logical::Logical;

/// An index into [`Schema::types`]. Each named type is stored once, so types can be recursive.
type Id = usize;

#[derive(Debug)]
pub(crate) struct Schema {
    types: Vec<Type>,
    /// ID of the first type that this schema defines itself. Types with lower IDs come from referenced
    /// schemas.
    first_own: Id,
    root: Id,
}

#[derive(Debug, Default)]
struct Type {
    kind: Kind,
    /// The full name of a record, enum or fixed type. Empty for other types.
    name: String,
    aliases: Vec<String>,
    doc: Option<String>,
    /// Attributes outside Avro's grammar, including `logicalType`.
    properties: Members,
    logical: Option<Logical>,
}

#[derive(Debug, Default)]
enum Kind {
    #[default]
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Record {
        fields: Vec<Field>,
        is_error: bool,
    },
    Enum {
        symbols: Vec<String>,
        default: Option<String>,
    },
    Fixed(u32),
}

#[derive(Debug)]
struct Field {
    name: String,
    of: Id,
    doc: Option<String>,
    default: Option<Json>,
    /// The field's sort order, or `None` for the default, `ascending`.
    order: Option<String>,
    aliases: Vec<String>,
    properties: Members,
}

impl Kind {
    fn primitive(name: &str) -> Option<Self> {
        [
            Self::Null,
            Self::Boolean,
            Self::Int,
            Self::Long,
            Self::Float,
            Self::Double,
            Self::Bytes,
            Self::String,
        ]
        .into_iter()
        .find(|kind| kind.name() == name)
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record { .. } => "record",
            Self::Enum { .. } => "enum",
            Self::Fixed(_) => "fixed",
        }
    }
}

impl Type {
    /// Returns the name that distinguishes this type from the other branches of a union.
    fn label(&self) -> &str {
        if self.name.is_empty() { self.kind.name() } else { &self.name }
    }

    /// Returns whether `name` selects this branch of a union in JSON.
    fn has_label(&self, name: &str) -> bool {
        name == self.label() || (!name.is_empty() && name == split_name(&self.name).1)
    }

    fn is_decimal(&self) -> bool {
        matches!(self.logical, Some(Logical::Decimal { .. }))
    }

    /// Returns whether values of this type are JSON objects.
    fn is_object(&self) -> bool {
        matches!(self.kind, Kind::Record { .. } | Kind::Map(_))
    }
}

impl Schema {
    fn get(&self, id: Id) -> &Type {
        static NULL: Type = Type {
            kind: Kind::Null,
            name: String::new(),
            aliases: Vec::new(),
            doc: None,
            properties: Vec::new(),
            logical: None,
        };
        self.types.get(id).unwrap_or(&NULL)
    }

    /// Returns the JSON types that a value of this schema can have once it is decoded to JSON.
    pub(crate) fn root_types(&self) -> BTreeSet<&'static str> {
        let roots =
            if let Kind::Union(branches) = &self.get(self.root).kind { branches } else { &[self.root][..] };
        let json_type = |id: &Id| match (&self.get(*id).kind, self.get(*id).logical) {
            (Kind::Null, _) => "null",
            (Kind::Boolean, _) => "boolean",
            (Kind::Int | Kind::Long | Kind::Float | Kind::Double, None) => "number",
            (Kind::Array(_), _) => "array",
            (Kind::Record { .. } | Kind::Map(_), _) => "object",
            _ => "string",
        };
        roots.iter().map(json_type).collect()
    }

    pub(crate) fn name(&self) -> Option<&str> {
        let root = self.get(self.root);
        matches!(root.kind, Kind::Record { .. }).then_some(&root.name)
    }
}

/// Splits a full name into the namespace and the short name.
fn split_name(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}
