//! Protocol Buffers. A schema arrives as a `.proto` file or as a descriptor, and is stored as a `.proto` file.

mod codec;
mod compare;
mod decode;
mod encode;
mod link;
mod options;
mod print;
mod raw;
mod read;
mod serialize;
mod source;
mod well_known;

use std::collections::HashMap;
use std::sync::OnceLock;

pub(crate) use compare::compare;

use crate::Error;
use codec::Codec;
use options::Options;

/// The highest valid field number.
const MAX_NUMBER: i32 = (1 << 29) - 1;

/// A `.proto` file with all the types that it can refer to.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    file: File,
    /// The messages of all files. Well-known messages are appended when they are first used.
    messages: Vec<Message>,
    enums: Vec<Enum>,
    /// Messages and enums by full name.
    types: HashMap<String, Kind>,
    /// The full names of extensions, and whether each is repeated.
    extensions: HashMap<String, bool>,
    /// The other `.proto` files that this schema references, each with its import path. They are kept because
    /// the schema can re-export their messages with `import public`.
    others: Vec<(String, File)>,
    /// One codec per entry of `messages`, built when the first record is encoded or decoded.
    codecs: OnceLock<Result<Vec<Codec>, Error>>,
}

#[derive(Debug, Default)]
struct File {
    /// `None` if the file has no `syntax` statement, which means proto2.
    syntax: Option<String>,
    package: String,
    /// Import paths, each with whether the import is public.
    imports: Vec<(String, bool)>,
    options: Options,
    scope: Scope,
    services: Vec<Service>,
}

/// The declarations in a file or a message.
#[derive(Debug, Default)]
struct Scope {
    messages: Vec<usize>,
    enums: Vec<usize>,
    /// Extension fields, each with the name of the message that it extends.
    extensions: Vec<(String, Field)>,
}

#[derive(Debug, Default)]
struct Message {
    /// The full name, including the package and enclosing messages.
    name: String,
    package: String,
    is_proto3: bool,
    is_map_entry: bool,
    /// Whether this is a map entry or a group, which has no `message` declaration in the text.
    is_implied: bool,
    fields: Vec<Field>,
    oneofs: Vec<(String, Options)>,
    /// The reserved field numbers and names, with one list per `reserved` statement.
    reserved: Vec<Vec<Reserved>>,
    extension_ranges: Vec<Vec<Reserved>>,
    options: Options,
    scope: Scope,
}

#[derive(Clone, Debug)]
struct Field {
    name: String,
    number: i32,
    /// The `optional`, `required` or `repeated` before the field, if the schema has one. `None` in a oneof
    /// and for most proto3 fields.
    label: Option<Label>,
    kind: Kind,
    /// The name of the field's type as written in the schema, before it is resolved.
    type_name: String,
    is_group: bool,
    oneof: Option<usize>,
    default: Option<String>,
    json_name: Option<String>,
    options: Options,
}

/// A field label. The discriminants are the numbers used in descriptors.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Scalar(Scalar),
    Message(usize),
    Enum(usize),
    /// A type name that is not resolved yet. Once the schema is parsed, only fields of referenced files can
    /// still have this kind.
    Unknown,
}

/// A scalar type. The discriminants are the numbers used in descriptors.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Scalar {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    Bytes = 12,
    Uint32 = 13,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

const SCALARS: [(Scalar, &str); 15] = [
    (Scalar::Double, "double"),
    (Scalar::Float, "float"),
    (Scalar::Int64, "int64"),
    (Scalar::Uint64, "uint64"),
    (Scalar::Int32, "int32"),
    (Scalar::Fixed64, "fixed64"),
    (Scalar::Fixed32, "fixed32"),
    (Scalar::Bool, "bool"),
    (Scalar::String, "string"),
    (Scalar::Bytes, "bytes"),
    (Scalar::Uint32, "uint32"),
    (Scalar::Sfixed32, "sfixed32"),
    (Scalar::Sfixed64, "sfixed64"),
    (Scalar::Sint32, "sint32"),
    (Scalar::Sint64, "sint64"),
];

#[derive(Clone, Debug)]
enum Reserved {
    /// The first and the last number of a reserved range or an extension range.
    Numbers(i32, i32),
    Name(String),
}

#[derive(Debug, Default)]
struct Enum {
    name: String,
    values: Vec<(String, i32, Options)>,
    reserved: Vec<Vec<Reserved>>,
    options: Options,
}

#[derive(Debug)]
struct Service {
    name: String,
    methods: Vec<Method>,
    options: Options,
}

#[derive(Debug)]
struct Method {
    name: String,
    /// The request and response types, each with whether it is streamed.
    messages: [(String, bool); 2],
    options: Options,
}

impl Schema {
    pub(crate) fn first_message(&self) -> Option<&str> {
        self.declared(self.record_scope()).next().map(|message| message.name.as_str())
    }

    /// Returns the scope that has the message types which a Kafka record can use. In Confluent's wire format,
    /// the record selects one by its index. The scope is the top level of this file or, if this file has no
    /// messages, of its first public import.
    fn record_scope(&self) -> &Scope {
        let passed_on = || {
            let (path, _) = self.file.imports.iter().find(|(_, is_public)| *is_public)?;
            self.others.iter().find(|(name, _)| name == path).map(|(_, file)| &file.scope)
        };
        passed_on().filter(|_| self.file.scope.messages.is_empty()).unwrap_or(&self.file.scope)
    }

    fn messages_of<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Message> {
        scope.messages.iter().filter_map(|id| self.messages.get(*id))
    }

    /// Returns the messages in `scope` that have a `message` declaration, which excludes map entries and
    /// groups. In Confluent's wire format, a Kafka record selects its message type by an index into this
    /// list.
    fn declared<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Message> {
        self.messages_of(scope).filter(|message| !message.is_implied)
    }

    /// Returns the IDs of the messages in `scope` that have a `message` declaration, which excludes map
    /// entries and groups.
    fn declared_ids<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = usize> {
        scope
            .messages
            .iter()
            .copied()
            .filter(|id| self.messages.get(*id).is_some_and(|message| !message.is_implied))
    }

    fn enums_of<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Enum> {
        scope.enums.iter().filter_map(|id| self.enums.get(*id))
    }

    fn message(&self, kind: Kind) -> Option<&Message> {
        if let Kind::Message(id) = kind { self.messages.get(id) } else { None }
    }

    fn enumeration(&self, kind: Kind) -> Option<&Enum> {
        if let Kind::Enum(id) = kind { self.enums.get(id) } else { None }
    }

    /// Returns the key and value fields if `field` is a map.
    fn map_of(&self, field: &Field) -> Option<&[Field; 2]> {
        self.message(field.kind).filter(|entry| entry.is_map_entry)?.fields.as_slice().try_into().ok()
    }

    /// Returns the name of a scalar, or the full name of a type with a leading dot.
    fn full_type_name(&self, field: &Field) -> String {
        let name = self.message(field.kind).map(|message| &message.name);
        name.or(self.enumeration(field.kind).map(|enumeration| &enumeration.name))
            .map_or_else(|| field.type_name.clone(), |name| format!(".{name}"))
    }
}

impl Field {
    fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    /// Returns whether a record distinguishes the unset field from its default value.
    fn has_presence(&self) -> bool {
        let is_message = matches!(self.kind, Kind::Message(_) | Kind::Unknown);
        !self.is_repeated() && (self.label.is_some() || self.oneof.is_some() || is_message)
    }
}

fn short_name(full: &str) -> &str {
    full.rsplit('.').next().unwrap_or(full)
}

fn qualify(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}
