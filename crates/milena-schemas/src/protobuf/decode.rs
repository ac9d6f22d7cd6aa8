//! From a record's message indexes and message to JSON.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;

use super::raw::{self, Raw, Value, low_half};
use super::well_known::{Form, find_form};
use super::{Field, Kind, Message, Scalar, Schema};
use crate::binary::{Reader, unzigzag};
use crate::json::{put, put_comma, put_float, put_name, put_string};
use crate::limits::{check_depth, check_growth};
use crate::misfit::Misfit;
use crate::{Error, decimal};

impl Schema {
    pub fn decode(&self, payload: &[u8]) -> Result<String, Error> {
        let mut input = Reader(payload);
        let message = self.read_indexes(&mut input)?;
        let mut decoder = Decoder { schema: self, size: payload.len(), out: String::new() };
        decoder.decode_message(message, &[Value::Bytes(input.0)], 0)?;
        Ok(decoder.out)
    }

    fn read_indexes(&self, input: &mut Reader<'_>) -> Result<&Message, Error> {
        let unknown = || Error("the record names a message that its schema does not have".to_owned());
        let mut scope = self.record_scope();
        let mut found = self.declared(scope).next();
        for _ in 0..input.zigzag()?.cast_unsigned() {
            let index = usize::try_from(input.zigzag()?).map_err(|_| unknown())?;
            // Generated code counts the entries of maps, too, which the text of the schema may not declare.
            let generated = || self.messages_of(scope).nth(index);
            let message = self.declared(scope).nth(index).or_else(generated).ok_or_else(unknown)?;
            (found, scope) = (Some(message), &message.scope);
        }
        found.ok_or_else(unknown)
    }
}

pub(super) fn find_wire_type(kind: Kind) -> u64 {
    match kind {
        Kind::Scalar(Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64) => raw::FIXED64,
        Kind::Scalar(Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32) => raw::FIXED32,
        Kind::Scalar(Scalar::String | Scalar::Bytes) | Kind::Message(_) | Kind::Unknown => raw::BYTES,
        Kind::Scalar(_) | Kind::Enum(_) => raw::VARINT,
    }
}

struct Decoder<'a> {
    schema: &'a Schema,
    size: usize,
    out: String,
}

impl Decoder<'_> {
    /// A message that is there several times is all of its `parts` merged.
    fn decode_message(&mut self, message: &Message, parts: &[Value<'_>], depth: usize) -> Result<(), Misfit> {
        check_depth(depth)?;
        let mut raw = Raw::default();
        for part in parts {
            raw.0.extend(Raw::parse(part.bytes())?.0);
        }
        let form = find_form(&message.name);
        if let Some(text) = form.and_then(|form| format_text(form, &raw, parts)) {
            put_string(&mut self.out, &text);
            return Ok(());
        }
        let mut values: HashMap<i32, (usize, Vec<Value<'_>>)> = HashMap::new();
        for (place, (number, value)) in raw.0.into_iter().enumerate() {
            let (last, all) = values.entry(number).or_default();
            *last = place;
            all.push(value);
        }
        // Of a oneof, the field that came last.
        let mut chosen = HashMap::new();
        for field in &message.fields {
            if let Some((oneof, (place, _))) = field.oneof.zip(values.get(&field.number)) {
                let last = chosen.entry(oneof).or_insert((*place, field.number));
                *last = (*place, field.number).max(*last);
            }
        }
        check_growth(self.size, self.out.len() + message.fields.len())?;
        let values_of = |field: &Field| values.get(&field.number).map_or(&[][..], |(_, all)| all);
        // A field that cannot be told from its default is shown with that.
        let mut shown = message.fields.iter().filter(|field| match field.oneof {
            Some(oneof) => chosen.get(&oneof).is_some_and(|(_, number)| *number == field.number),
            None if field.is_repeated() || values.contains_key(&field.number) => true,
            None => field.label.is_none() && !matches!(field.kind, Kind::Message(_) | Kind::Unknown),
        });
        if matches!(form, Some(Form::Wrapper | Form::Value)) {
            match shown.next() {
                Some(field) => self.decode_field(field, values_of(field), depth + 1)?,
                None => self.out.push_str("null"),
            }
            return Ok(());
        }
        self.out.push('{');
        for field in shown {
            put_name(&mut self.out, &field.name);
            self.decode_field(field, values_of(field), depth + 1)
                .map_err(|misfit| misfit.in_field(&field.name))?;
        }
        self.out.push('}');
        Ok(())
    }

    fn decode_field(&mut self, field: &Field, values: &[Value<'_>], depth: usize) -> Result<(), Misfit> {
        if !field.is_repeated() {
            return self.decode_single(field, values, depth);
        }
        if let Some([key, value]) = self.schema.map_of(field) {
            self.out.push('{');
            for entry in values {
                let entry = Raw::parse(entry.bytes())?;
                put_comma(&mut self.out);
                let start = self.out.len();
                self.decode_single(key, &Vec::from_iter(entry.all(1)), depth)?;
                if !self.out.ends_with('"') {
                    self.out.insert(start, '"');
                    self.out.push('"');
                }
                self.out.push(':');
                self.decode_single(value, &Vec::from_iter(entry.all(2)), depth)?;
            }
            self.out.push('}');
            return Ok(());
        }
        let wire_type = find_wire_type(field.kind);
        self.out.push('[');
        for (index, value) in values.iter().enumerate() {
            if let (Value::Bytes(packed), true) = (value, wire_type != raw::BYTES) {
                let mut input = Reader(packed);
                while !input.0.is_empty() {
                    put_comma(&mut self.out);
                    self.decode_single(field, &[raw::read_value(&mut input, wire_type, 0)?], depth)?;
                }
            } else {
                put_comma(&mut self.out);
                self.decode_single(field, &[*value], depth).map_err(|misfit| misfit.in_item(index))?;
            }
        }
        self.out.push(']');
        Ok(())
    }

    /// Without `values`, the type's zero.
    fn decode_single(&mut self, field: &Field, values: &[Value<'_>], depth: usize) -> Result<(), Misfit> {
        check_growth(self.size, self.out.len())?;
        if values.iter().any(|value| value.wire_type() != find_wire_type(field.kind)) {
            return Err(Misfit::new(format!("the data is no {}: another schema wrote it", field.type_name)));
        }
        if let Some(message) = self.schema.message(field.kind) {
            return self.decode_message(message, values, depth + 1);
        }
        let value = values.last().copied().unwrap_or(Value::Varint(0));
        let (out, bits) = (&mut self.out, value.bits());
        match (field.kind, self.schema.enumeration(field.kind)) {
            (_, Some(enumeration)) if enumeration.name == "google.protobuf.NullValue" => out.push_str("null"),
            (_, Some(enumeration)) => {
                match enumeration.values.iter().find(|known| known.1 == low_half(bits).cast_signed()) {
                    Some((name, ..)) => put_string(out, name),
                    None => put_scalar(out, Scalar::Int32, value),
                }
            }
            (Kind::Scalar(scalar), _) => put_scalar(out, scalar, value),
            _ => put_scalar(out, Scalar::Bytes, value),
        }
        Ok(())
    }
}

/// Integers of 64 bits are strings, since most readers of JSON would round them.
fn put_scalar(out: &mut String, scalar: Scalar, value: Value<'_>) {
    let bits = value.bits();
    match scalar {
        Scalar::Double => put_float(out, &f64::from_bits(bits)),
        Scalar::Float => put_float(out, &f32::from_bits(low_half(bits))),
        Scalar::Int32 | Scalar::Sfixed32 => put(out, format_args!("{}", low_half(bits).cast_signed())),
        Scalar::Uint32 | Scalar::Fixed32 => put(out, format_args!("{}", low_half(bits))),
        Scalar::Sint32 => put(out, format_args!("{}", unzigzag(low_half(bits).into()))),
        Scalar::Int64 | Scalar::Sfixed64 => put(out, format_args!("\"{}\"", bits.cast_signed())),
        Scalar::Uint64 | Scalar::Fixed64 => put(out, format_args!("\"{bits}\"")),
        Scalar::Sint64 => put(out, format_args!("\"{}\"", unzigzag(bits))),
        Scalar::Bool => put(out, format_args!("{}", bits != 0)),
        Scalar::String => put_string(out, &value.text()),
        Scalar::Bytes => put_string(out, &STANDARD.encode(value.bytes())),
    }
}

/// `None` also for a value outside the type's range, which is then shown by its fields.
fn format_text(form: Form, raw: &Raw<'_>, parts: &[Value<'_>]) -> Option<String> {
    let (seconds, nanos) = (raw.integer(1).unwrap_or(0).cast_signed(), raw.int32(2).unwrap_or(0));
    match form {
        Form::Timestamp if (0..1_000_000_000).contains(&nanos) => {
            Some(Timestamp::new(seconds, nanos).ok()?.to_string())
        }
        Form::Duration => {
            let total = i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
            Some(format!(
                "{}s",
                decimal::format(&total.to_be_bytes(), 9)?.trim_end_matches('0').trim_end_matches('.')
            ))
        }
        Form::Decimal => decimal::format(raw.bytes(1).unwrap_or_default(), raw.int32(3).unwrap_or(0).into()),
        Form::Opaque => {
            Some(STANDARD.encode(parts.iter().flat_map(|part| part.bytes()).copied().collect::<Vec<_>>()))
        }
        _ => None,
    }
}
