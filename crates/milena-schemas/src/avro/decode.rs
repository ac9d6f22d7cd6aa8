//! Decodes Avro's binary encoding to JSON.

use super::{Id, Kind, Schema, Type};
use crate::binary::Reader;
use crate::json::{Json, put, put_comma, put_float, put_name, put_string};
use crate::limits::{Budget, check_depth, check_growth};
use crate::mismatch::Mismatch;
use crate::{Dialect, Error};

impl Schema {
    pub(crate) fn decode(&self, dialect: Dialect, payload: &[u8]) -> Result<String, Error> {
        let mut decoder = Decoder {
            schema: self,
            dialect,
            input: Reader(payload),
            size: payload.len(),
            budget: Budget::new(),
            out: String::new(),
        };
        let root = self.get(self.root);
        // Serializers write a top-level `bytes` value without a length.
        if matches!(root.kind, Kind::Bytes) {
            decoder.put_bytes(root, payload);
            return Ok(decoder.out);
        }
        decoder.decode(self.root, 0)?;
        match decoder.input.0.len() {
            0 => Ok(decoder.out),
            left => Err(Error(format!(
                "{left} bytes are left after the value; the record was written with another schema"
            ))),
        }
    }
}

struct Decoder<'a> {
    schema: &'a Schema,
    dialect: Dialect,
    input: Reader<'a>,
    size: usize,
    /// Limits the work spent on deciding whether a union value needs its type in the JSON (`{"string": "a"}`)
    /// or can be written bare (`"a"`).
    budget: Budget,
    out: String,
}

impl<'a> Decoder<'a> {
    fn decode(&mut self, id: Id, depth: usize) -> Result<(), Mismatch> {
        check_depth(depth)?;
        // A null uses no input bytes, so a tiny record can declare an array of any number of nulls. Only a
        // limit on the output size stops that.
        check_growth(self.size, self.out.len())?;
        let this = self.schema.get(id);
        match &this.kind {
            Kind::Union(branches) => {
                let (branch, start) = (*self.choose(branches)?, self.out.len());
                self.decode(branch, depth + 1)?;
                if self.needs_wrapper(id, branches, branch, start) {
                    let mut name = String::from("{");
                    put_name(&mut name, self.schema.get(branch).label());
                    self.out.insert_str(start, &name);
                    self.out.push('}');
                }
            }
            Kind::Array(of) => {
                self.out.push('[');
                self.decode_blocks(*of, false, depth)?;
                self.out.push(']');
            }
            Kind::Map(of) => {
                self.out.push('{');
                self.decode_blocks(*of, true, depth)?;
                self.out.push('}');
            }
            Kind::Record { fields, .. } => {
                self.out.push('{');
                for field in fields {
                    put_name(&mut self.out, &field.name);
                    self.decode(field.of, depth + 1).map_err(|mismatch| mismatch.in_field(&field.name))?;
                }
                self.out.push('}');
            }
            _ => self.decode_simple(this)?,
        }
        Ok(())
    }

    /// Returns whether the union value that begins at `start` in the output must name its branch, as in
    /// `{"string": "a"}`, so that encoding the JSON selects the same branch again.
    fn needs_wrapper(&mut self, union: Id, branches: &[Id], branch: Id, start: usize) -> bool {
        let (schema, json) = (self.schema, self.out.get(start..).unwrap_or_default());
        let this = schema.get(branch);
        if matches!(this.kind, Kind::Null | Kind::Boolean | Kind::Array(_)) {
            return false;
        }
        // If deciding this would exceed the work budget, name the branch anyway, as in `{"string": "a"}`.
        // That form is always correct, only more verbose.
        if self.budget.spend(branches.len() / 16).is_err() {
            return true;
        }
        let mut others = branches.iter().filter(|other| **other != branch).map(|other| schema.get(*other));
        if this.is_object() {
            // The value is a JSON object. Wrap it as `{"TypeName": {…}}` in two cases:
            // - Another branch of the union is also an object, so that the JSON could match that branch after
            //   a user edits it.
            // - The object's first field has the name of a branch, so that the encoder would mistake the
            //   object for such a wrapper.
            let first_name = json.split('"').nth(1).unwrap_or_default();
            return this.has_label(first_name)
                || others.any(|other| other.is_object() || other.has_label(first_name));
        }
        if !this.is_decimal() && others.all(|other| matches!(other.kind, Kind::Null)) {
            return false;
        }
        let chosen = Json::parse(json)
            .ok()
            .and_then(|value| schema.choose_branch(self.dialect, union, &value, &mut self.budget));
        chosen.and_then(|index| branches.get(usize::try_from(index).ok()?)) != Some(&branch)
    }

    fn decode_simple(&mut self, this: &Type) -> Result<(), Error> {
        match &this.kind {
            Kind::Boolean => self.out.push_str(if self.input.array()? == [0] { "false" } else { "true" }),
            Kind::Int | Kind::Long => {
                let value = self.input.zigzag()?;
                match this.logical.and_then(|logical| logical.format_integer(value)) {
                    Some(text) => put_string(&mut self.out, &text),
                    None => put(&mut self.out, format_args!("{value}")),
                }
            }
            Kind::Float => put_float(&mut self.out, &f32::from_le_bytes(self.input.array()?)),
            Kind::Double => put_float(&mut self.out, &f64::from_le_bytes(self.input.array()?)),
            Kind::String => {
                let text = self.read_string()?;
                put_string(&mut self.out, text);
            }
            Kind::Bytes => {
                let bytes = self.read_bytes()?;
                self.put_bytes(this, bytes);
            }
            Kind::Fixed(size) => {
                let bytes = self.input.take((*size).into())?;
                self.put_bytes(this, bytes);
            }
            Kind::Enum { symbols, .. } => {
                let symbol = self.choose(symbols)?;
                put_string(&mut self.out, symbol);
            }
            _ => self.out.push_str("null"),
        }
        Ok(())
    }

    fn decode_blocks(&mut self, of: Id, has_keys: bool, depth: usize) -> Result<(), Mismatch> {
        let mut index = 0;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                // Skip the block's size in bytes.
                self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                if has_keys {
                    let key = self.read_string()?;
                    put_name(&mut self.out, key);
                } else {
                    put_comma(&mut self.out);
                }
                self.decode(of, depth + 1).map_err(|mismatch| mismatch.in_item(index))?;
                index += 1;
            }
        }
    }

    fn choose<'b, T>(&mut self, choices: &'b [T]) -> Result<&'b T, Error> {
        let index = self.input.zigzag()?;
        let chosen = usize::try_from(index).ok().and_then(|index| choices.get(index));
        chosen.ok_or_else(|| {
            Error(format!(
                "index {index} is out of range for {} union branches or enum symbols",
                choices.len()
            ))
        })
    }

    fn read_bytes(&mut self) -> Result<&'a [u8], Error> {
        let length = self.input.zigzag()?;
        self.input.take(length.cast_unsigned())
    }

    fn read_string(&mut self) -> Result<&'a str, Error> {
        str::from_utf8(self.read_bytes()?).map_err(|_| Error("a string is not valid UTF-8".to_owned()))
    }

    /// Writes bytes as one character each, as Avro's JSON encoding does.
    fn put_bytes(&mut self, this: &Type, bytes: &[u8]) {
        let logical = this.logical.filter(|_| self.dialect == Dialect::Readable || !this.is_decimal());
        let text =
            logical.and_then(|logical| logical.format_bytes(bytes, matches!(this.kind, Kind::Fixed(_))));
        put_string(&mut self.out, &text.unwrap_or_else(|| bytes.iter().copied().map(char::from).collect()));
    }
}
