//! Builds the nodes of a JSON Schema from its JSON.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::sync::OnceLock;

use super::resolve::{Index, ScopedSchema};
use super::{Additional, Combination, Id, Kind, Node, Pattern, Schema, Typed, java_pattern};
use crate::json::Json;
use crate::limits::{Budget, shorten};
use crate::mismatch::Mismatch;
use crate::{Error, Reference};

/// The JSON types and the keywords that apply to each: the type's name, its keywords with a numeric or
/// boolean value, and its other keywords.
pub(crate) const TYPES: [(&str, &[&str], &[&str]); 6] = [
    (
        "array",
        &["minItems", "maxItems", "uniqueItems", "minContains", "maxContains"],
        &["items", "additionalItems", "contains", "prefixItems", "unevaluatedItems"],
    ),
    (
        "object",
        &["minProperties", "maxProperties"],
        &[
            "properties",
            "required",
            "dependencies",
            "patternProperties",
            "additionalProperties",
            "propertyNames",
            "dependentRequired",
            "dependentSchemas",
            "unevaluatedProperties",
        ],
    ),
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"], &[]),
    ("string", &["minLength", "maxLength"], &["pattern", "format"]),
    ("boolean", &[], &[]),
    ("null", &[], &[]),
];

/// Keywords that exist only in JSON Schema draft 2019-09 and later. Earlier drafts ignore them.
const MODERN: &[&str] = &[
    "minContains",
    "maxContains",
    "prefixItems",
    "unevaluatedItems",
    "dependentRequired",
    "dependentSchemas",
    "unevaluatedProperties",
    "$dynamicRef",
    "$recursiveRef",
];
/// Keywords that draft 2019-09 and later drafts ignore.
const CLASSIC: &[&str] = &["dependencies", "format"];

/// The JSON Schema draft that a schema's `$schema` keyword names. Draft 7 is the default, and draft 6 is
/// treated as draft 7.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Dialect {
    Draft4,
    Draft7,
    Draft2019,
    Draft2020,
}

impl Dialect {
    pub(crate) fn of(root: &Json) -> Self {
        let url = root.get_str("$schema").unwrap_or_default();
        let drafts = [("2020-12", Self::Draft2020), ("2019-09", Self::Draft2019), ("draft-04", Self::Draft4)];
        drafts.into_iter().find(|(name, _)| url.contains(name)).map_or(Self::Draft7, |(_, draft)| draft)
    }

    pub(crate) fn is_modern(self) -> bool {
        self >= Self::Draft2019
    }

    fn id_keyword(self) -> &'static str {
        if self == Self::Draft4 { "id" } else { "$id" }
    }

    pub(crate) fn has_keyword(self, keyword: &str) -> bool {
        !(if self.is_modern() { CLASSIC } else { MODERN }).contains(&keyword)
    }

    /// Returns the value of `keyword`, unless this draft ignores it.
    pub(crate) fn get<'a>(self, json: &'a Json, keyword: &str) -> Option<&'a Json> {
        json.get(keyword).filter(|_| self.has_keyword(keyword))
    }

    /// Rejects keyword values that Java deserializers cannot load. This is less strict than the meta-schema, because
    /// Confluent's registry accepts other violations, such as `examples` that is not an array.
    fn check_keywords(self, json: &Json) -> Result<(), Mismatch> {
        let is_draft4 = self == Self::Draft4;
        if is_draft4 && matches!(json, Json::Bool(_)) {
            return Err(Mismatch::expected("an object, because draft 4 has no boolean schemas", json));
        }
        if !self.is_modern() && json.get("$ref").is_some() {
            return Ok(());
        }
        for (keyword, value) in json.members() {
            let (is_string, is_bool) = (value.as_str().is_some(), matches!(value, Json::Bool(_)));
            let expected = match keyword.as_str() {
                "title" | "description" | "format" if !is_string => "a string",
                id if id == self.id_keyword() && !is_string => "a string",
                "readOnly" | "writeOnly" if !is_draft4 && !is_bool => "true or false",
                "deprecated" if self.is_modern() && !is_bool => "true or false",
                "exclusiveMinimum" | "exclusiveMaximum" if is_draft4 && !is_bool => {
                    "true or false in draft 4"
                }
                "exclusiveMinimum" | "exclusiveMaximum" if !is_draft4 && is_bool => {
                    "a number in draft 6 and later"
                }
                "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties"
                    if value.as_integer().is_none() =>
                {
                    "an integer"
                }
                "items" if self == Self::Draft2020 && matches!(value, Json::Array(_)) => {
                    "a schema, because draft 2020-12 lists the items of a tuple in prefixItems"
                }
                _ => continue,
            };
            return Err(malformed(keyword, expected, value));
        }
        let names = json.get("patternProperties").map_or(&[][..], Json::members);
        let names = names.iter().map(|(name, _)| ("patternProperties", name.as_str()));
        for (keyword, pattern) in names.chain(json.get_str("pattern").map(|pattern| ("pattern", pattern))) {
            java_pattern::check(pattern).map_err(|problem| {
                Mismatch::new(format!("invalid regular expression {}: {problem}", shorten(pattern, 100)))
                    .in_field(keyword)
            })?;
        }
        Ok(())
    }
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Reference]) -> Result<Self, Error> {
        let json = Json::parse(text).map_err(|error| Error(format!("not JSON: {error}")))?;
        let mut documents = Vec::new();
        for Reference { name, text } in references {
            let document = Json::parse(text).map_err(|error| Error(format!("reference {name}: {error}")))?;
            documents.push((name.clone(), document));
        }
        let mut schema =
            Self { json, references: documents, nodes: Vec::new(), root: 0, validator: OnceLock::new() };
        (schema.nodes, schema.root) = schema.load(false)?;
        Ok(schema)
    }

    /// Rejects invalid keyword values, such as a malformed `pattern`. Only newly registered schemas are
    /// checked, so that stored schemas stay readable.
    pub(crate) fn check_keywords(&self) -> Result<(), Error> {
        self.load(true).map(drop)
    }

    pub(super) fn index(&self, dialect: Dialect, budget: &mut Budget) -> Result<Index<'_>, Error> {
        let mut index = Index::new(dialect.id_keyword());
        index.add_document("", &self.json, budget)?;
        for (name, document) in self.references.iter().filter(|(name, _)| !name.is_empty()) {
            index.add_document(name, document, budget)?;
        }
        Ok(index)
    }

    /// Parses the schema into a graph of nodes. Returns the nodes and the ID of the root node.
    fn load(&self, is_strict: bool) -> Result<(Vec<Node>, Id), Error> {
        let (dialect, mut budget) = (Dialect::of(&self.json), Budget::new());
        let mut loader = Loader {
            dialect,
            is_strict,
            index: self.index(dialect, &mut budget)?,
            nodes: Vec::new(),
            loaded: HashMap::new(),
            unresolved: Vec::new(),
            budget,
        };
        let root = loader.load(&self.json, &"".into())?;
        // Use a loop, because recursion over a long `$ref` chain could overflow the stack.
        while let Some((id, (target, base))) = loader.unresolved.pop() {
            let target = loader.load(target, &base)?;
            if let Some(node) = loader.nodes.get_mut(id) {
                node.kind = Kind::Ref(target);
            }
        }
        Ok((loader.nodes, root))
    }
}

struct Loader<'a> {
    dialect: Dialect,
    /// Whether to reject invalid keyword values ([`Dialect::check_keywords`]), as is done for newly
    /// registered schemas.
    is_strict: bool,
    index: Index<'a>,
    nodes: Vec<Node>,
    loaded: HashMap<*const Json, Id>,
    /// `$ref` nodes whose targets are not loaded yet.
    unresolved: Vec<(Id, ScopedSchema<'a>)>,
    budget: Budget,
}

fn malformed(keyword: &str, expected: &str, found: &Json) -> Mismatch {
    Mismatch::expected(expected, found).in_field(keyword)
}

fn collect_names(keyword: &str, json: &Json) -> Result<BTreeSet<String>, Mismatch> {
    let names = json.items().iter().map(|item| item.as_str().map(str::to_owned)).collect::<Option<_>>();
    names
        .filter(|_| matches!(json, Json::Array(_)))
        .ok_or_else(|| malformed(keyword, "an array of names", json))
}

impl<'a> Loader<'a> {
    fn add(&mut self, kind: Kind) -> Id {
        self.nodes.push(Node { kind, has_default: false, is_connect_bytes: false });
        self.nodes.len() - 1
    }

    fn load(&mut self, json: &'a Json, outer: &Rc<str>) -> Result<Id, Mismatch> {
        if let Some(id) = self.loaded.get(&std::ptr::from_ref(json)) {
            return Ok(*id);
        }
        self.budget.spend(8)?;
        if self.is_strict {
            self.dialect.check_keywords(json)?;
        }
        let id = match json {
            Json::Bool(true) => self.add(Kind::Anything),
            Json::Bool(false) => self.add(Kind::Nothing),
            Json::Object(_) => match self.load_parts(json, &self.index.enter(json, outer)?)?.as_slice() {
                [] => self.add(Kind::Anything),
                [only] => *only,
                parts => {
                    self.add(Kind::Combined { how: Combination::All, parts: parts.to_vec(), implied: true })
                }
            },
            _ => return Err(Mismatch::expected("a schema, which is an object, true or false", json)),
        };
        if let Some(node) = self.nodes.get_mut(id) {
            node.has_default = json.get("default").is_some();
            node.is_connect_bytes = json.get_str("connect.type") == Some("bytes");
        }
        self.loaded.insert(json, id);
        Ok(id)
    }

    /// Returns the canonical text of an `enum` or `const` value, and charges its length to the work budget.
    /// The charge is needed because a `$ref` can point inside such a value, so a crafted schema could cause
    /// the same bytes to be copied once per nesting level.
    fn identify(&mut self, value: &Json) -> Result<String, Error> {
        let identity = value.to_identity();
        self.budget.spend(identity.len() / 8).map(|()| identity)
    }

    fn load_keyword(
        &mut self,
        json: &'a Json,
        keyword: &str,
        base: &Rc<str>,
    ) -> Result<Option<Id>, Mismatch> {
        let Some(inner) = self.dialect.get(json, keyword) else { return Ok(None) };
        self.load(inner, base).map(Some).map_err(|mismatch| mismatch.in_field(keyword))
    }

    fn load_list(&mut self, keyword: &str, list: &'a Json, base: &Rc<str>) -> Result<Vec<Id>, Mismatch> {
        let Json::Array(items) = list else { return Err(malformed(keyword, "an array of schemas", list)) };
        let mut ids = Vec::new();
        for (index, item) in items.iter().enumerate() {
            ids.push(self.load(item, base).map_err(|mismatch| mismatch.in_item(index).in_field(keyword))?);
        }
        Ok(ids)
    }

    fn get_members(&self, json: &'a Json, keyword: &str) -> Result<&'a [(String, Json)], Mismatch> {
        match self.dialect.get(json, keyword) {
            None => Ok(&[]),
            Some(Json::Object(members)) => Ok(members),
            Some(other) => Err(malformed(keyword, "an object", other)),
        }
    }

    /// Loads each constraint of a JSON Schema object, such as its `$ref`, as a separate node of the schema
    /// graph. Returns the nodes' IDs. A value matches the schema only if it satisfies all of these nodes.
    fn load_parts(&mut self, json: &'a Json, base: &Rc<str>) -> Result<Vec<Id>, Mismatch> {
        let mut parts = Vec::new();
        if let Some(reference) =
            self.dialect.get(json, "$ref").or_else(|| self.dialect.get(json, "$dynamicRef"))
        {
            let reference = reference.as_str().ok_or_else(|| malformed("$ref", "a string", reference))?;
            let target = self.index.find(reference, base, &mut self.budget)?;
            let id = self.add(Kind::Anything);
            self.unresolved.push((id, target));
            parts.push(id);
            if !self.dialect.is_modern() {
                return Ok(parts);
            }
        }
        match json.get("enum") {
            Some(Json::Array(values)) => {
                let values = values.iter().map(|value| self.identify(value)).collect::<Result<_, _>>()?;
                parts.push(self.add(Kind::Enum(values)));
            }
            Some(other) => return Err(malformed("enum", "an array", other)),
            None => {}
        }
        for how in [Combination::All, Combination::Any, Combination::One] {
            if let Some(list) = json.get(how.keyword()) {
                parts.push(self.load_combination(how, list, base)?);
            }
        }
        if let Some(inner) = self.load_keyword(json, "not", base)? {
            parts.push(self.add(Kind::Not(inner)));
        }
        if let Some(value) = json.get("const") {
            let value = self.identify(value)?;
            parts.push(self.add(Kind::Const(value)));
        }
        self.load_types(json, base, &mut parts)?;
        let test = self.load_keyword(json, "if", base)?;
        let (then, otherwise) =
            (self.load_keyword(json, "then", base)?, self.load_keyword(json, "else", base)?);
        if test.or(then).or(otherwise).is_some() {
            parts.push(self.add(Kind::Conditional(then.into_iter().chain(otherwise).collect())));
        }
        Ok(parts)
    }

    fn load_combination(&mut self, how: Combination, list: &'a Json, base: &Rc<str>) -> Result<Id, Mismatch> {
        let ids = self.load_list(how.keyword(), list, base)?;
        let (mut parts, mut seen) = (Vec::new(), HashSet::new());
        for (id, _) in
            ids.into_iter().zip(list.items()).filter(|(_, item)| seen.insert(item.sorted().to_line()))
        {
            match self.nodes.get(id).map(|node| &node.kind) {
                Some(Kind::Combined { how: Combination::All, parts: inner, implied: true })
                    if self.dialect.is_modern() && how == Combination::All =>
                {
                    parts.extend(inner);
                }
                _ => parts.push(id),
            }
        }
        Ok(self.add(Kind::Combined { how, parts, implied: false }))
    }

    fn load_types(&mut self, json: &'a Json, base: &Rc<str>, parts: &mut Vec<Id>) -> Result<(), Mismatch> {
        let named = match json.get("type") {
            Some(Json::String(name)) => BTreeSet::from([name.clone()]),
            Some(names) => collect_names("type", names)?,
            None => BTreeSet::new(),
        };
        let mut demanded = Vec::new();
        for name in &named {
            demanded.push(self.load_type(json, name, base)?);
        }
        if matches!(json.get("type"), Some(Json::Array(_))) {
            demanded =
                vec![self.add(Kind::Combined { how: Combination::Any, parts: demanded, implied: true })];
        }
        parts.extend(demanded);
        for (name, limits, others) in TYPES {
            let is_named = named.contains(name) || (name == "number" && named.contains("integer"));
            if !is_named
                && limits.iter().chain(others).any(|keyword| self.dialect.get(json, keyword).is_some())
            {
                parts.push(self.load_type(json, name, base)?);
            }
        }
        Ok(())
    }

    fn load_type(&mut self, json: &'a Json, name: &str, base: &Rc<str>) -> Result<Id, Mismatch> {
        let is_integer = name == "integer";
        let Some((name, limits, _)) =
            TYPES.into_iter().find(|row| row.0 == if is_integer { "number" } else { name })
        else {
            return Err(malformed(
                "type",
                "object, array, string, number, integer, boolean or null",
                &Json::text(name),
            ));
        };
        let mut typed = Box::new(Typed { name, is_integer, ..Typed::default() });
        for keyword in limits {
            let Some(value) = self.dialect.get(json, keyword) else { continue };
            match (*keyword, value) {
                ("uniqueItems" | "exclusiveMinimum" | "exclusiveMaximum", Json::Bool(_)) => {}
                ("uniqueItems", _) => return Err(malformed(keyword, "true or false", value)),
                (_, Json::Number(_)) => {}
                _ => return Err(malformed(keyword, "a number", value)),
            }
            typed.limits.push(((*keyword).to_owned(), value.clone()));
        }
        match (name, json.get("pattern")) {
            ("object", _) => self.load_object(json, &mut typed, base)?,
            ("array", _) => self.load_array(json, &mut typed, base)?,
            ("string", Some(Json::String(pattern))) => typed.pattern = Some(Pattern::new(pattern)),
            ("string", Some(other)) => return Err(malformed("pattern", "a string", other)),
            _ => {}
        }
        Ok(self.add(Kind::Typed(typed)))
    }

    fn load_additional(
        &mut self,
        json: &'a Json,
        keyword: &str,
        base: &Rc<str>,
    ) -> Result<Additional, Mismatch> {
        Ok(match json.get(keyword) {
            Some(Json::Bool(true)) => Additional::Allowed,
            Some(Json::Bool(false)) => Additional::Forbidden,
            _ => self.load_keyword(json, keyword, base)?.map_or(Additional::Allowed, Additional::Schema),
        })
    }

    fn load_object(&mut self, json: &'a Json, typed: &mut Typed, base: &Rc<str>) -> Result<(), Mismatch> {
        for keyword in
            ["properties", "patternProperties", "dependencies", "dependentRequired", "dependentSchemas"]
        {
            for (name, inner) in self.get_members(json, keyword)? {
                if keyword == "dependentRequired"
                    || (keyword == "dependencies" && matches!(inner, Json::Array(_)))
                {
                    typed.dependent_required.insert(name.clone(), collect_names(keyword, inner)?);
                    continue;
                }
                let id =
                    self.load(inner, base).map_err(|mismatch| mismatch.in_field(name).in_field(keyword))?;
                match keyword {
                    "properties" => typed.properties.extend([(name.clone(), id)]),
                    "patternProperties" => typed.pattern_properties.push((Pattern::new(name), id)),
                    _ => typed.dependent_schemas.extend([(name.clone(), id)]),
                }
            }
        }
        typed.dependent_required.retain(|_, names| !names.is_empty());
        if let Some(required) = json.get("required") {
            typed.required = collect_names("required", required)?;
        }
        self.load_keyword(json, "propertyNames", base)?;
        typed.additional = self.load_additional(json, "additionalProperties", base)?;
        typed.unevaluated = self.load_keyword(json, "unevaluatedProperties", base)?;
        Ok(())
    }

    fn load_array(&mut self, json: &'a Json, typed: &mut Typed, base: &Rc<str>) -> Result<(), Mismatch> {
        match (self.dialect.get(json, "prefixItems"), json.get("items")) {
            (Some(first), _) => {
                typed.first_items = self.load_list("prefixItems", first, base)?;
                typed.additional = self.load_additional(json, "items", base)?;
            }
            (None, Some(Json::Bool(_))) if self.dialect.is_modern() => {
                typed.additional = self.load_additional(json, "items", base)?
            }
            (None, Some(first @ Json::Array(_))) => {
                typed.first_items = self.load_list("items", first, base)?;
                typed.additional = self.load_additional(json, "additionalItems", base)?;
            }
            (None, _) => {
                typed.every_item = self.load_keyword(json, "items", base)?;
                if !self.dialect.is_modern() {
                    typed.additional = self.load_additional(json, "additionalItems", base)?;
                }
            }
        }
        let contains = self.load_keyword(json, "contains", base)?;
        if self.dialect.is_modern() && contains.is_some() && typed.limit("minContains").is_none() {
            typed.limits.push(("minContains".to_owned(), Json::Number("1".to_owned())));
        }
        typed.unevaluated = self.load_keyword(json, "unevaluatedItems", base)?;
        Ok(())
    }
}

impl Combination {
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}
