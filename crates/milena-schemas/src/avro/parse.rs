//! Parses an Avro schema from JSON.

use std::collections::{HashMap, HashSet};

use super::{Field, Id, Kind, Logical, Schema, Type, split_name};
use crate::json::{Json, Members, blank_comments, format_like_java};
use crate::limits::{Budget, check_name_length, shorten};
use crate::mismatch::Mismatch;
use crate::{Error, Reference};

const TYPE_KEYWORDS: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_KEYWORDS: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

impl Schema {
    pub(crate) fn parse(text: &str, references: &[Reference]) -> Result<Self, Error> {
        let mut schema = Self { types: Vec::new(), first_own: 0, root: 0 };
        let (mut names, mut budget) = (HashMap::new(), Budget::new());
        for Reference { name, text } in references {
            schema
                .add_document(text, &mut names, &mut budget)
                .map_err(|error| Error(format!("reference {name}: {error}")))?;
        }
        schema.add_document(text, &mut names, &mut budget)?;
        Ok(schema)
    }

    fn add_document(
        &mut self,
        text: &str,
        names: &mut HashMap<String, Id>,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let json = Json::parse(&blank_comments(text)).map_err(|error| Error(format!("not JSON: {error}")))?;
        let json = json.reformat_numbers(&format_like_java);
        self.first_own = self.types.len();
        let mut parser = Parser {
            schema: self,
            names,
            defined: HashMap::new(),
            forward: HashMap::new(),
            field: None,
            budget,
        };
        let root = parser.parse_type(&json, "")?;
        if let Some(undefined) = parser
            .forward
            .iter()
            .filter(|(name, _)| !parser.defined.contains_key(*name))
            .map(|(_, first_use)| first_use)
            .min_by_key(|first_use| first_use.id)
        {
            return Err(undefined.to_error());
        }
        let has_forward_references = !parser.forward.is_empty();
        self.root = root;
        // Check that the printed schema, which the registry stores, can be parsed again. Printing moves each
        // type's definition to its first use, so the result can be nested more deeply than the input.
        if has_forward_references {
            Json::parse(&self.print(false))?;
        }
        Ok(())
    }

    pub(crate) fn check_defaults(&self) -> Result<(), Error> {
        let mut budget = Budget::new();
        for record in self.types.iter().skip(self.first_own) {
            let Kind::Record { fields, .. } = &record.kind else { continue };
            for Field { name, of, default, .. } in fields {
                if let Some(default) = default
                    && !self.is_valid_default(*of, default, &mut budget, 0)?
                {
                    let (default, expected) = (shorten(&default.to_line(), 100), self.describe(*of));
                    return Err(Error(format!(
                        "Invalid default for field {name}: {default} is not {expected}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns whether `value` is a valid default for the type `id`. The check is as lenient as Java's Avro
    /// library: any string is valid for an enum, and a union's default may match any branch.
    fn is_valid_default(
        &self,
        id: Id,
        value: &Json,
        budget: &mut Budget,
        depth: usize,
    ) -> Result<bool, Error> {
        budget.descend(depth)?;
        let parts: Vec<(Id, &Json)> = match (&self.get(id).kind, value) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Enum { .. } | Kind::Fixed(_), Json::String(_)) => {
                Vec::new()
            }
            (Kind::Float | Kind::Double, Json::String(text)) => return Ok(text.parse::<f64>().is_ok()),
            (Kind::Int, Json::Number(digits)) => return Ok(digits.parse::<i32>().is_ok()),
            (Kind::Long, Json::Number(digits)) => return Ok(digits.parse::<i64>().is_ok()),
            (Kind::Array(of), Json::Array(items)) => items.iter().map(|item| (*of, item)).collect(),
            (Kind::Map(of), Json::Object(members)) => members.iter().map(|(_, value)| (*of, value)).collect(),
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                budget.spend(fields.len() * (1 + members.len() / 64))?;
                if fields.iter().any(|field| field.default.is_none() && value.get(&field.name).is_none()) {
                    return Ok(false);
                }
                fields.iter().filter_map(|field| Some((field.of, value.get(&field.name)?))).collect()
            }
            (Kind::Union(branches), _) => {
                for branch in branches {
                    if self.is_valid_default(*branch, value, budget, depth + 1)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            _ => return Ok(false),
        };
        budget.spend(parts.len())?;
        for (of, part) in parts {
            if !self.is_valid_default(of, part, budget, depth + 1)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The first use of a name that was not defined at that point.
struct ForwardReference<'a> {
    /// The ID of the placeholder that stands for the named type until its definition is parsed.
    id: Id,
    name: &'a str,
    field: Option<&'a str>,
}

impl ForwardReference<'_> {
    fn to_error(&self) -> Error {
        let advice = match self.name {
            "array" | "map" | "record" | "enum" | "fixed" => {
                format!("write it as an object, {{\"type\": \"{}\", ...}}", self.name)
            }
            _ => "it is not a primitive type, and neither the schema nor a reference defines it".to_owned(),
        };
        let field = self.field.map(|field| format!("field {field}: ")).unwrap_or_default();
        Error(format!("{field}Undefined name \"{}\": {advice}", shorten(self.name, 200)))
    }
}

struct Parser<'a> {
    schema: &'a mut Schema,
    /// The named types of all documents parsed so far.
    names: &'a mut HashMap<String, Id>,
    /// The JSON of each named type that this document defines.
    defined: HashMap<String, &'a Json>,
    /// Forward references: type names that the schema text uses before it defines them.
    forward: HashMap<String, ForwardReference<'a>>,
    /// Name of the innermost field that is being parsed.
    field: Option<&'a str>,
    /// The remaining work steps, which limit the CPU time for parsing the schema and all schemas that it
    /// references.
    budget: &'a mut Budget,
}

impl<'a> Parser<'a> {
    fn add(&mut self, new: Type) -> Id {
        self.schema.types.push(new);
        self.schema.types.len() - 1
    }

    fn parse_type(&mut self, json: &'a Json, namespace: &str) -> Result<Id, Error> {
        let name = match json {
            Json::String(name) => name,
            Json::Array(branches) => return self.parse_union(branches, namespace),
            Json::Object(_) => require_text(json, "type", "a type")?,
            _ => {
                return Err(
                    Mismatch::expected("a type, such as \"string\" or \"null\" in quotes", json).into()
                );
            }
        };
        let is_object = matches!(json, Json::Object(_));
        let mut parse_part = |part: &str| match json.get(part) {
            Some(part) => self.parse_type(part, namespace),
            None => Err(Error(format!("the {name} has no \"{part}\""))),
        };
        let kind = match (name, Kind::primitive(name)) {
            (_, Some(kind)) => kind,
            ("array", _) if is_object => Kind::Array(parse_part("items")?),
            ("map", _) if is_object => Kind::Map(parse_part("values")?),
            ("record" | "error" | "enum" | "fixed", _) if is_object => {
                return self.parse_named(json, name, namespace);
            }
            _ => return self.find_named(name, namespace),
        };
        let properties = collect_properties(json, TYPE_KEYWORDS);
        Ok(self.add(Type { logical: Logical::find(&kind, json), kind, properties, ..Type::default() }))
    }

    /// Returns the type with this name, or a placeholder if it is not defined yet.
    fn find_named(&mut self, name: &'a str, namespace: &str) -> Result<Id, Error> {
        let full = qualify(name, namespace);
        if let Some(id) = self.names.get(&full).or_else(|| self.names.get(name)) {
            return Ok(*id);
        }
        self.budget.spend(full.len() / 2)?;
        let id = self.add(Type { name: full.clone(), ..Type::default() });
        self.names.insert(full.clone(), id);
        self.forward.insert(full, ForwardReference { id, name, field: self.field });
        Ok(id)
    }

    fn parse_union(&mut self, json: &'a [Json], namespace: &str) -> Result<Id, Error> {
        let (mut branches, mut labels) = (Vec::new(), HashSet::new());
        for branch in json {
            let id = self.parse_type(branch, namespace)?;
            let branch = self.schema.get(id);
            if matches!(branch.kind, Kind::Union(_)) {
                return Err(Error("a union may not contain a union".to_owned()));
            }
            if !labels.insert(branch.label().to_owned()) {
                return Err(Error(format!("a union has {} twice", branch.label())));
            }
            branches.push(id);
        }
        Ok(self.add(Type { kind: Kind::Union(branches), ..Type::default() }))
    }

    fn parse_named(&mut self, json: &'a Json, keyword: &str, outer: &str) -> Result<Id, Error> {
        let written = require_text(json, "name", &format!("the {keyword}"))?;
        let name = qualify(written, json.get_str("namespace").unwrap_or(outer));
        check_name_length(&name)?;
        let (namespace, short) = split_name(&name);
        // Namespaces are not checked, because many stored schemas have a namespace derived from a topic name with a
        // hyphen.
        check_name(short)?;
        if Kind::primitive(&name).is_some() {
            return Err(Error(format!("{name} is a primitive type and cannot be used as a name")));
        }
        match self.defined.insert(name.clone(), json) {
            Some(earlier) if earlier == json => return self.find_named(written, namespace),
            Some(_) => return Err(Error(format!("Can't redefine {name}: refer to it by its name"))),
            None => {}
        }
        let aliases = parse_aliases(json)?;
        // Each alias gets its own copy of the namespace. The schema's memory estimate does not include those
        // copies, so limit them by counting them against the parser's work budget.
        self.budget.spend(aliases.len() * namespace.len() / 2)?;
        let new = Type {
            name: name.clone(),
            aliases: aliases.iter().map(|alias| qualify(alias, namespace)).collect(),
            doc: json.get_str("doc").map(str::to_owned),
            properties: collect_properties(json, TYPE_KEYWORDS),
            ..Type::default()
        };
        let id = match self.forward.get(&name) {
            Some(first_use) => first_use.id,
            None => self.add(Type::default()),
        };
        if let Some(slot) = self.schema.types.get_mut(id) {
            *slot = new;
        }
        self.names.insert(name.clone(), id);
        let kind = match keyword {
            "enum" => parse_enum(json, &name)?,
            "fixed" => {
                let size = json.get("size").and_then(Json::as_i64).and_then(|size| u32::try_from(size).ok());
                Kind::Fixed(size.ok_or_else(|| Error(format!("{name} needs a \"size\" in bytes")))?)
            }
            _ => Kind::Record { fields: self.parse_fields(json, &name)?, is_error: keyword == "error" },
        };
        if let Some(new) = self.schema.types.get_mut(id) {
            new.properties.retain(|(name, _)| keyword != "enum" || name != "default");
            new.logical = Logical::find(&kind, json);
            new.kind = kind;
        }
        Ok(id)
    }

    fn parse_fields(&mut self, record: &'a Json, record_name: &str) -> Result<Vec<Field>, Error> {
        let Some(Json::Array(written)) = record.get("fields") else {
            return Err(Error(format!("the record {record_name} has no array of \"fields\"")));
        };
        let (mut fields, mut names) = (Vec::new(), HashSet::new());
        for json in written {
            let name = require_text(json, "name", &format!("a field of {record_name}"))?;
            check_name(name)?;
            if !names.insert(name) {
                return Err(Error(format!("{record_name} has the field {name} twice")));
            }
            let of = json.get("type").ok_or_else(|| Error(format!("the field {name} has no \"type\"")))?;
            let outer_field = self.field.replace(name);
            let of = self.parse_type(of, split_name(record_name).0);
            self.field = outer_field;
            let of = of.map_err(|error| Error(format!("field {name}: {error}")))?;
            let order =
                json.get_str("order").map(str::to_ascii_lowercase).filter(|order| order != "ascending");
            if order.as_deref().is_some_and(|order| !matches!(order, "descending" | "ignore")) {
                return Err(Error(format!("the order of {name} must be ascending, descending or ignore")));
            }
            fields.push(Field {
                name: name.to_owned(),
                of,
                doc: json.get_str("doc").map(str::to_owned),
                default: json.get("default").cloned(),
                order,
                aliases: parse_aliases(json)?,
                properties: collect_properties(json, FIELD_KEYWORDS),
            });
        }
        Ok(fields)
    }
}

fn parse_enum(json: &Json, name: &str) -> Result<Kind, Error> {
    let symbols = json.get("symbols").and_then(collect_strings);
    let symbols = symbols.ok_or_else(|| Error(format!("the enum {name} has no array of \"symbols\"")))?;
    let mut seen = HashSet::new();
    for symbol in &symbols {
        check_name(symbol)?;
        if !seen.insert(symbol.as_str()) {
            return Err(Error(format!("the enum {name} has the symbol {symbol} twice")));
        }
    }
    let default = json.get_str("default");
    if default.is_some_and(|default| !seen.contains(default)) {
        return Err(Error(format!("the default of the enum {name} is not one of its symbols")));
    }
    Ok(Kind::Enum { symbols, default: default.map(str::to_owned) })
}

fn parse_aliases(json: &Json) -> Result<Vec<String>, Error> {
    let mut aliases = json.get("aliases").map_or(Some(Vec::new()), collect_strings);
    aliases.take_if(|aliases| aliases.len() > 1000);
    let mut aliases =
        aliases.ok_or_else(|| Error("\"aliases\" must be an array of up to 1000 names".to_owned()))?;
    let mut seen = HashSet::new();
    aliases.retain(|alias| seen.insert(alias.clone()));
    Ok(aliases)
}

fn collect_strings(json: &Json) -> Option<Vec<String>> {
    let Json::Array(items) = json else { return None };
    items.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

fn collect_properties(json: &Json, keywords: &[&str]) -> Members {
    json.members().iter().filter(|(name, _)| !keywords.contains(&name.as_str())).cloned().collect()
}

fn require_text<'a>(json: &'a Json, name: &str, owner: &str) -> Result<&'a str, Error> {
    json.get_str(name).ok_or_else(|| Error(format!("{owner} needs a \"{name}\" that is a string")))
}

fn check_name(name: &str) -> Result<(), Error> {
    check_name_length(name)?;
    if name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
    {
        return Ok(());
    }
    Err(Error(format!(
        "Illegal name {name:?}: use only letters, digits and _, and do not start with a digit"
    )))
}

fn qualify(name: &str, namespace: &str) -> String {
    match name.strip_prefix('.') {
        Some(rest) => rest.to_owned(),
        None if name.contains('.') || namespace.is_empty() => name.to_owned(),
        None => format!("{namespace}.{name}"),
    }
}
