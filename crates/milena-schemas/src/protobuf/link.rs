//! Resolves the type names of fields.

use std::collections::HashMap;

use super::source::Source;
use super::{Field, Kind, Schema, qualify, well_known};
use crate::limits::shorten;
use crate::{Error, Format, Reference, check_memory, estimate_memory};

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Reference]) -> Result<Self, Error> {
        let mut schema = Self::default();
        for Reference { name, text } in references {
            let file = schema.add_file(text).map_err(|error| Error(format!("reference {name}: {error}")))?;
            schema.others.push((name.clone(), file));
        }
        let first_own = schema.messages.len();
        let mut file = schema.add_file(text)?;
        schema.link_fields(&file.package, &mut [], &mut file.scope.extensions)?;
        let mut others = std::mem::take(&mut schema.others);
        for (_, other) in &mut others {
            // Ignore errors in the extensions of a referenced schema, because that schema was validated when
            // it was registered.
            drop(schema.link_fields(&other.package, &mut [], &mut other.scope.extensions));
        }
        schema.others = others;
        for (name, _) in
            file.services.iter().flat_map(|service| &service.methods).flat_map(|method| &method.messages)
        {
            schema.require_type(&file.package, name)?;
        }
        // Loop by index, because resolving a field can append the messages of a well-known file to
        // `schema.messages`.
        let mut id = 0;
        while let Some(message) = schema.messages.get_mut(id) {
            let name = message.name.clone();
            let (mut fields, mut extensions) =
                (std::mem::take(&mut message.fields), std::mem::take(&mut message.scope.extensions));
            let linked = schema.link_fields(&name, &mut fields, &mut extensions);
            if let Some(message) = schema.messages.get_mut(id) {
                (message.fields, message.scope.extensions) = (fields, extensions);
            }
            // Fail only for this schema's own messages. The earlier messages come from referenced schemas,
            // which were checked when they were registered.
            if id >= first_own {
                linked?;
            }
            // If the schema uses `google.protobuf.Any`, load the other well-known types too. A record can
            // pack them into an `Any` without the schema importing them.
            if name == well_known::ANY {
                for short in well_known::SPECIAL_JSON.iter().chain(&["Empty"]) {
                    schema.require_type("", &qualify("google.protobuf", short))?;
                }
            }
            id += 1;
        }
        if file.imports.iter().any(|(path, _)| path == "confluent/meta.proto") {
            let names = ["file", "message", "field", "enum", "enum_value"];
            schema.extensions.extend(names.map(|name| (format!("confluent.{name}_meta"), false)));
        }
        schema.file = file;
        // A schema that was sent as a Base64 descriptor is stored as `.proto` text, so check that this text
        // can be parsed. A descriptor can contain names that are invalid in a `.proto` file, and no client
        // could then read the schema.
        if !text.contains(['{', ';']) {
            let printed = schema.print(false);
            check_memory(estimate_memory(Format::Protobuf, &printed))?;
            Source::parse(&printed)?;
        }
        Ok(schema)
    }

    /// Resolves the type names of `fields` and `extensions`. After an error it continues with the remaining
    /// fields, and returns the first error at the end.
    fn link_fields(
        &mut self,
        scope: &str,
        fields: &mut [Field],
        extensions: &mut [(String, Field)],
    ) -> Result<(), Error> {
        let mut result =
            extensions.iter().try_for_each(|(extended, _)| self.require_type(scope, extended).map(drop));
        let all = fields.iter_mut().chain(extensions.iter_mut().map(|(_, field)| field));
        for field in all.filter(|field| field.kind == Kind::Unknown) {
            match self.require_type(scope, &field.type_name) {
                Ok(kind) => field.kind = kind,
                Err(error) => result = result.and(Err(error)),
            }
            if let Kind::Message(id) = field.kind
                && let Some(group) = self.messages.get_mut(id).filter(|_| field.is_group)
            {
                // The syntax of a proto2 `group` field declares the field's message type in place. So print
                // the field as a group only if its message type is declared in the same scope, and is not
                // already printed as part of another group field.
                field.is_group =
                    !group.is_implied && group.name == qualify(scope, super::short_name(&field.type_name));
                group.is_implied |= field.is_group;
            }
        }
        result
    }

    fn require_type(&mut self, scope: &str, name: &str) -> Result<Kind, Error> {
        if resolve(&self.types, scope, name).is_none()
            && let Some(text) = candidates(scope, name).find_map(|full| well_known::find_file(&full))
        {
            self.add_file(&text)?;
        }
        resolve(&self.types, scope, name).map(|(_, kind)| *kind).ok_or_else(|| {
            let name = shorten(name, 200);
            Error(format!(
                "Could not resolve type {name}: define it, or add a reference to the file that does"
            ))
        })
    }
}

/// Returns the full names that `name` can refer to inside `scope`, starting with the innermost.
fn candidates<'a>(scope: &'a str, name: &'a str) -> impl Iterator<Item = String> {
    let (scope, name) = name.strip_prefix('.').map_or((scope, name), |name| ("", name));
    let outer =
        |scope: &&'a str| (!scope.is_empty()).then(|| scope.rsplit_once('.').map_or("", |(outer, _)| outer));
    std::iter::successors(Some(scope), outer).map(move |scope| qualify(scope, name))
}

pub(crate) fn resolve<'a, T>(
    names: &'a HashMap<String, T>,
    scope: &str,
    name: &str,
) -> Option<(&'a String, &'a T)> {
    candidates(scope, name).find_map(|full| names.get_key_value(&full))
}
