//! Encodes JSON in Avro's binary encoding.

use std::collections::HashMap;

use super::{Field, Id, Kind, Schema, Type};
use crate::Error;
use crate::binary::{Reader, put_count, put_zigzag};
use crate::json::Json;
use crate::limits::{Budget, check_growth};
use crate::mismatch::{Mismatch, list};

impl Schema {
    pub fn encode(&self, value: &Json, out: &mut Vec<u8>) -> Result<(), Error> {
        let size = value.to_line().len();
        let mut encoder = Encoder { schema: self, out, size, budget: &mut Budget::new(), in_default: false };
        let root = self.get(self.root);
        // If the whole schema is `bytes`, Confluent's serializers write the bytes without Avro's length
        // prefix.
        if matches!(root.kind, Kind::Bytes) {
            let bytes = encoder.read_bytes(root, value, None);
            encoder.out.extend(bytes.ok_or_else(|| Mismatch::expected(&self.describe(self.root), value))?);
            return Ok(());
        }
        Ok(encoder.encode(self.root, value, 0)?)
    }

    /// Returns the index of the branch that the encoder chooses for `value` in the union `id`.
    pub(super) fn choose_branch(&self, id: Id, value: &Json, budget: &mut Budget) -> Option<i64> {
        let mut out = Vec::new();
        Encoder { schema: self, out: &mut out, size: usize::MAX, budget, in_default: false }
            .encode(id, value, 0)
            .ok()?;
        Reader(&out).zigzag().ok()
    }

    /// Describes the values of a type, for use after "expected" in an error.
    pub(super) fn describe(&self, id: Id) -> String {
        let this = self.get(id);
        match (&this.kind, this.logical) {
            (_, Some(logical)) => logical.describe(),
            (Kind::Null, _) => "null".to_owned(),
            (Kind::Boolean, _) => "true or false".to_owned(),
            (Kind::Int, _) => "an int (a 32-bit integer)".to_owned(),
            (Kind::Long, _) => "a long (a 64-bit integer)".to_owned(),
            (Kind::Float | Kind::Double, _) => "a number".to_owned(),
            (Kind::String, _) => "a string".to_owned(),
            (Kind::Bytes, _) => "bytes (a string of characters up to \\u00ff)".to_owned(),
            (Kind::Fixed(size), _) => format!("{size} bytes (a string of characters up to \\u00ff)"),
            (Kind::Array(_), _) => "an array".to_owned(),
            (Kind::Map(_), _) => "an object".to_owned(),
            (Kind::Record { .. }, _) => format!("an object ({})", this.name),
            (Kind::Enum { symbols, .. }, _) => format!("one of {}", list(symbols.iter().map(String::as_str))),
            (Kind::Union(branches), _) => {
                branches.iter().take(10).map(|of| self.describe(*of)).collect::<Vec<_>>().join(" or ")
            }
        }
    }
}

struct Encoder<'a> {
    schema: &'a Schema,
    out: &'a mut Vec<u8>,
    size: usize,
    budget: &'a mut Budget,
    /// Whether the value being encoded is a field's default from the schema. Avro writes a decimal's default
    /// as raw bytes, so it must not be parsed as a number even if it looks like one.
    in_default: bool,
}

impl Encoder<'_> {
    fn encode(&mut self, id: Id, value: &Json, depth: usize) -> Result<(), Mismatch> {
        self.budget.descend(depth)?;
        check_growth(self.size, self.out.len())?;
        let this = self.schema.get(id);
        match (&this.kind, value) {
            (Kind::Union(branches), _) => self.encode_union(id, branches, value, depth)?,
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                self.encode_record(fields, members, depth)?
            }
            (Kind::Array(of), Json::Array(items)) => {
                put_count(self.out, items.len());
                for (index, item) in items.iter().enumerate() {
                    self.encode(*of, item, depth + 1).map_err(|mismatch| mismatch.in_item(index))?;
                }
                self.out.extend(items.first().map(|_| 0));
            }
            (Kind::Map(of), Json::Object(members)) => {
                put_count(self.out, members.len());
                for (key, item) in members {
                    self.put_bytes(key.as_bytes());
                    self.encode(*of, item, depth + 1).map_err(|mismatch| mismatch.in_field(key))?;
                }
                self.out.extend(members.first().map(|_| 0));
            }
            _ => self
                .encode_simple(this, value)
                .ok_or_else(|| Mismatch::expected(&self.schema.describe(id), value))?,
        }
        Ok(())
    }

    fn encode_simple(&mut self, this: &Type, value: &Json) -> Option<()> {
        match (&this.kind, value) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push((*value).into()),
            (Kind::Int | Kind::Long, _) => {
                let number = value.as_i64().or_else(|| this.logical?.parse_integer(value.as_str()?))?;
                if matches!(this.kind, Kind::Int) {
                    i32::try_from(number).ok()?;
                }
                put_zigzag(self.out, number);
            }
            (Kind::Float, _) => self.out.extend(self.read_float(value)?.parse::<f32>().ok()?.to_le_bytes()),
            (Kind::Double, _) => self.out.extend(self.read_float(value)?.parse::<f64>().ok()?.to_le_bytes()),
            (Kind::String, Json::String(text)) => self.put_bytes(text.as_bytes()),
            (Kind::Bytes, _) => self.put_bytes(&self.read_bytes(this, value, None)?),
            (Kind::Fixed(size), _) => {
                let bytes = self.read_bytes(this, value, usize::try_from(*size).ok())?;
                self.out.extend(bytes);
            }
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                put_count(self.out, symbols.iter().position(|symbol| symbol == text)?);
            }
            _ => return None,
        }
        Some(())
    }

    fn read_float<'v>(&self, value: &'v Json) -> Option<&'v str> {
        match value {
            Json::String(text) if !self.in_default => {
                matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity").then_some(text)
            }
            _ => value.as_digits(),
        }
    }

    fn read_bytes(&self, this: &Type, value: &Json, size: Option<usize>) -> Option<Vec<u8>> {
        if let Some(logical) = this.logical.filter(|_| !self.in_default) {
            let text = value.as_digits()?;
            // A decimal or UUID may be given as readable text, or as raw bytes as in Avro's JSON encoding.
            // Always parse printable text as the readable form, so that a mistyped number is rejected instead
            // of being stored as raw bytes.
            if text.chars().all(|character| matches!(character, ' '..='~')) {
                return logical.parse_bytes(text, size);
            }
        }
        let bytes: Vec<u8> =
            value.as_str()?.chars().map(|character| character.try_into().ok()).collect::<Option<_>>()?;
        size.is_none_or(|size| size == bytes.len()).then_some(bytes)
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        put_count(self.out, bytes.len());
        self.out.extend(bytes);
    }

    fn encode_record(
        &mut self,
        fields: &[Field],
        members: &[(String, Json)],
        depth: usize,
    ) -> Result<(), Mismatch> {
        self.budget.spend(members.len() + fields.len() / 16)?;
        let mut given: HashMap<_, _> = members.iter().map(|(name, value)| (name, value)).collect();
        let values: Vec<_> = fields.iter().map(|field| given.remove(&field.name)).collect();
        if let Some((name, _)) = members.iter().find(|(name, _)| given.contains_key(name)) {
            return Err(Mismatch::unknown_field(name, fields.iter().map(|field| field.name.as_str())));
        }
        for (field, value) in fields.iter().zip(values) {
            let outer = self.in_default;
            self.in_default |= value.is_none();
            let result =
                self.encode(field.of, value.or(field.default.as_ref()).unwrap_or(&Json::Null), depth + 1);
            self.in_default = outer;
            match result {
                Err(_) if value.is_none() && field.default.is_none() => {
                    return Err(Mismatch::missing_field(&field.name));
                }
                result => result.map_err(|mismatch| mismatch.in_field(&field.name))?,
            }
        }
        Ok(())
    }

    /// Encodes a union value. `{"string": "a"}` uses the branch that it names, and any other value uses the
    /// first branch that it matches. An object that matches several branches is rejected, because a guess
    /// could store it as the wrong record type.
    fn encode_union(&mut self, id: Id, branches: &[Id], value: &Json, depth: usize) -> Result<(), Mismatch> {
        let schema = self.schema;
        let mut attempts: Vec<_> =
            branches.iter().enumerate().map(|(index, of)| (index, *of, value)).collect();
        self.budget.spend(branches.len() / 16)?;
        // Try the union's lossy branches last. A `float` or `double` branch would round a number, and a
        // `bytes` or `fixed` branch would encode text as Latin-1.
        attempts.sort_by_key(|(_, of, _)| match (&schema.get(*of).kind, schema.get(*of).logical) {
            (Kind::Double, _) => 1,
            (Kind::Float | Kind::Bytes | Kind::Fixed(_), None) => 2,
            _ => 0,
        });
        let mut is_named = false;
        if let [(name, inner)] = value.members() {
            let exact = attempts.iter().find(|(_, of, _)| schema.get(*of).label() == name);
            let short = || attempts.iter().find(|(_, of, _)| schema.get(*of).has_label(name));
            if let Some((index, of, _)) = exact.or_else(short).copied() {
                // The value has the form `{"RecordName": …}`, so do not try the union's map branches. If the
                // content is invalid for that record, a map would otherwise accept the value as a map with
                // one entry.
                if matches!(schema.get(of).kind, Kind::Record { .. }) {
                    attempts.retain(|(_, of, _)| !matches!(schema.get(*of).kind, Kind::Map(_)));
                }
                attempts.insert(0, (index, of, inner));
                is_named = true;
            }
        }
        let (mut matched, mut closest) = (None, None::<Mismatch>);
        for (attempt, (index, of, value)) in attempts.into_iter().enumerate() {
            let (branch, start) = (schema.get(of), self.out.len());
            if matched.is_some() && !branch.is_object() {
                continue;
            }
            put_count(self.out, index);
            match (self.encode(of, value, depth + 1), matched) {
                (Ok(()), _) if !branch.is_object() || self.in_default || (is_named && attempt == 0) => {
                    return Ok(());
                }
                (Ok(()), None) => matched = Some(branch.label()),
                (Ok(()), Some(first)) => {
                    let second = branch.label();
                    return Err(Mismatch::new(format!(
                        "the value matches both {first} and {second}; name the type, as in {{\"{second}\": {{...}}}}"
                    )));
                }
                (Err(mismatch), _) if self.budget.is_spent() => return Err(mismatch),
                (Err(mismatch), _) => {
                    self.out.truncate(start);
                    if mismatch.depth() > closest.as_ref().map_or(0, Mismatch::depth) {
                        closest = Some(mismatch);
                    }
                }
            }
        }
        matched
            .map(drop)
            .ok_or_else(|| closest.unwrap_or_else(|| Mismatch::expected(&schema.describe(id), value)))
    }
}
