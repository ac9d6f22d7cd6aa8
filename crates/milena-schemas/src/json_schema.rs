//! JSON Schema, drafts 4 to 2020-12.
//!
//! The original registry compares schemas in the shape that its library gives them, and its verdicts follow from
//! that shape: one node for each kind of keyword, several joined by `allOf`, a list of types as `anyOf`.

mod compare;
mod load;
mod locate;
mod rules;
mod validate;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use fancy_regex::{Regex, RegexBuilder};

pub use compare::compare;

use crate::Error;
use crate::json::{self, Json, Members};
use crate::limits::Budget;
use crate::memory::{check_memory, estimate_json};

/// Bytes of a compiled pattern that count as one step of a [`Budget`].
const PATTERN_BYTES_PER_STEP: usize = 32;

/// The place of a node in [`Schema::nodes`].
type Id = usize;

#[derive(Debug)]
pub struct Schema {
    json: Json,
    nodes: Vec<Node>,
    root: Id,
}

#[derive(Debug)]
struct Node {
    kind: Kind,
    has_default: bool,
    /// Kafka Connect's `"connect.type": "bytes"`.
    is_connect_bytes: bool,
}

#[derive(Debug)]
enum Kind {
    Anything,
    Nothing,
    Typed(Box<Typed>),
    /// Values by [`Json::to_identity`].
    Enum(BTreeSet<String>),
    Const(String),
    Not(Id),
    Conditional {
        test: Option<Id>,
        then: Option<Id>,
        otherwise: Option<Id>,
    },
    /// `implied` if the schema has no keyword for it.
    Combined {
        how: Combination,
        parts: Vec<Id>,
        implied: bool,
    },
    Ref(Id),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Combination {
    All,
    Any,
    One,
}

/// The keywords of one type.
#[derive(Debug, Default)]
struct Typed {
    /// `number` for integers, too.
    name: &'static str,
    is_integer: bool,
    /// Without `type`, values of other types pass.
    is_demanded: bool,
    /// Keywords with a number or a boolean, such as `maxLength`.
    limits: Members,
    pattern: Option<Pattern>,
    properties: BTreeMap<String, Id>,
    pattern_properties: Vec<(Pattern, Id)>,
    property_names: Option<Id>,
    required: BTreeSet<String>,
    dependent_required: BTreeMap<String, BTreeSet<String>>,
    dependent_schemas: BTreeMap<String, Id>,
    every_item: Option<Id>,
    first_items: Vec<Id>,
    contains: Option<Id>,
    /// Properties or items that nothing above names.
    additional: Additional,
    unevaluated: Option<Id>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Additional {
    #[default]
    Allowed,
    Forbidden,
    Fitting(Id),
}

/// Compiled at its first use: most are only compared as text.
#[derive(Debug)]
struct Pattern {
    text: String,
    compiled: OnceLock<Option<Box<Regex>>>,
}

impl Pattern {
    fn new(text: &str) -> Self {
        Self { text: text.to_owned(), compiled: OnceLock::new() }
    }

    /// `None` for a dialect that is not understood here, or too much backtracking.
    fn is_found_in(&self, text: &str, budget: &mut Budget) -> Result<Option<bool>, Error> {
        budget.spend(1)?;
        let compiled = match self.compiled.get() {
            Some(compiled) => compiled,
            None => {
                let compiled = self.compile(budget)?;
                self.compiled.get_or_init(|| compiled)
            }
        };
        let Some(regex) = compiled else { return Ok(None) };
        let found = regex.is_match(text).ok();
        budget.spend(if found.is_some() { 0 } else { 20_000 })?;
        Ok(found)
    }

    /// Compiles the pattern within the smallest size limit that is enough. The result is kept, so its size counts against
    /// the budget: a pattern of a few bytes can compile to a megabyte.
    fn compile(&self, budget: &mut Budget) -> Result<Option<Box<Regex>>, Error> {
        // Look-around, word boundaries and back references split a pattern into several automata, and the size limit applies
        // to each of them.
        let is_split = |pair: &[u8]| {
            matches!(pair, [b'\\', b'b' | b'B' | b'k' | b'1'..=b'9'] | [b'?', b'=' | b'!' | b'<' | b'>'])
        };
        let automata = 1 + 2 * self.text.as_bytes().windows(2).filter(|pair| is_split(pair)).count();
        budget.spend(5000 + self.text.len() * 16)?;
        for size_limit in [16_usize << 10, 128 << 10, 1 << 20] {
            budget.spend(size_limit / PATTERN_BYTES_PER_STEP * automata)?;
            let regex =
                RegexBuilder::new(&self.text).backtrack_limit(20_000).delegate_size_limit(size_limit).build();
            if let Ok(regex) = regex {
                return Ok(Some(Box::new(regex)));
            }
        }
        Ok(None)
    }
}

impl Typed {
    fn limit(&self, keyword: &str) -> Option<&Json> {
        json::find(&self.limits, keyword)
    }
}

impl Schema {
    fn get(&self, id: Id) -> &Node {
        static ANYTHING: Node = Node { kind: Kind::Anything, has_default: false, is_connect_bytes: false };
        self.nodes.get(id).unwrap_or(&ANYTHING)
    }

    pub fn print(&self, normalize: bool) -> String {
        if normalize { self.json.sorted().to_line() } else { self.json.to_line() }
    }

    pub fn title(&self) -> Option<&str> {
        self.json.get_str("title")
    }
}

pub fn decode(payload: &[u8]) -> Result<String, Error> {
    let text = std::str::from_utf8(payload).map_err(|_| Error("not JSON: it is not UTF-8".to_owned()))?;
    check_memory(estimate_json(text))?;
    Json::parse(text).map(|value| value.to_line()).map_err(|error| Error(format!("not JSON: {error}")))
}
