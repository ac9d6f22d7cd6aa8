//! Reads messages and enums from a descriptor. The field numbers are those of `google/protobuf/descriptor.proto`.

use std::collections::HashSet;

use super::options::{self, Options};
use super::raw::Raw;
use super::source::{Source, unescape_name};
use super::{
    Enum, Field, File, Kind, Label, MAX_NUMBER, Message, Method, Reserved, SCALARS, Schema, Scope, Service,
    qualify,
};
use crate::Error;
use crate::limits::{check_name_length, shorten};

/// Maximum nesting depth of message declarations. It is the limit of `protoc`, so that the `.proto` text that
/// the registry stores can be parsed again.
const MAX_NESTING: usize = 31;
/// Maximum number of types and extensions in a schema. It bounds memory, because each of them stores its full
/// name.
const MAX_TYPES: usize = 20_000;

impl Schema {
    /// Parses a `.proto` file or a descriptor and adds its types to the schema. They replace existing types
    /// with the same names.
    pub(super) fn add_file(&mut self, text: &str) -> Result<File, Error> {
        let source = Source::parse(text)?;
        let raw = Raw::parse(&source.descriptor)?;
        let syntax = raw.text(12).filter(|syntax| !syntax.is_empty());
        if syntax.as_deref().is_some_and(|syntax| !matches!(syntax, "proto2" | "proto3")) {
            return Err(Error("only proto2 and proto3 are supported, not editions".to_owned()));
        }
        let package = unescape_name(raw.text(2).unwrap_or_default());
        check_name_parts(&package)?;
        let is_proto3 = syntax.as_deref() == Some("proto3");
        let mut reader =
            FileReader { schema: self, source: &source, package: &package, is_proto3, names: HashSet::new() };
        let scope = reader.read_scope(&raw, [4, 5, 7], &package, &[])?;
        let public: HashSet<_> = raw.all(10).map(|index| index.bits()).collect();
        Ok(File {
            syntax: syntax.or_else(|| source.names_syntax.then(|| "proto2".to_owned())),
            imports: raw
                .all(3)
                .zip(0..)
                .map(|(path, index)| (path.text(), public.contains(&index)))
                .collect(),
            options: options::read(&raw.message(8)?, options::FILE)?,
            services: raw.messages(6)?.iter().map(read_service).collect::<Result<_, _>>()?,
            package,
            scope,
        })
    }
}

struct FileReader<'a> {
    schema: &'a mut Schema,
    source: &'a Source,
    package: &'a str,
    is_proto3: bool,
    /// The full names of this file's types and extensions.
    names: HashSet<String>,
}

fn read_name(raw: &Raw<'_>) -> Result<String, Error> {
    let name = raw.text(1).unwrap_or_default();
    check_name_length(&name)?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(Error(format!("{:?} is not a valid name", shorten(&name, 60))));
    }
    Ok(name)
}

/// Limits the length and the number of parts of a name, because resolution searches every enclosing scope.
fn check_name_parts(name: &str) -> Result<(), Error> {
    check_name_length(name)?;
    if name.matches('.').count() > 2 * MAX_NESTING {
        return Err(Error(format!("the name {name} has too many parts between dots")));
    }
    Ok(())
}

fn extend_path(path: &[i32], list: i32, index: i32) -> Vec<i32> {
    [path, &[list, index]].concat()
}

impl FileReader<'_> {
    fn declare(&mut self, raw: &Raw<'_>, outer: &str) -> Result<String, Error> {
        let name = qualify(outer, &read_name(raw)?);
        check_name_parts(&name)?;
        if self.schema.types.len() + self.schema.extensions.len() > MAX_TYPES {
            return Err(Error(format!("the schema has more than {MAX_TYPES} types and extensions")));
        }
        if !self.names.insert(name.clone()) {
            return Err(Error(format!("{name} is defined twice")));
        }
        Ok(name)
    }

    /// Reads the declarations of a file or message. `lists` has the field numbers of its messages, enums and
    /// extensions.
    fn read_scope(
        &mut self,
        raw: &Raw<'_>,
        lists: [i32; 3],
        name: &str,
        path: &[i32],
    ) -> Result<Scope, Error> {
        let [messages, enums, extensions] = lists;
        let mut scope = Scope::default();
        for (inner, index) in raw.messages(messages)?.iter().zip(0..) {
            let message = self.read_message(inner, name, &extend_path(path, messages, index))?;
            self.schema.types.insert(message.name.clone(), Kind::Message(self.schema.messages.len()));
            scope.messages.push(self.schema.messages.len());
            self.schema.messages.push(message);
        }
        for (inner, index) in raw.messages(enums)?.iter().zip(0..) {
            let enumeration = self.read_enum(inner, name, &extend_path(path, enums, index))?;
            self.schema.types.insert(enumeration.name.clone(), Kind::Enum(self.schema.enums.len()));
            scope.enums.push(self.schema.enums.len());
            self.schema.enums.push(enumeration);
        }
        for inner in raw.messages(extensions)? {
            let field = self.read_field(&inner, 0)?;
            let full = self.declare(&inner, name)?;
            self.schema.extensions.insert(full, field.is_repeated());
            scope.extensions.push((unescape_name(inner.text(2).unwrap_or_default()), field));
        }
        Ok(scope)
    }

    fn read_message(&mut self, raw: &Raw<'_>, outer: &str, path: &[i32]) -> Result<Message, Error> {
        if path.len() > 2 * MAX_NESTING {
            return Err(Error(format!("messages are nested more than {MAX_NESTING} levels deep")));
        }
        let name = self.declare(raw, outer)?;
        let mut oneofs: Vec<(String, Options)> = Vec::new();
        for oneof in raw.messages(8)? {
            oneofs.push((read_name(&oneof)?, options::read(&oneof.message(2)?, &[])?));
        }
        let (mut fields, mut names, mut numbers) = (Vec::new(), HashSet::new(), HashSet::new());
        for field in raw.messages(2)? {
            let field = self.read_field(&field, oneofs.len())?;
            if !names.insert(field.name.clone()) {
                return Err(Error(format!("{name} has the field {} twice", field.name)));
            }
            if !numbers.insert(field.number) {
                return Err(Error(format!("{name} has two fields with the number {}", field.number)));
            }
            fields.push(field);
        }
        // Drop the synthetic oneofs of proto3 `optional` fields, which come last.
        oneofs.truncate(fields.iter().filter_map(|field| field.oneof).max().map_or(0, |last| last + 1));
        let raw_options = raw.message(7)?;
        let options = options::read(&raw_options, options::MESSAGE)?;
        let is_map_entry = options::find_flag(&options, "map_entry") == Some(true);
        if is_map_entry
            && !fields.iter().map(|field| (field.number, field.is_repeated())).eq([(1, false), (2, false)])
        {
            return Err(Error(format!("the map entry {name} needs a key and a value, numbered 1 and 2")));
        }
        let mut reserved = self.read_ranges(raw, 9, 1, path)?;
        reserved.extend(self.group(raw.all(10).map(|name| Reserved::Name(name.text())).collect(), 10, path));
        Ok(Message {
            scope: self.read_scope(raw, [3, 4, 6], &name, path)?,
            package: self.package.to_owned(),
            is_proto3: self.is_proto3,
            // True for the entry message that the parser generates for a `map<K, V>` field, but not for a
            // message that is declared with `option map_entry = true`. Only the generated message has field 7
            // (`map_entry`) set in its options, because the parser stores an explicit option as an
            // uninterpreted option.
            is_implied: self.source.is_text && raw_options.flag(7),
            extension_ranges: self.read_ranges(raw, 5, 1, path)?,
            name,
            is_map_entry,
            fields,
            oneofs,
            reserved,
            options,
        })
    }

    fn read_field(&self, raw: &Raw<'_>, oneofs: usize) -> Result<Field, Error> {
        let name = read_name(raw)?;
        let number = raw.int32(3).filter(|number| (1..=MAX_NUMBER).contains(number));
        let number =
            number.ok_or_else(|| Error(format!("the field {name} needs a number from 1 to {MAX_NUMBER}")))?;
        let is_optional = raw.flag(17);
        let oneof = raw
            .integer(9)
            .and_then(|index| usize::try_from(index).ok())
            .filter(|index| *index < oneofs && !is_optional);
        let label = match raw.integer(4) {
            _ if oneof.is_some() => None,
            Some(3) => Some(Label::Repeated),
            _ if self.is_proto3 => is_optional.then_some(Label::Optional),
            Some(2) => Some(Label::Required),
            _ => Some(Label::Optional),
        };
        let (kind, type_name) = match SCALARS.iter().find(|(scalar, _)| raw.int32(5) == Some(*scalar as i32))
        {
            Some((scalar, name)) => (Kind::Scalar(*scalar), (*name).to_owned()),
            None => (Kind::Unknown, unescape_name(raw.text(6).unwrap_or_default())),
        };
        check_name_length(&type_name)?;
        Ok(Field {
            is_group: raw.integer(5) == Some(10),
            default: raw.text(7).filter(|_| !self.is_proto3),
            json_name: raw.text(10),
            options: options::read(&raw.message(8)?, options::FIELD)?,
            name,
            number,
            label,
            kind,
            type_name,
            oneof,
        })
    }

    fn read_enum(&mut self, raw: &Raw<'_>, outer: &str, path: &[i32]) -> Result<Enum, Error> {
        let mut values = Vec::new();
        for value in raw.messages(2)? {
            values.push((
                read_name(&value)?,
                value.int32(2).unwrap_or(0),
                options::read(&value.message(3)?, options::ENUM_VALUE)?,
            ));
        }
        let mut reserved = self.read_ranges(raw, 4, 0, path)?;
        reserved.extend(self.group(raw.all(5).map(|name| Reserved::Name(name.text())).collect(), 5, path));
        Ok(Enum {
            name: self.declare(raw, outer)?,
            values,
            reserved,
            options: options::read(&raw.message(3)?, options::ENUM)?,
        })
    }

    /// Reads the reserved ranges or extension ranges in the descriptor field `list`. `beyond` is subtracted
    /// from each range's end to make it inclusive. It is 1 for messages, whose ends are exclusive in a
    /// descriptor, and 0 for enums.
    fn read_ranges(
        &self,
        raw: &Raw<'_>,
        list: i32,
        beyond: i32,
        path: &[i32],
    ) -> Result<Vec<Vec<Reserved>>, Error> {
        let read = |range: &Raw<'_>| {
            Reserved::Numbers(range.int32(1).unwrap_or(0), range.int32(2).unwrap_or(0).saturating_sub(beyond))
        };
        Ok(self.group(raw.messages(list)?.iter().map(read).collect(), list, path))
    }

    /// Groups reserved numbers, reserved names or extension ranges into one list per `reserved` or
    /// `extensions` statement of the `.proto` text.
    fn group(&self, items: Vec<Reserved>, list: i32, path: &[i32]) -> Vec<Vec<Reserved>> {
        let mut statements: Vec<Vec<Reserved>> = Vec::new();
        for (item, index) in items.into_iter().zip(0..) {
            match statements.last_mut() {
                Some(last) if self.source.continuations.contains(&extend_path(path, list, index)) => {
                    last.push(item)
                }
                _ => statements.push(vec![item]),
            }
        }
        statements
    }
}

fn read_service(raw: &Raw<'_>) -> Result<Service, Error> {
    let mut methods = Vec::new();
    for method in raw.messages(2)? {
        methods.push(Method {
            name: read_name(&method)?,
            messages: [(2, 5), (3, 6)].map(|(name, stream)| {
                (unescape_name(method.text(name).unwrap_or_default()), method.flag(stream))
            }),
            options: options::read(&method.message(4)?, options::METHOD)?,
        });
    }
    Ok(Service {
        name: read_name(raw)?,
        methods,
        options: options::read(&raw.message(3)?, options::SERVICE)?,
    })
}
