//! Avro schema resolution: checks that a reader schema can read all data written with a writer schema.

use std::collections::{HashMap, HashSet};

use super::{Field, Id, Kind, Schema, Type, split_name};
use crate::Error;
use crate::compatibility::{Findings, Rule};
use crate::limits::Budget;
use crate::mismatch::list;

const TYPE_MISMATCH: Rule = Rule {
    name: "TYPE_MISMATCH",
    sentence: "The type at path '{path}' in the {reader} schema cannot read the type in the {writer} schema: {detail}",
};
const NAME_MISMATCH: Rule = Rule {
    name: "NAME_MISMATCH",
    sentence: "The name at path '{path}' in the {reader} schema differs from the name in the {writer} schema, and \
               no alias matches it: {detail}",
};
const FIXED_SIZE_MISMATCH: Rule = Rule {
    name: "FIXED_SIZE_MISMATCH",
    sentence: "The size at path '{path}' in the {reader} schema differs from the size in the {writer} schema: {detail}",
};
const MISSING_ENUM_SYMBOLS: Rule = Rule {
    name: "MISSING_ENUM_SYMBOLS",
    sentence: "The enum at path '{path}' in the {reader} schema has no default and lacks the symbols {detail} \
               of the {writer} schema",
};
const MISSING_UNION_BRANCH: Rule = Rule {
    name: "MISSING_UNION_BRANCH",
    sentence: "No branch of the union at path '{path}' in the {reader} schema can read a type in the {writer} \
               schema: {detail}",
};
const MISSING_DEFAULT: Rule = Rule {
    name: "READER_FIELD_MISSING_DEFAULT_VALUE",
    sentence: "The field '{detail}' at path '{path}' in the {reader} schema has no default value and is missing \
               in the {writer} schema",
};

pub(crate) fn compare(reader: &Schema, writer: &Schema) -> Result<Findings, Error> {
    Comparison { reader, writer, records: HashMap::new(), budget: Budget::new() }.compare(
        reader.root,
        writer.root,
        0,
    )
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    /// Cached results for pairs of reader and writer record types. A pair that is still being compared counts
    /// as compatible, which ends recursion.
    records: HashMap<(Id, Id), Findings>,
    budget: Budget,
}

fn names_match(reader: &Type, writer: &Type) -> bool {
    split_name(&reader.name).1 == split_name(&writer.name).1 || reader.aliases.contains(&writer.name)
}

impl Comparison<'_> {
    fn compare(&mut self, reader_id: Id, writer_id: Id, depth: usize) -> Result<Findings, Error> {
        self.budget.descend(depth)?;
        let (reader, writer) = (self.reader.get(reader_id), self.writer.get(writer_id));
        let mut found = Findings::default();
        if reader.kind.name() == writer.kind.name() && !names_match(reader, writer) {
            found.add(NAME_MISMATCH, "name", &format!("expected: {}", writer.name));
        }
        match (&reader.kind, &writer.kind) {
            (Kind::Union(branches), Kind::Union(written)) => {
                for (index, written) in written.iter().enumerate() {
                    found.add_below(&index.to_string(), self.find_branch(branches, *written, depth)?);
                }
            }
            (Kind::Union(branches), _) => found = self.find_branch(branches, writer_id, depth)?,
            (_, Kind::Union(written)) => {
                for (index, written) in written.iter().enumerate() {
                    found.add_below(&index.to_string(), self.compare(reader_id, *written, depth + 1)?);
                }
            }
            (Kind::Array(read), Kind::Array(written)) => {
                found.add_below("items", self.compare(*read, *written, depth + 1)?);
            }
            (Kind::Map(read), Kind::Map(written)) => {
                found.add_below("values", self.compare(*read, *written, depth + 1)?);
            }
            (Kind::Record { fields, .. }, Kind::Record { fields: written, .. }) => {
                let pair = (reader_id, writer_id);
                if !self.records.contains_key(&pair) {
                    self.records.insert(pair, Findings::default());
                    let inner = self.compare_fields(fields, written, depth)?;
                    self.records.insert(pair, inner);
                }
                found.add_below("", self.records.get(&pair).cloned().unwrap_or_default());
            }
            (Kind::Enum { symbols, default: None }, Kind::Enum { symbols: written, .. }) => {
                self.budget.spend((symbols.len() + written.len()) / 16)?;
                let known: HashSet<_> = symbols.iter().collect();
                let mut missing = written.iter().filter(|symbol| !known.contains(symbol)).peekable();
                if missing.peek().is_some() {
                    found.add(
                        MISSING_ENUM_SYMBOLS,
                        "symbols",
                        &format!("[{}]", list(missing.map(String::as_str))),
                    );
                }
            }
            (Kind::Fixed(size), Kind::Fixed(written)) if size != written => {
                found.add(FIXED_SIZE_MISMATCH, "size", &format!("expected: {written}, found: {size}"));
            }
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => {}
            (read, written) if read.name() == written.name() => {}
            (read, written) => {
                let (read, written) = (read.name().to_uppercase(), written.name().to_uppercase());
                found.add(
                    TYPE_MISMATCH,
                    "",
                    &format!("reader type: {read} not compatible with writer type: {written}"),
                );
            }
        }
        self.budget.spend(found.weight())?;
        Ok(found)
    }

    fn find_branch(&mut self, branches: &[Id], writer_id: Id, depth: usize) -> Result<Findings, Error> {
        let writer = self.writer.get(writer_id);
        let mut inside = Findings::default();
        self.budget.spend(branches.len() / 16)?;
        for branch in branches {
            let reader = self.reader.get(*branch);
            if !names_match(reader, writer) {
                continue;
            }
            let found = self.compare(*branch, writer_id, depth + 1)?;
            if found.is_empty() {
                return Ok(found);
            }
            if reader.kind.name() == writer.kind.name() {
                inside = found;
            }
        }
        let detail = format!("reader union lacking writer type: {}", writer.kind.name().to_uppercase());
        let mut found = Findings::of(MISSING_UNION_BRANCH, "", &detail);
        // If the reader's union has a branch of the writer's type, also report why that branch is
        // incompatible. Java's Avro library omits this detail. Without it, users with a union of null and a
        // record would have to find the incompatible field themselves.
        found.add_below("", inside);
        Ok(found)
    }

    fn compare_fields(
        &mut self,
        fields: &[Field],
        written: &[Field],
        depth: usize,
    ) -> Result<Findings, Error> {
        self.budget.spend(fields.len() + written.len())?;
        let written: HashMap<_, _> = written.iter().map(|field| (&field.name, field.of)).collect();
        let mut found = Findings::default();
        for (index, field) in fields.iter().enumerate() {
            match [&field.name].into_iter().chain(&field.aliases).find_map(|name| written.get(name)) {
                Some(of) => {
                    found.add_below(&format!("fields/{index}/type"), self.compare(field.of, *of, depth + 1)?)
                }
                None if field.default.is_none() => {
                    found.add(MISSING_DEFAULT, &format!("fields/{index}"), &field.name)
                }
                None => {}
            }
        }
        Ok(found)
    }
}
