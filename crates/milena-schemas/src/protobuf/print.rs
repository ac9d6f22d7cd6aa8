//! Prints the `.proto` file that a registry stores, with the same order, blank lines and indentation as Confluent's
//! registry.

use super::link::resolve;
use super::options::{Constant, Options, nest};
use super::{
    Enum, Field, Kind, Label, MAX_NUMBER, Message, Reserved, Scalar, Schema, Scope, Service, short_name,
};

impl Schema {
    /// Prints the file. Normalizing sorts unordered declarations and writes type names in full.
    pub(crate) fn print(&self, normalize: bool) -> String {
        Printer { schema: self, normalize, with_extensions: true }.print_file()
    }

    pub(crate) fn print_without_extensions(&self) -> String {
        Printer { schema: self, normalize: false, with_extensions: false }.print_file()
    }
}

struct Printer<'a> {
    schema: &'a Schema,
    normalize: bool,
    with_extensions: bool,
}

fn indent(text: &str) -> String {
    text.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}

/// Joins the non-empty sections, each preceded by a line break.
fn join_sections(sections: &[String], indented: bool) -> String {
    let sections = sections.iter().filter(|section| !section.is_empty());
    sections
        .map(|section| format!("\n{}", if indented { indent(section) } else { section.clone() }))
        .collect()
}

fn print_block(head: &str, sections: &[String]) -> String {
    format!("{head} {{{}}}\n", join_sections(sections, true))
}

fn print_list(open: char, items: &[String], close: char) -> String {
    format!("{open}\n{}{close}", indent(&items.join(",\n")))
}

fn quote(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match "\u{7}\u{8}\u{c}\n\r\t\u{b}\\'\""
            .chars()
            .zip("abfnrtv\\'\"".chars())
            .find(|pair| pair.0 == character)
        {
            Some((_, letter)) => out.extend(['\\', letter]),
            None if character == '\0' => out.push_str("\\000"),
            None => out.push(character),
        }
    }
    out + "\""
}

impl Printer<'_> {
    fn print_file(&self) -> String {
        let file = &self.schema.file;
        let mut out = String::new();
        if let Some(syntax) = file.syntax.as_ref().filter(|syntax| !self.normalize || *syntax == "proto3") {
            out += &format!("syntax = \"{syntax}\";\n");
        }
        if !file.package.is_empty() {
            out += &format!("package {};\n", file.package);
        }
        let mut imports: Vec<_> = file.imports.iter().map(|(path, is_public)| (*is_public, path)).collect();
        imports.sort_by_key(|(is_public, path)| (*is_public, self.normalize.then_some(*path)));
        if self.normalize {
            imports.dedup();
        }
        let print_import = |(is_public, path): (bool, &String)| {
            format!("import {}{};\n", if is_public { "public " } else { "" }, quote(path))
        };
        let sections = [
            imports.into_iter().map(print_import).collect(),
            self.print_options(&file.options, &file.package),
            self.print_types(&file.scope),
            self.print_extensions(&file.scope, &file.package),
            file.services.iter().map(|service| self.print_service(service)).collect(),
        ];
        out + &join_sections(&sections, false)
    }

    /// Prints messages and enums. Messages keep their order even when normalized, because records identify them by
    /// index.
    fn print_types(&self, scope: &Scope) -> String {
        let messages =
            self.schema.declared(scope).filter(|message| !(self.normalize && message.is_map_entry));
        let messages = messages
            .map(|message| self.print_message(&format!("message {}", short_name(&message.name)), message));
        messages.chain(self.schema.enums_of(scope).map(|enumeration| self.print_enum(enumeration))).collect()
    }

    fn print_message(&self, head: &str, message: &Message) -> String {
        let scope = &message.name;
        let mut fields: Vec<_> = message.fields.iter().collect();
        if self.normalize {
            fields.sort_by_key(|field| field.number);
        }
        let (mut plain, mut groups) = (String::new(), String::new());
        let mut oneofs = vec![(MAX_NUMBER, String::new()); message.oneofs.len()];
        for field in fields {
            let text = self.print_field(field, scope);
            match field.oneof.and_then(|index| oneofs.get_mut(index)) {
                Some(oneof) => *oneof = (oneof.0.min(field.number), std::mem::take(&mut oneof.1) + &text),
                None if field.is_group => groups += &text,
                None => plain += &text,
            }
        }
        let mut oneofs: Vec<_> =
            oneofs.into_iter().zip(&message.oneofs).filter(|((_, fields), _)| !fields.is_empty()).collect();
        if self.normalize {
            oneofs.sort_by_key(|((lowest, _), _)| *lowest);
        }
        let print_oneof = |((_, fields), (name, options)): ((i32, String), &(String, Options))| {
            print_block(&format!("oneof {name}"), &[self.print_options(options, scope), fields])
        };
        let ranges = if self.with_extensions { message.extension_ranges.as_slice() } else { &[] };
        let sections = [
            self.print_ranges("reserved", &message.reserved),
            self.print_options(&message.options, scope),
            plain,
            oneofs.into_iter().map(print_oneof).collect(),
            groups,
            self.print_ranges("extensions", ranges),
            self.print_extensions(&message.scope, scope),
            self.print_types(&message.scope),
        ];
        print_block(head, &sections)
    }

    fn print_field(&self, field: &Field, scope: &str) -> String {
        let mut label = match field.label {
            Some(Label::Optional) => "optional ",
            Some(Label::Required) => "required ",
            Some(Label::Repeated) => "repeated ",
            None => "",
        };
        let message = self.schema.message(field.kind);
        if let Some(group) = message.filter(|_| field.is_group) {
            return self.print_message(
                &format!("{label}group {} = {}", short_name(&group.name), field.number),
                group,
            );
        }
        let name_type = |field: &Field| {
            if self.normalize { self.schema.full_type_name(field) } else { field.type_name.clone() }
        };
        let type_name = match self.schema.map_of(field) {
            Some([key, value]) if self.normalize || message.is_some_and(|entry| entry.is_implied) => {
                label = "";
                format!("map<{}, {}>", key.type_name, name_type(value))
            }
            _ => name_type(field),
        };
        let mut options = field.options.clone();
        options.extend(field.default.clone().map(|default| {
            let value = match field.kind {
                Kind::Scalar(Scalar::String) => Constant::Text(default),
                // A descriptor stores a bytes default in escaped form.
                Kind::Scalar(Scalar::Bytes) => Constant::Word(format!("\"{default}\"")),
                _ => Constant::Word(default),
            };
            ("default".to_owned(), value)
        }));
        options.extend(field.json_name.clone().map(|name| ("json_name".to_owned(), Constant::Text(name))));
        format!(
            "{label}{type_name} {} = {}{};\n",
            field.name,
            field.number,
            self.print_inline_options(&options, scope)
        )
    }

    fn print_enum(&self, enumeration: &Enum) -> String {
        let mut values: Vec<_> = enumeration.values.iter().collect();
        if self.normalize {
            values.sort_by_key(|(name, number, _)| (*number, name));
        }
        let mut body = self.print_ranges("reserved", &enumeration.reserved);
        body += &self.print_options(&enumeration.options, &enumeration.name);
        for (name, number, options) in values {
            body += &format!("{name} = {number}{};\n", self.print_inline_options(options, &enumeration.name));
        }
        print_block(&format!("enum {}", short_name(&enumeration.name)), &[body])
    }

    fn print_ranges(&self, keyword: &str, statements: &[Vec<Reserved>]) -> String {
        let mut statements = statements.to_vec();
        if self.normalize {
            statements = statements.into_iter().flatten().map(|item| vec![item]).collect();
            statements.sort_by_key(|statement| match statement.first() {
                Some(Reserved::Numbers(first, _)) => (*first, None),
                Some(Reserved::Name(name)) => (i32::MAX, Some(name.clone())),
                None => (0, None),
            });
        }
        let print_item = |item: &Reserved| match item {
            Reserved::Name(name) => quote(name),
            Reserved::Numbers(first, last) if first == last => first.to_string(),
            Reserved::Numbers(first, MAX_NUMBER..) => format!("{first} to max"),
            Reserved::Numbers(first, last) => format!("{first} to {last}"),
        };
        let print = |items: &Vec<Reserved>| {
            format!("{keyword} {};\n", items.iter().map(print_item).collect::<Vec<_>>().join(", "))
        };
        statements.iter().map(print).collect()
    }

    fn name_message(&self, scope: &str, name: &str) -> String {
        let resolved = resolve(&self.schema.types, scope, name).filter(|_| self.normalize);
        resolved.map_or_else(|| name.to_owned(), |(full, _)| format!(".{full}"))
    }

    fn print_extensions(&self, declared: &Scope, scope: &str) -> String {
        let mut blocks: Vec<(String, Vec<&Field>)> = Vec::new();
        for (extended, field) in declared.extensions.iter().filter(|_| self.with_extensions) {
            let extended = self.name_message(scope, extended);
            match blocks.iter_mut().find(|block| block.0 == extended) {
                Some(block) => block.1.push(field),
                None => blocks.push((extended, vec![field])),
            }
        }
        let print = |(extended, mut fields): (String, Vec<&Field>)| {
            if self.normalize {
                fields.sort_by_key(|field| field.number);
            }
            print_block(
                &format!("extend {extended}"),
                &[fields.iter().map(|field| self.print_field(field, scope)).collect()],
            )
        };
        blocks.into_iter().map(print).collect()
    }

    fn print_service(&self, service: &Service) -> String {
        let package = &self.schema.file.package;
        let mut methods = String::new();
        for method in &service.methods {
            let [request, response] = method.messages.each_ref().map(|(name, is_stream)| {
                format!("{}{}", if *is_stream { "stream " } else { "" }, self.name_message(package, name))
            });
            let options = self.print_options(&method.options, package);
            let body = if options.is_empty() { options } else { format!(" {{\n{}}}", indent(&options)) };
            methods += &format!("rpc {} ({request}) returns ({response}){body};\n", method.name);
        }
        print_block(
            &format!("service {}", service.name),
            &[self.print_options(&service.options, package), methods],
        )
    }

    fn print_options(&self, options: &Options, scope: &str) -> String {
        self.print_assignments(options, scope).iter().map(|option| format!("option {option};\n")).collect()
    }

    fn print_inline_options(&self, options: &Options, scope: &str) -> String {
        match self.print_assignments(options, scope).as_slice() {
            [] => String::new(),
            [only] => format!(" [{only}]"),
            several => format!(" {}", print_list('[', several, ']')),
        }
    }

    fn print_assignments(&self, options: &Options, scope: &str) -> Vec<String> {
        let mut options =
            if self.normalize { self.normalize_options(options, scope) } else { options.clone() };
        options.retain(|(name, _)| {
            self.with_extensions || !name.starts_with('(') || name.starts_with("(confluent.")
        });
        let print = |(name, value): &(String, Constant)| match value {
            Constant::List(items) if items.len() == 1 => {
                format!(
                    "{name} = [{}]",
                    String::from_iter(items.iter().map(|item| self.print_constant(item)))
                )
            }
            _ => format!("{name} = {}", self.print_constant(value)),
        };
        options.iter().map(print).collect()
    }

    /// Sorts options, writes extension names in full, and merges assignments to the fields of an extension into one
    /// value.
    fn normalize_options(&self, options: &Options, scope: &str) -> Options {
        let mut resolved = Vec::new();
        for (name, value) in options {
            let (outer, nested) = nest(name, value);
            let extension = outer.strip_prefix('(').and_then(|outer| outer.strip_suffix(')'));
            resolved.push(match extension.and_then(|name| resolve(&self.schema.extensions, scope, name)) {
                Some((full, is_repeated)) => (format!("({full})"), nested, !is_repeated),
                None => (name.clone(), value.clone(), false),
            });
        }
        resolved.sort_by(|a, b| a.0.trim_start_matches('(').cmp(b.0.trim_start_matches('(')));
        let mut merged = Options::new();
        for (name, value, is_single) in resolved {
            match (merged.last_mut(), value) {
                (Some((last, Constant::Map(earlier))), Constant::Map(more)) if is_single && *last == name => {
                    earlier.extend(more)
                }
                (_, value) => merged.push((name, value)),
            }
        }
        merged
    }

    fn print_constant(&self, value: &Constant) -> String {
        match value {
            Constant::Text(text) => quote(text),
            Constant::Word(word) => {
                word.strip_suffix(".0").filter(|_| self.normalize).unwrap_or(word).to_owned()
            }
            Constant::List(items) => match items.as_slice() {
                [only] if self.normalize => self.print_constant(only),
                _ => print_list(
                    '[',
                    &items.iter().map(|item| self.print_constant(item)).collect::<Vec<_>>(),
                    ']',
                ),
            },
            Constant::Map(members) => {
                let print =
                    |(name, value): &(String, Constant)| format!("{name}: {}", self.print_constant(value));
                print_list('{', &self.gather_members(members).iter().map(print).collect::<Vec<_>>(), '}')
            }
        }
    }

    /// Merges consecutive values of the same field in an option's `{ ... }` value into one list.
    fn gather_members(&self, members: &Options) -> Options {
        let mut members = members.clone();
        if self.normalize {
            members.retain(|(_, value)| *value != Constant::List(Vec::new()));
            members.sort_by(|a, b| a.0.cmp(&b.0));
        }
        let into_list = |value: Constant| if let Constant::List(items) = value { items } else { vec![value] };
        let mut gathered = Options::new();
        for (name, value) in members {
            match gathered.pop_if(|last| last.0 == name) {
                Some((_, earlier)) => {
                    let mut items = into_list(earlier);
                    items.extend(into_list(value));
                    gathered.push((name, Constant::List(items)));
                }
                None => gathered.push((name, value)),
            }
        }
        gathered
    }
}
