//! Prints the schema text that a registry stores. Members are in the same order as in Java.

use std::collections::HashSet;

use super::{Field, Id, Kind, Logical, Schema, Type, split_name};
use crate::json::{Json, Members, sort_members};
use crate::limits::MAX_DEPTH;

impl Schema {
    pub(crate) fn print(&self, normalize: bool) -> String {
        Printer { schema: self, normalize, first_inline: self.first_own, printed: HashSet::new() }.print()
    }

    /// Prints the schema with referenced types inlined.
    pub(crate) fn print_resolved(&self) -> String {
        Printer { schema: self, normalize: false, first_inline: 0, printed: HashSet::new() }.print()
    }
}

struct Printer<'a> {
    schema: &'a Schema,
    normalize: bool,
    /// ID of the first named type that is printed with its definition. Types with a lower ID are printed by
    /// name only.
    first_inline: Id,
    printed: HashSet<&'a str>,
}

fn add(members: &mut Members, name: &str, value: Option<Json>) {
    members.extend(value.map(|value| (name.to_owned(), value)));
}

/// Returns the shortest name that resolves to `full` inside `namespace`.
fn abbreviate<'a>(full: &'a str, namespace: &str) -> &'a str {
    let (own, short) = split_name(full);
    if own == namespace && Kind::primitive(short).is_none() { short } else { full }
}

impl Printer<'_> {
    fn print(mut self) -> String {
        self.print_type(self.schema.root, "", 0).to_line()
    }

    fn print_type(&mut self, id: Id, outer: &str, depth: usize) -> Json {
        let this = self.schema.get(id);
        let is_named = !this.name.is_empty();
        // Print only the name if the type is not to be inlined, or was already printed. Do the same beyond
        // the depth limit, because inlining named types can nest the output more deeply than the parsed text.
        if is_named && (id < self.first_inline || depth > MAX_DEPTH || !self.printed.insert(&this.name)) {
            return Json::text(abbreviate(&this.name, outer));
        }
        let (namespace, short) = split_name(&this.name);
        let keyword = match this.kind {
            Kind::Record { is_error: true, .. } if !self.normalize => "error",
            _ => this.kind.name(),
        };
        let mut members = vec![("type".to_owned(), Json::text(keyword))];
        if is_named {
            add(&mut members, "name", Some(Json::text(short)));
            add(&mut members, "namespace", (namespace != outer).then(|| Json::text(namespace)));
            let doc = this.doc.as_deref().filter(|doc| !(self.normalize && doc.is_empty()));
            add(&mut members, "doc", doc.map(Json::text));
        }
        match &this.kind {
            Kind::Union(branches) => {
                return Json::Array(
                    branches.iter().map(|of| self.print_type(*of, outer, depth + 1)).collect(),
                );
            }
            Kind::Array(of) => add(&mut members, "items", Some(self.print_type(*of, outer, depth + 1))),
            Kind::Map(of) => add(&mut members, "values", Some(self.print_type(*of, outer, depth + 1))),
            Kind::Record { fields, .. } => {
                let fields =
                    fields.iter().map(|field| self.print_field(field, namespace, depth + 1)).collect();
                add(&mut members, "fields", Some(Json::Array(fields)));
            }
            Kind::Enum { symbols, default } => {
                add(
                    &mut members,
                    "symbols",
                    Some(Json::Array(symbols.iter().map(|s| Json::text(s)).collect())),
                );
                add(&mut members, "default", default.as_deref().map(Json::text));
            }
            Kind::Fixed(size) => add(&mut members, "size", Some(Json::Number(size.to_string()))),
            _ if this.properties.is_empty() => return Json::text(keyword),
            _ => {}
        }
        members.extend(if self.normalize { normalize_properties(this) } else { this.properties.clone() });
        add(&mut members, "aliases", self.print_aliases(&this.aliases, namespace));
        Json::Object(members)
    }

    fn print_field(&mut self, field: &Field, namespace: &str, depth: usize) -> Json {
        let mut members = vec![("name".to_owned(), Json::text(&field.name))];
        add(&mut members, "type", Some(self.print_type(field.of, namespace, depth)));
        add(&mut members, "doc", field.doc.as_deref().map(Json::text));
        add(&mut members, "default", field.default.as_ref().map(|value| self.print_default(field.of, value)));
        add(&mut members, "order", field.order.as_deref().map(Json::text));
        add(&mut members, "aliases", self.print_aliases(&field.aliases, ""));
        members.extend(if self.normalize {
            sort_members(&field.properties)
        } else {
            field.properties.clone()
        });
        Json::Object(members)
    }

    fn print_default(&self, of: Id, value: &Json) -> Json {
        match (&self.schema.get(of).kind, value) {
            _ if !self.normalize => value.clone(),
            (Kind::Float | Kind::Double, Json::Number(digits))
                if digits.len() < 8 && !digits.contains(['.', 'e', 'E']) =>
            {
                Json::Number(format!("{digits}.0"))
            }
            _ => value.sorted(),
        }
    }

    fn print_aliases(&self, aliases: &[String], namespace: &str) -> Option<Json> {
        let mut aliases: Vec<_> = aliases.iter().collect();
        if self.normalize {
            aliases.sort();
        }
        let print = |alias: &String| match split_name(alias) {
            ("", short) if !namespace.is_empty() => Json::String(format!(".{short}")),
            _ => Json::text(abbreviate(alias, namespace)),
        };
        (!aliases.is_empty()).then(|| Json::Array(aliases.into_iter().map(print).collect()))
    }
}

/// Sorts properties by name, with the properties of the logical type first.
fn normalize_properties(this: &Type) -> Members {
    let first: &[&str] = match this.logical {
        Some(Logical::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
        Some(Logical::Decimal { .. }) => &["logicalType", "precision", "scale"],
        Some(_) => &["logicalType"],
        None => &[],
    };
    let (mut leading, rest): (Members, Members) =
        sort_members(&this.properties).into_iter().partition(|(name, _)| first.contains(&name.as_str()));
    leading.extend(rest);
    leading
}
