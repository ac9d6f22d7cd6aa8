//! From JSON to a record's message indexes and message.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use jiff::Timestamp;

use super::decode::find_wire_type;
use super::options::find_flag;
use super::raw::{self, Value, put_bytes, put_integer, put_tag};
use super::well_known::{Form, find_form};
use super::{Field, Kind, Label, Message, Scalar, Schema, Scope};
use crate::Error;
use crate::binary::{put_count, zigzag};
use crate::decimal::Decimal;
use crate::json::{Json, parse_integer};
use crate::limits::check_depth;
use crate::misfit::{Misfit, list};

const SECOND: i128 = 1_000_000_000;

impl Schema {
    pub fn encode(&self, value: &Json, name: Option<&str>, out: &mut Vec<u8>) -> Result<(), Error> {
        let mut all = Vec::new();
        self.list_messages(self.record_scope(), &[], &mut all);
        let wanted = name.map(|name| name.trim_start_matches('.'));
        let exact = all.iter().find(|(message, _)| wanted.is_none_or(|name| message.name == name));
        let by_end = || {
            all.iter()
                .find(|(message, _)| message.name.ends_with(&format!(".{}", wanted.unwrap_or_default())))
        };
        let Some((message, indexes)) = exact.or_else(by_end) else {
            let known = list(all.iter().map(|(message, _)| message.name.as_str()));
            return Err(Error(format!(
                "the schema has no message {}; it has {known}",
                wanted.unwrap_or("at all")
            )));
        };
        // The first message is written as an empty list.
        let indexes = if indexes == &[0] { &[] } else { indexes.as_slice() };
        [indexes.len()].iter().chain(indexes).for_each(|count| put_count(out, *count));
        out.extend(self.encode_message(message, value, 0)?);
        Ok(())
    }

    fn list_messages<'a>(
        &'a self,
        scope: &'a Scope,
        outer: &[usize],
        all: &mut Vec<(&'a Message, Vec<usize>)>,
    ) {
        for (index, message) in self.declared(scope).enumerate().filter(|(_, message)| !message.is_map_entry)
        {
            let indexes = [outer, &[index]].concat();
            all.push((message, indexes.clone()));
            self.list_messages(&message.scope, &indexes, all);
        }
    }

    fn encode_message(&self, message: &Message, value: &Json, depth: usize) -> Result<Vec<u8>, Misfit> {
        check_depth(depth)?;
        let mut out = Vec::new();
        let form = find_form(&message.name);
        let inner = match (form, value) {
            (Some(Form::Wrapper), _) => Some(0),
            (Some(Form::Value), Json::Null) => Some(0),
            (Some(Form::Value), Json::Number(_)) => Some(1),
            (Some(Form::Value), Json::String(_)) => Some(2),
            (Some(Form::Value), Json::Bool(_)) => Some(3),
            (Some(Form::Value), Json::Object(_)) => Some(4),
            (Some(Form::Value), Json::Array(_)) => Some(5),
            (Some(form), Json::String(text) | Json::Number(text)) => {
                return parse_text(form, text).ok_or_else(|| Misfit::expected(describe_form(form), value));
            }
            _ => None,
        };
        if let Some(field) = inner.and_then(|index| message.fields.get(index)) {
            self.encode_field(message, field, value, &mut out, depth + 1)?;
            return Ok(out);
        }
        let Json::Object(members) = value else {
            return Err(Misfit::expected(
                &form.map_or(format!("an object ({})", message.name), |form| describe_form(form).to_owned()),
                value,
            ));
        };
        let mut given: Vec<(&Field, &Json)> = Vec::new();
        for (name, value) in members {
            let by_json_name = || message.fields.iter().find(|field| name_in_json(field) == *name);
            let field = message.fields.iter().find(|field| field.name == *name).or_else(by_json_name);
            let field = field.ok_or_else(|| {
                Misfit::unknown_field(name, message.fields.iter().map(|field| field.name.as_str()))
            })?;
            if *value == Json::Null && (field.is_repeated() || !self.takes_null(field)) {
                continue;
            }
            let excludes = |other: &Field| {
                other.number == field.number || (field.oneof.is_some() && other.oneof == field.oneof)
            };
            if let Some((other, _)) = given.iter().find(|(other, _)| excludes(other)) {
                return Err(
                    Misfit::new(format!("{} is set already, and excludes it", other.name)).in_field(name)
                );
            }
            given.push((field, value));
        }
        let is_missing = |field: &&Field| {
            field.label == Some(Label::Required)
                && given.iter().all(|(other, _)| other.number != field.number)
        };
        if let Some(field) = message.fields.iter().find(is_missing) {
            return Err(Misfit::missing_field(&field.name));
        }
        given.sort_by_key(|(field, _)| field.number);
        for (field, value) in given {
            self.encode_field(message, field, value, &mut out, depth + 1)
                .map_err(|misfit| misfit.in_field(&field.name))?;
        }
        Ok(out)
    }

    fn takes_null(&self, field: &Field) -> bool {
        matches!(self.full_type_name(field).as_str(), ".google.protobuf.Value" | ".google.protobuf.NullValue")
    }

    fn encode_field(
        &self,
        message: &Message,
        field: &Field,
        value: &Json,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), Misfit> {
        match (field.is_repeated(), self.map_of(field), value) {
            (false, ..) => {
                // As generated code does, so that equal keys are equal bytes and find the same partition.
                let keeps_zero =
                    field.label.is_some() || field.oneof.is_some() || matches!(field.kind, Kind::Message(_));
                let bare = self.encode_bare(field, value, depth)?;
                if keeps_zero
                    || bare.iter().any(|byte| *byte != 0)
                    || (find_wire_type(field.kind) == raw::BYTES && !bare.is_empty())
                {
                    put_tagged(out, field, &bare);
                }
            }
            (true, Some([key, of]), Json::Object(members)) => {
                for (name, value) in members {
                    let mut entry = Vec::new();
                    for (field, value) in [(key, &Json::text(name)), (of, value)] {
                        put_tagged(
                            &mut entry,
                            field,
                            &self.encode_bare(field, value, depth).map_err(|misfit| misfit.in_field(name))?,
                        );
                    }
                    put_bytes(out, field.number, &entry);
                }
            }
            (true, None, Json::Array(items)) => {
                let is_packed = find_wire_type(field.kind) != raw::BYTES
                    && find_flag(&field.options, "packed").unwrap_or(message.is_proto3);
                let mut packed = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    let bare =
                        self.encode_bare(field, item, depth).map_err(|misfit| misfit.in_item(index))?;
                    if is_packed { packed.extend(bare) } else { put_tagged(out, field, &bare) }
                }
                if !packed.is_empty() {
                    put_bytes(out, field.number, &packed);
                }
            }
            (true, map, _) => {
                return Err(Misfit::expected(if map.is_some() { "an object" } else { "an array" }, value));
            }
        }
        Ok(())
    }

    /// One value, without its tag and length.
    fn encode_bare(&self, field: &Field, value: &Json, depth: usize) -> Result<Vec<u8>, Misfit> {
        if let Some(message) = self.message(field.kind) {
            return self.encode_message(message, value, depth + 1);
        }
        if let Some(enumeration) = self.enumeration(field.kind) {
            let named = enumeration
                .values
                .iter()
                .find(|known| Some(known.0.as_str()) == value.as_str())
                .map(|known| known.1);
            let number = named.or((*value == Json::Null && self.takes_null(field)).then_some(0));
            let number = number.map(|number| Json::Number(number.to_string()));
            return encode_scalar(Scalar::Int32, number.as_ref().unwrap_or(value)).ok_or_else(|| {
                Misfit::expected(
                    &format!("one of {}", list(enumeration.values.iter().map(|known| known.0.as_str()))),
                    value,
                )
            });
        }
        let scalar = if let Kind::Scalar(scalar) = field.kind { scalar } else { Scalar::Bytes };
        encode_scalar(scalar, value).ok_or_else(|| match scalar {
            Scalar::Bytes => Misfit::expected("bytes in Base64", value),
            _ => Misfit::expected(&format!("the type {}", field.type_name), value),
        })
    }
}

fn put_tagged(out: &mut Vec<u8>, field: &Field, bare: &[u8]) {
    match find_wire_type(field.kind) {
        raw::BYTES if !field.is_group => put_bytes(out, field.number, bare),
        wire_type => {
            put_tag(out, field.number, if field.is_group { raw::GROUP_START } else { wire_type });
            out.extend(bare);
            if field.is_group {
                put_tag(out, field.number, raw::GROUP_END);
            }
        }
    }
}

fn name_in_json(field: &Field) -> String {
    let capitalize = |(index, word): (usize, &str)| match word.split_at_checked(1) {
        Some((first, rest)) if index > 0 => first.to_uppercase() + rest,
        _ => word.to_owned(),
    };
    field.json_name.clone().unwrap_or_else(|| field.name.split('_').enumerate().map(capitalize).collect())
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}

fn encode_scalar(scalar: Scalar, value: &Json) -> Option<Vec<u8>> {
    let integer = || parse_integer(value.as_digits()?);
    let (int32, int64) = (|| i32::try_from(integer()?).ok(), || i64::try_from(integer()?).ok());
    let value = match scalar {
        Scalar::String => return Some(value.as_str()?.into()),
        Scalar::Bytes => return decode_base64(value.as_str()?),
        // The keys of a map are strings.
        Scalar::Bool => Value::Varint(
            if let Json::Bool(flag) = value { *flag } else { value.as_str()?.parse().ok()? }.into(),
        ),
        Scalar::Double => Value::Fixed64(value.as_digits()?.parse::<f64>().ok()?.to_bits()),
        Scalar::Float => Value::Fixed32(value.as_digits()?.parse::<f32>().ok()?.to_bits()),
        Scalar::Int32 => Value::Varint(i64::from(int32()?).cast_unsigned()),
        Scalar::Int64 => Value::Varint(int64()?.cast_unsigned()),
        Scalar::Sint32 => Value::Varint(zigzag(int32()?.into())),
        Scalar::Sint64 => Value::Varint(zigzag(int64()?)),
        Scalar::Uint32 => Value::Varint(u32::try_from(integer()?).ok()?.into()),
        Scalar::Uint64 => Value::Varint(integer()?.try_into().ok()?),
        Scalar::Fixed32 => Value::Fixed32(integer()?.try_into().ok()?),
        Scalar::Fixed64 => Value::Fixed64(integer()?.try_into().ok()?),
        Scalar::Sfixed32 => Value::Fixed32(int32()?.cast_unsigned()),
        Scalar::Sfixed64 => Value::Fixed64(int64()?.cast_unsigned()),
    };
    let mut out = Vec::new();
    value.put_bare(&mut out);
    Some(out)
}

fn describe_form(form: Form) -> &'static str {
    match form {
        Form::Timestamp => "a time such as \"2024-05-17T14:30:00Z\"",
        Form::Duration => "a duration such as \"1.5s\"",
        Form::Decimal => "a decimal such as \"12.50\"",
        Form::Wrapper | Form::Value | Form::Opaque => "a message in Base64",
    }
}

fn parse_text(form: Form, text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let integers = match form {
        Form::Timestamp => {
            let total = text.parse::<Timestamp>().ok()?.as_nanosecond();
            [(1, total.div_euclid(SECOND)), (2, total.rem_euclid(SECOND))]
        }
        Form::Duration => {
            let total = i128::try_from(Decimal::parse(text.strip_suffix('s')?)?.rescale(9)?.unscaled).ok()?;
            [(1, total / SECOND), (2, total % SECOND)]
        }
        Form::Decimal => {
            let number = Decimal::parse(text)?;
            put_bytes(&mut out, 1, &number.unscaled.to_signed_bytes_be());
            [(2, number.count_digits().try_into().ok()?), (3, number.scale.into())]
        }
        Form::Wrapper | Form::Value | Form::Opaque => return decode_base64(text),
    };
    for (number, value) in integers.into_iter().filter(|(_, value)| *value != 0) {
        put_integer(&mut out, number, value.try_into().ok()?);
    }
    Some(out)
}
