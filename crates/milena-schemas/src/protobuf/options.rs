//! Protobuf options. A `.proto` file identifies options by name, and a descriptor identifies them by number. As in
//! Confluent's registry, only Google's and Confluent's options survive a conversion between the two.

use super::raw::{Raw, put_bytes, put_integer};
use super::source::unescape_name;
use crate::Error;

pub(crate) type Options = Vec<(String, Constant)>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Constant {
    Text(String),
    /// A number, `true`, `false` or an enum value.
    Word(String),
    List(Vec<Constant>),
    Map(Options),
}

pub(crate) enum Shape {
    Text,
    Texts,
    /// An enum or boolean option, with the names of its values. A name's index is its number in a descriptor.
    Words(&'static [&'static str]),
    Map(OptionTable),
    Maps(OptionTable),
}

/// The known Protobuf options of one kind of declaration, each with its field number, name and value type.
/// They are in the order in which Confluent's registry prints them.
pub(crate) type OptionTable = &'static [(i32, &'static str, Shape)];

const FLAG: Shape = Shape::Words(&["false", "true"]);
const META: Shape = Shape::Map(&[
    (1, "doc", Shape::Text),
    (2, "params", Shape::Maps(&[(1, "key", Shape::Text), (2, "value", Shape::Text)])),
    (3, "tags", Shape::Texts),
    (
        4,
        "rules",
        Shape::Maps(&[
            (1, "name", Shape::Text),
            (2, "doc", Shape::Text),
            (3, "expr", Shape::Text),
            (4, "sql", Shape::Text),
        ]),
    ),
]);

pub(crate) const FILE: OptionTable = &[
    (1, "java_package", Shape::Text),
    (8, "java_outer_classname", Shape::Text),
    (10, "java_multiple_files", FLAG),
    (20, "java_generate_equals_and_hash", FLAG),
    (27, "java_string_check_utf8", FLAG),
    (9, "optimize_for", Shape::Words(&["", "SPEED", "CODE_SIZE", "LITE_RUNTIME"])),
    (11, "go_package", Shape::Text),
    (16, "cc_generic_services", FLAG),
    (17, "java_generic_services", FLAG),
    (18, "py_generic_services", FLAG),
    (23, "deprecated", FLAG),
    (31, "cc_enable_arenas", FLAG),
    (36, "objc_class_prefix", Shape::Text),
    (37, "csharp_namespace", Shape::Text),
    (39, "swift_prefix", Shape::Text),
    (40, "php_class_prefix", Shape::Text),
    (41, "php_namespace", Shape::Text),
    (44, "php_metadata_namespace", Shape::Text),
    (45, "ruby_package", Shape::Text),
    (1088, "(confluent.file_meta)", META),
];
pub(crate) const MESSAGE: OptionTable = &[
    (2, "no_standard_descriptor_accessor", FLAG),
    (3, "deprecated", FLAG),
    (7, "map_entry", FLAG),
    (1088, "(confluent.message_meta)", META),
];
pub(crate) const FIELD: OptionTable = &[
    (1, "ctype", Shape::Words(&["STRING", "CORD", "STRING_PIECE"])),
    (2, "packed", FLAG),
    (6, "jstype", Shape::Words(&["JS_NORMAL", "JS_STRING", "JS_NUMBER"])),
    (3, "deprecated", FLAG),
    (16, "debug_redact", FLAG),
    (17, "retention", Shape::Words(&["RETENTION_UNKNOWN", "RETENTION_RUNTIME", "RETENTION_SOURCE"])),
    (1088, "(confluent.field_meta)", META),
];
pub(crate) const ENUM: OptionTable =
    &[(2, "allow_alias", FLAG), (3, "deprecated", FLAG), (1088, "(confluent.enum_meta)", META)];
pub(crate) const ENUM_VALUE: OptionTable =
    &[(1, "deprecated", FLAG), (3, "debug_redact", FLAG), (1088, "(confluent.enum_value_meta)", META)];
pub(crate) const SERVICE: OptionTable = &[(33, "deprecated", FLAG)];
pub(crate) const METHOD: OptionTable = &[
    (33, "deprecated", FLAG),
    (34, "idempotency_level", Shape::Words(&["IDEMPOTENCY_UNKNOWN", "NO_SIDE_EFFECTS", "IDEMPOTENT"])),
];

/// Member name used to wrap a list in a map. The `.proto` parser does not accept a list as an option value,
/// so `[…]` is rewritten to `{ _list_: […] }` before parsing.
pub(crate) const LIST: &str = "_list_";
/// Field number of `uninterpreted_option`, where the parser stores the options that it reads.
const UNINTERPRETED: i32 = 999;
/// Maximum nesting of braces and brackets in an option's value, and maximum number of parts in an option's
/// name.
const MAX_NESTING: usize = 32;

pub(crate) fn find_flag(options: &Options, name: &str) -> Option<bool> {
    options
        .iter()
        .find(|option| option.0 == name)
        .map(|option| matches!(&option.1, Constant::Word(word) if word == "true"))
}

pub(crate) fn read(raw: &Raw<'_>, known: OptionTable) -> Result<Options, Error> {
    let mut options = read_known(raw, known)?;
    for option in raw.messages(UNINTERPRETED)? {
        let name_part = |part: &Raw<'_>| {
            let name = unescape_name(part.text(1).unwrap_or_default());
            if part.flag(2) { format!("({name})") } else { name }
        };
        let parts: Vec<_> = option.messages(2)?.iter().map(name_part).collect();
        let name = parts.join(".");
        let value = read_uninterpreted(&option).filter(|_| parts.len() <= MAX_NESTING);
        let value = value.ok_or_else(|| Error(format!("the value of the option {name} is malformed")))?;
        options.push((name, value));
    }
    Ok(options)
}

fn read_known(raw: &Raw<'_>, known: OptionTable) -> Result<Options, Error> {
    let mut options = Vec::new();
    for (number, name, shape) in known {
        let Some(last) = raw.all(*number).last() else { continue };
        let value = match shape {
            Shape::Text => Constant::Text(last.text()),
            Shape::Texts => {
                Constant::List(raw.all(*number).map(|text| Constant::Text(text.text())).collect())
            }
            Shape::Words(words) => {
                match words.iter().zip(0..).find(|(word, index)| *index == last.bits() && !word.is_empty()) {
                    Some((word, _)) => Constant::Word((*word).to_owned()),
                    None => continue,
                }
            }
            Shape::Map(inner) => Constant::Map(read_known(&raw.message(*number)?, inner)?),
            Shape::Maps(inner) => {
                let mut maps = Vec::new();
                for map in raw.messages(*number)? {
                    let mut map = read_known(&map, inner)?;
                    // For the `precision` and `scale` parameters, Confluent's registry prints the value
                    // before the key.
                    if matches!(map.first(), Some((name, Constant::Text(key))) if name == "key" && (key == "precision" || key == "scale"))
                    {
                        map.reverse();
                    }
                    maps.push(Constant::Map(map));
                }
                Constant::List(maps)
            }
        };
        if value != Constant::Map(Vec::new()) {
            options.push(((*name).to_owned(), value));
        }
    }
    Ok(options)
}

fn read_uninterpreted(option: &Raw<'_>) -> Option<Constant> {
    let (number, value) = option.0.iter().find(|(number, _)| *number != 2)?;
    Some(match number {
        3 => Constant::Word(value.text()),
        4 => Constant::Word(value.bits().to_string()),
        5 => Constant::Word(value.bits().cast_signed().to_string()),
        6 => Constant::Word(format!("{:?}", f64::from_bits(value.bits()))),
        7 => Constant::Text(value.text()),
        _ => match Tokens((unescape_name(value.text()) + " }").trim_start()).parse_map("}", 0)? {
            Constant::Map(mut members) if members.len() == 1 && members.first()?.0 == LIST => {
                members.pop()?.1
            }
            map => map,
        },
    })
}

/// The contents of an option value in braces, such as `{ a: 1 }`, as the parser returns them: tokens
/// separated by single spaces.
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    fn next(&mut self) -> Option<&'a str> {
        let mut is_escaped = false;
        let end = if self.0.starts_with('"') {
            let is_end = |(_, character): &(usize, char)| {
                let is_end = *character == '"' && !is_escaped;
                is_escaped = *character == '\\' && !is_escaped;
                is_end
            };
            self.0.char_indices().skip(1).find(is_end)?.0 + 1
        } else {
            self.0.find(' ').unwrap_or(self.0.len())
        };
        let (token, rest) = self.0.split_at_checked(end).filter(|_| end > 0)?;
        self.0 = rest.trim_start();
        Some(token)
    }

    fn skip(&mut self, token: &str) -> bool {
        self.0.strip_prefix(token).map(|rest| self.0 = rest.trim_start()).is_some()
    }

    fn parse_map(&mut self, end: &str, depth: usize) -> Option<Constant> {
        let mut members = Vec::new();
        while !self.skip(end) {
            let mut name = self.next()?.to_owned();
            while name.starts_with('[') && !name.ends_with(']') {
                name += self.next()?;
            }
            self.skip(":");
            members.push((name, self.parse_value(depth + 1)?));
            let _ = self.skip(",") || self.skip(";");
        }
        Some(Constant::Map(members))
    }

    fn parse_value(&mut self, depth: usize) -> Option<Constant> {
        match self.next().filter(|_| depth <= MAX_NESTING)? {
            "{" => self.parse_map("}", depth),
            "<" => self.parse_map(">", depth),
            "[" => {
                let mut items = Vec::new();
                while !self.skip("]") {
                    items.push(self.parse_value(depth + 1)?);
                    self.skip(",");
                }
                Some(Constant::List(items))
            }
            "-" => Some(Constant::Word(format!("-{}", self.next()?))),
            quoted if quoted.starts_with('"') => {
                let mut bytes = unquote(quoted)?;
                while self.0.starts_with('"') {
                    bytes.extend(unquote(self.next()?)?);
                }
                Some(Constant::Text(String::from_utf8_lossy(&bytes).into_owned()))
            }
            word => word
                .starts_with(|first: char| first.is_alphanumeric() || first == '_')
                .then(|| Constant::Word(word.to_owned())),
        }
    }
}

/// Reverses Rust's `escape_default`.
fn unquote(quoted: &str) -> Option<Vec<u8>> {
    let (mut input, mut bytes) = (quoted.strip_prefix('"')?.strip_suffix('"')?.bytes(), Vec::new());
    while let Some(byte) = input.next() {
        bytes.push(match (byte == b'\\').then(|| input.next()).flatten() {
            None => byte,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'x') => {
                u8::from_str_radix(std::str::from_utf8(&[input.next()?, input.next()?]).ok()?, 16).ok()?
            }
            Some(other) => other,
        });
    }
    Some(bytes)
}

/// Turns `(a).b = 1` into `(a) = { b: 1 }`.
pub(crate) fn nest(name: &str, value: &Constant) -> (String, Constant) {
    let Some((extension, path)) = name.split_once(").").filter(|(_, path)| !path.contains('(')) else {
        return (name.to_owned(), value.clone());
    };
    let value =
        path.rsplit('.').fold(value.clone(), |value, part| Constant::Map(vec![(part.to_owned(), value)]));
    (format!("{extension})"), value)
}

/// Encodes options in the binary form that a descriptor uses. Options that are not in `known` are skipped,
/// because their field numbers are unknown.
pub(crate) fn write(options: &Options, known: OptionTable) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in options {
        let (name, value) = nest(name, value);
        let Some((number, _, shape)) = known.iter().find(|row| row.1 == name.replace("(.", "(")) else {
            continue;
        };
        let values = if let Constant::List(values) = value { values } else { vec![value] };
        for value in values {
            match (shape, value) {
                (Shape::Text | Shape::Texts, Constant::Text(text)) => {
                    put_bytes(&mut out, *number, text.as_bytes())
                }
                (Shape::Words(words), Constant::Word(word)) => {
                    if let Some((_, index)) = words.iter().zip(0..).find(|(known, _)| **known == word) {
                        put_integer(&mut out, *number, index);
                    }
                }
                (Shape::Map(inner) | Shape::Maps(inner), Constant::Map(map)) => {
                    put_bytes(&mut out, *number, &write(&map, inner))
                }
                _ => {}
            }
        }
    }
    out
}
