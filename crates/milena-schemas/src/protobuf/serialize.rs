//! Serializes the file as a `FileDescriptorProto`, for serializers that have no `.proto` parser.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::link::resolve;
use super::options::{self, OptionTable, Options};
use super::raw::{put_bytes, put_integer};
use super::{Enum, Field, Kind, Label, Message, Reserved, Schema, Scope, Service, short_name};

fn begin(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, name.as_bytes());
    out
}

fn put_options(out: &mut Vec<u8>, number: i32, options: &Options, known: OptionTable) {
    let bytes = options::write(options, known);
    if !bytes.is_empty() {
        put_bytes(out, number, &bytes);
    }
}

/// Writes reserved field number ranges and names to a descriptor. `numbers` says which two descriptor fields
/// to write: those for `reserved_range` and `reserved_name`. `beyond` is 1 if the descriptor stores a range's
/// end as exclusive, and 0 if inclusive.
fn put_reserved(out: &mut Vec<u8>, numbers: [i32; 2], statements: &[Vec<Reserved>], beyond: i64) {
    let [ranges, names] = numbers;
    for item in statements.iter().flatten() {
        match item {
            Reserved::Name(name) => put_bytes(out, names, name.as_bytes()),
            Reserved::Numbers(first, last) => {
                let mut range = Vec::new();
                put_integer(&mut range, 1, (*first).into());
                put_integer(&mut range, 2, i64::from(*last) + beyond);
                put_bytes(out, ranges, &range);
            }
        }
    }
}

impl Schema {
    pub(crate) fn serialize(&self) -> String {
        let file = &self.file;
        let mut out = begin("default");
        if !file.package.is_empty() {
            put_bytes(&mut out, 2, file.package.as_bytes());
        }
        for ((path, is_public), index) in file.imports.iter().zip(0..) {
            put_bytes(&mut out, 3, path.as_bytes());
            if *is_public {
                put_integer(&mut out, 10, index);
            }
        }
        self.put_scope(&mut out, [4, 5, 7], &file.scope, &file.package);
        for service in &file.services {
            put_bytes(&mut out, 6, &self.serialize_service(service));
        }
        put_options(&mut out, 8, &file.options, options::FILE);
        if let Some(syntax) = &file.syntax {
            put_bytes(&mut out, 12, syntax.as_bytes());
        }
        STANDARD.encode(out)
    }

    fn put_type_name(&self, out: &mut Vec<u8>, number: i32, scope: &str, name: &str) {
        let full = resolve(&self.types, scope, name).map_or(name, |(full, _)| full);
        put_bytes(out, number, format!(".{full}").as_bytes());
    }

    fn put_scope(&self, out: &mut Vec<u8>, lists: [i32; 3], scope: &Scope, name: &str) {
        let [messages, enums, extensions] = lists;
        // Map entries and groups imply message types that have no `message` declaration in the `.proto` text.
        // Write those last, so that the declared messages have the same indexes in the descriptor as in the
        // text.
        for message in
            self.declared(scope).chain(self.messages_of(scope).filter(|message| message.is_implied))
        {
            put_bytes(out, messages, &self.serialize_message(message));
        }
        for enumeration in self.enums_of(scope) {
            put_bytes(out, enums, &serialize_enum(enumeration));
        }
        for (extended, field) in &scope.extensions {
            let mut bytes = self.serialize_field(field);
            self.put_type_name(&mut bytes, 2, name, extended);
            put_bytes(out, extensions, &bytes);
        }
    }

    fn serialize_message(&self, message: &Message) -> Vec<u8> {
        let mut out = begin(short_name(&message.name));
        let mut oneofs = Vec::from_iter(message.oneofs.iter().map(|(name, _)| begin(name)));
        for field in &message.fields {
            let mut bytes = self.serialize_field(field);
            let mut oneof = field.oneof;
            if message.is_proto3 && field.label == Some(Label::Optional) {
                put_integer(&mut bytes, 17, 1);
                oneof = Some(oneofs.len());
                oneofs.push(begin(&format!(
                    "{}{}",
                    if field.name.starts_with('_') { "X" } else { "_" },
                    field.name
                )));
            }
            if let Some(index) = oneof.and_then(|index| index.try_into().ok()) {
                put_integer(&mut bytes, 9, index);
            }
            put_bytes(&mut out, 2, &bytes);
        }
        self.put_scope(&mut out, [3, 4, 6], &message.scope, &message.name);
        put_reserved(&mut out, [5, 5], &message.extension_ranges, 1);
        put_options(&mut out, 7, &message.options, options::MESSAGE);
        oneofs.iter().for_each(|oneof| put_bytes(&mut out, 8, oneof));
        put_reserved(&mut out, [9, 10], &message.reserved, 1);
        out
    }

    fn serialize_field(&self, field: &Field) -> Vec<u8> {
        let mut out = begin(&field.name);
        put_integer(&mut out, 3, field.number.into());
        put_integer(&mut out, 4, field.label.unwrap_or(Label::Optional) as i64);
        let kind = match field.kind {
            Kind::Scalar(scalar) => scalar as i64,
            Kind::Enum(_) => 14,
            _ if field.is_group => 10,
            _ => 11,
        };
        put_integer(&mut out, 5, kind);
        let type_name = (!matches!(field.kind, Kind::Scalar(_))).then(|| self.full_type_name(field));
        for (number, text) in [(6, &type_name), (7, &field.default), (10, &field.json_name)] {
            if let Some(text) = text {
                put_bytes(&mut out, number, text.as_bytes());
            }
        }
        put_options(&mut out, 8, &field.options, options::FIELD);
        out
    }

    fn serialize_service(&self, service: &Service) -> Vec<u8> {
        let mut out = begin(&service.name);
        for method in &service.methods {
            let mut bytes = begin(&method.name);
            for ((name, is_stream), (name_number, stream_number)) in
                method.messages.iter().zip([(2, 5), (3, 6)])
            {
                self.put_type_name(&mut bytes, name_number, &self.file.package, name);
                if *is_stream {
                    put_integer(&mut bytes, stream_number, 1);
                }
            }
            put_options(&mut bytes, 4, &method.options, options::METHOD);
            put_bytes(&mut out, 2, &bytes);
        }
        put_options(&mut out, 3, &service.options, options::SERVICE);
        out
    }
}

fn serialize_enum(enumeration: &Enum) -> Vec<u8> {
    let mut out = begin(short_name(&enumeration.name));
    for (name, number, value_options) in &enumeration.values {
        let mut value = begin(name);
        put_integer(&mut value, 2, (*number).into());
        put_options(&mut value, 3, value_options, options::ENUM_VALUE);
        put_bytes(&mut out, 2, &value);
    }
    put_options(&mut out, 3, &enumeration.options, options::ENUM);
    put_reserved(&mut out, [4, 5], &enumeration.reserved, 0);
    out
}
