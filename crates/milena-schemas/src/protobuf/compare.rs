//! Finds the changes to a `.proto` file that Confluent's registry rejects. Fields are matched by number.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{Field, Kind, Label, Message, Scalar, Schema, Scope, short_name};
use crate::Error;
use crate::compatibility::{Findings, Rule};
use crate::limits::Budget;

const PACKAGE_CHANGED: Rule = Rule {
    name: "PACKAGE_CHANGED",
    sentence: "The package of the {reader} schema differs from the package of the {writer} schema: {detail}",
};
const MESSAGE_REMOVED: Rule = Rule {
    name: "MESSAGE_REMOVED",
    sentence: "The {reader} schema lacks the message at path '{path}' of the {writer} schema",
};
const OTHER_TYPE: &str = "The field at path '{path}' has a type in the {reader} schema that cannot read the type in the {writer} schema: {detail}";
const KIND_CHANGED: Rule = Rule { name: "FIELD_KIND_CHANGED", sentence: OTHER_TYPE };
const SCALAR_CHANGED: Rule = Rule { name: "FIELD_SCALAR_KIND_CHANGED", sentence: OTHER_TYPE };
const NAMED_TYPE_CHANGED: Rule = Rule { name: "FIELD_NAMED_TYPE_CHANGED", sentence: OTHER_TYPE };
const LABEL_CHANGED: Rule = Rule {
    name: "FIELD_NUMERIC_LABEL_CHANGED",
    sentence: "The numeric field '{detail}' at path '{path}' has a different label in the {reader} schema than in the {writer} schema",
};
const REQUIRED_ADDED: Rule = Rule {
    name: "REQUIRED_FIELD_ADDED",
    sentence: "The required field '{detail}' at path '{path}' in the {reader} schema is missing in the {writer} schema",
};
const REQUIRED_REMOVED: Rule = Rule {
    name: "REQUIRED_FIELD_REMOVED",
    sentence: "The {reader} schema lacks the required field '{detail}' at path '{path}' of the {writer} schema",
};
const ONEOF_FIELD_REMOVED: Rule = Rule {
    name: "ONEOF_FIELD_REMOVED",
    sentence: "The {reader} schema lacks the field '{detail}' of the oneof at path '{path}' of the {writer} schema",
};
const NOW_EXCLUSIVE: &str =
    "The oneof at path '{path}' in the {reader} schema has fields that the {writer} schema may set together";
const SEVERAL_MOVED: Rule = Rule { name: "MULTIPLE_FIELDS_MOVED_TO_ONEOF", sentence: NOW_EXCLUSIVE };
const MOVED_TO_EXISTING: Rule = Rule { name: "FIELD_MOVED_TO_EXISTING_ONEOF", sentence: NOW_EXCLUSIVE };

pub(crate) fn compare(reader: &Schema, writer: &Schema) -> Result<Findings, Error> {
    let mut comparison = Comparison { reader, writer, imported: HashMap::new(), budget: Budget::new() };
    let mut found = Findings::default();
    if reader.file.package != writer.file.package {
        found.add(PACKAGE_CHANGED, "", &format!("'{}' and '{}'", reader.file.package, writer.file.package));
    }
    found.add_below("", comparison.compare_scopes(&reader.file.scope, &writer.file.scope, 0)?);
    Ok(found)
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    /// Cached results for pairs of imported reader and writer messages, by name. A pair that is still being
    /// compared counts as compatible, which ends recursion.
    imported: HashMap<(&'a str, &'a str), Findings>,
    budget: Budget,
}

/// Returns a representative type that is the same for all types with a compatible wire encoding.
fn wire_compatible_scalar(kind: Kind) -> Option<Scalar> {
    Some(match kind {
        Kind::Enum(_) | Kind::Scalar(Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool) => {
            Scalar::Int64
        }
        Kind::Scalar(Scalar::Sint32) => Scalar::Sint64,
        Kind::Scalar(Scalar::Sfixed32) => Scalar::Fixed32,
        Kind::Scalar(Scalar::Sfixed64) => Scalar::Fixed64,
        Kind::Scalar(Scalar::String) => Scalar::Bytes,
        Kind::Scalar(scalar) => scalar,
        Kind::Message(_) | Kind::Unknown => return None,
    })
}

fn local_name(message: &Message) -> &str {
    message.name.strip_prefix(&message.package).unwrap_or(&message.name).trim_start_matches('.')
}

fn is_own(schema: &Schema, message: &Message) -> bool {
    let outermost = local_name(message).split('.').next().unwrap_or_default();
    let kind = schema.types.get(&super::qualify(&message.package, outermost));
    matches!(kind, Some(Kind::Message(id)) if schema.file.scope.messages.binary_search(id).is_ok())
}

fn locate(message: &Message, field: &Field) -> String {
    match field.oneof.and_then(|index| message.oneofs.get(index)) {
        Some((oneof, _)) => format!("{oneof}/{}", field.number),
        None => field.number.to_string(),
    }
}

impl<'a> Comparison<'a> {
    fn compare_scopes(
        &mut self,
        reader: &'a Scope,
        writer: &'a Scope,
        depth: usize,
    ) -> Result<Findings, Error> {
        self.budget.spend(reader.messages.len() + writer.messages.len())?;
        let read: HashMap<_, _> =
            self.reader.messages_of(reader).map(|message| (short_name(&message.name), message)).collect();
        let mut found = Findings::default();
        for written in self.writer.messages_of(writer).filter(|message| !message.is_map_entry) {
            let name = short_name(&written.name);
            match read.get(name) {
                Some(read) => found.add_below(name, self.compare_messages(read, written, depth + 1)?),
                None => found.add(MESSAGE_REMOVED, name, ""),
            }
        }
        Ok(found)
    }

    fn compare_messages(
        &mut self,
        reader: &'a Message,
        writer: &'a Message,
        depth: usize,
    ) -> Result<Findings, Error> {
        self.budget.descend(depth)?;
        self.budget.spend(reader.fields.len() + writer.fields.len())?;
        let [read, written] = [reader, writer]
            .map(|message| BTreeMap::from_iter(message.fields.iter().map(|field| (field.number, field))));
        let mut found = Findings::default();
        check_oneofs(reader, &written, &mut found);
        // Removing a field from a oneof is incompatible, but removing the whole oneof is allowed. A oneof
        // counts as kept if the reader still has its name or any of its fields.
        let names: HashSet<_> = reader.oneofs.iter().map(|(name, _)| name).collect();
        let kept = writer
            .fields
            .iter()
            .filter(|field| read.contains_key(&field.number))
            .filter_map(|field| field.oneof);
        let named = writer.oneofs.iter().enumerate().filter(|(_, (name, _))| names.contains(name));
        let kept: HashSet<_> = kept.chain(named.map(|(index, _)| index)).collect();
        for (number, old) in &written {
            match read.get(number) {
                Some(new) => found.add_below(&locate(reader, new), self.compare_fields(new, old, depth)?),
                None if old.oneof.is_some_and(|index| kept.contains(&index)) => {
                    found.add(ONEOF_FIELD_REMOVED, &locate(writer, old), &old.name)
                }
                None if old.label == Some(Label::Required) => {
                    found.add(REQUIRED_REMOVED, &locate(writer, old), &old.name)
                }
                None => {}
            }
        }
        for new in read
            .values()
            .filter(|field| field.label == Some(Label::Required) && !written.contains_key(&field.number))
        {
            found.add(REQUIRED_ADDED, &locate(reader, new), &new.name);
        }
        found.add_below("", self.compare_scopes(&reader.scope, &writer.scope, depth)?);
        Ok(found)
    }

    fn compare_fields(
        &mut self,
        reader: &'a Field,
        writer: &'a Field,
        depth: usize,
    ) -> Result<Findings, Error> {
        self.budget.descend(depth)?;
        let because = |rule| {
            Findings::of(
                rule,
                "",
                &format!("{} {} and {} {}", reader.type_name, reader.name, writer.type_name, writer.name),
            )
        };
        match (self.reader.map_of(reader), self.writer.map_of(writer)) {
            (Some(read), Some(written)) => {
                let mut found = Findings::default();
                for (read, written) in read.iter().zip(written) {
                    found.add_below("", self.compare_fields(read, written, depth + 1)?);
                }
                return Ok(found);
            }
            (None, None) => {}
            _ => return Ok(because(KIND_CHANGED)),
        }
        let has_other_label = reader.label.zip(writer.label).is_some_and(|(read, written)| read != written);
        Ok(match (wire_compatible_scalar(reader.kind), wire_compatible_scalar(writer.kind)) {
            (Some(read), Some(written)) if read != written => because(SCALAR_CHANGED),
            (Some(family), Some(_)) if has_other_label && family != Scalar::Bytes => {
                Findings::of(LABEL_CHANGED, "", &reader.name)
            }
            (Some(_), Some(_)) => Findings::default(),
            (None, None) => match self.reader.message(reader.kind).zip(self.writer.message(writer.kind)) {
                Some((read, written)) if local_name(read) == local_name(written) => {
                    let mut found = self.compare_named(read, written, depth)?;
                    if !found.is_empty() {
                        found.add_below("", because(NAMED_TYPE_CHANGED));
                    }
                    found
                }
                None if reader.type_name == writer.type_name => Findings::default(),
                _ => because(NAMED_TYPE_CHANGED),
            },
            _ => because(KIND_CHANGED),
        })
    }

    /// Compares the message types that a field has in the reader and in the writer. If both schemas declare
    /// the type themselves instead of importing it, its fields are not compared here, because
    /// `compare_scopes` does that.
    fn compare_named(
        &mut self,
        reader: &'a Message,
        writer: &'a Message,
        depth: usize,
    ) -> Result<Findings, Error> {
        let pair = (reader.name.as_str(), writer.name.as_str());
        if !(self.imported.contains_key(&pair) || is_own(self.reader, reader) && is_own(self.writer, writer))
        {
            self.imported.insert(pair, Findings::default());
            let found = self.compare_messages(reader, writer, depth + 1)?;
            self.imported.insert(pair, found);
        }
        let found = self.imported.get(&pair).cloned().unwrap_or_default();
        self.budget.spend(found.weight())?;
        Ok(found)
    }
}

/// Checks that the fields of each oneof in the reader are also mutually exclusive in the writer.
fn check_oneofs(reader: &Message, written: &BTreeMap<i32, &Field>, found: &mut Findings) {
    // For each oneof of the reader schema, look up its fields in the writer schema. Record how many of them
    // the writer has outside any oneof, and which of the writer's oneofs contain the rest.
    let mut origins = vec![(0, HashSet::new()); reader.oneofs.len()];
    for field in &reader.fields {
        if let Some((loose, oneofs)) = field.oneof.and_then(|index| origins.get_mut(index))
            && let Some(old) = written.get(&field.number)
        {
            *loose += usize::from(old.oneof.is_none());
            oneofs.extend(old.oneof);
        }
    }
    for ((loose, oneofs), (name, _)) in origins.iter().zip(&reader.oneofs) {
        if loose + oneofs.len() > 1 {
            found.add(if *loose > 1 { SEVERAL_MOVED } else { MOVED_TO_EXISTING }, name, "");
        }
    }
}
