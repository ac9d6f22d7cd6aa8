//! Compiles and matches regular expressions within a work [`Budget`].
//!
//! `fancy-regex` cannot be interrupted, and its backtracking limit does not count repetitions or the text that
//! a look-around reads. So it runs only after its worst case has been charged, which is known in advance for
//! patterns that it matches in linear time. All other patterns run as a [`Program`], which counts its work.

mod backtrack;
mod cost;
mod program;
#[cfg(test)]
mod tests;

use fancy_regex::{Expr, Regex, RegexBuilder};
use jsonschema::{Draft, PatternOptions, ValidationOptions, Validator};
use serde_json::json;

use self::program::Program;
use crate::Error;
use crate::limits::{Budget, shorten};

/// Maximum size of one compiled automaton, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1 << 20;
/// Number of bytes of a compiled automaton that are charged as one step.
const PATTERN_BYTES_PER_STEP: usize = 32;
/// Number of times that automata may visit a state for one step. They rarely come near their worst case.
const VISITS_PER_STEP: usize = 128;
/// Number of states up to which the worst case is so cheap that counting the actual work is not worthwhile.
const FEW_STATES: usize = 32;
/// Maximum number of times that `fancy-regex` backtracks in one match.
const MAX_BACKTRACKS: usize = 20_000;
/// Maximum number of steps in one backtracking match: a fixed part, and a part per byte of text.
const MATCH_STEPS: usize = 20_000;
const MATCH_STEPS_PER_BYTE: usize = 256;

/// Returns `jsonschema` options that never fetch a document and that limit each automaton to `pattern_bytes`.
pub fn options<'a>(pattern_bytes: usize) -> ValidationOptions<'a> {
    let patterns = PatternOptions::fancy_regex().backtrack_limit(MAX_BACKTRACKS).size_limit(pattern_bytes);
    jsonschema::options().offline().with_draft(Draft::Draft202012).with_pattern_options(patterns)
}

/// What a pattern is compiled for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// A compatibility check.
    Comparison,
    /// The keyword `pattern` in validation, which follows ECMA-262.
    Values,
    /// The keyword `patternProperties` in validation. `jsonschema` has to match these patterns itself, because
    /// other keywords depend on the result.
    Names,
}

/// A compiled regular expression.
#[derive(Debug)]
pub struct Matcher {
    source: String,
    /// Pairs of a text length and the number of states that can be active in texts up to that length.
    states: [(usize, usize); 5],
    program: Program,
    /// `None` if the pattern needs backtracking.
    automata: Option<Automata>,
}

impl Matcher {
    /// Compiles a pattern. Returns `None` if it is oversized, or its syntax is not supported.
    pub fn compile(source: &str, purpose: Purpose, budget: &mut Budget) -> Result<Option<Self>, Error> {
        budget.spend(5000 + source.len() * 8)?;
        let translated = if purpose == Purpose::Comparison {
            source.into()
        } else {
            budget.spend(cost::translation_steps(source))?;
            let Ok(translated) = jsonschema_regex::to_rust_regex(source) else { return Ok(None) };
            budget.spend(translated.len())?;
            translated
        };
        let Ok(tree) = Expr::parse_tree(&translated).map(|tree| tree.expr) else { return Ok(None) };
        cost::charge_compilation(&tree, budget)?;
        let Some(program) = Program::compile(&tree) else { return Ok(None) };
        let (is_linear, mut automata) = (cost::is_linear(&tree), None);
        if is_linear || purpose == Purpose::Names {
            let count = cost::count_automata(&tree);
            let Some(built) = Automata::build(source, purpose, count, budget)? else { return Ok(None) };
            automata = is_linear.then_some(built);
        }
        let states =
            [16, 64, 256, 4096, usize::MAX].map(|length| (length, cost::measure(&tree, length).states));
        Ok(Some(Self { source: source.to_owned(), states, program, automata }))
    }

    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns whether the pattern matches anywhere in `text`, or `None` if it backtracks too much.
    pub fn is_found_in(&self, text: &str, budget: &mut Budget) -> Result<Option<bool>, Error> {
        let Some(automata) = &self.automata else { return self.backtrack(text, 1, budget) };
        let (states, worst_case) = self.estimate(text);
        // The worst case of a pattern such as `^.{1,65535}$` would rule out ordinary long values.
        if states > FEW_STATES
            && let Some((found, steps)) =
                backtrack::search(&self.program, text, worst_case.min(budget.left()))
        {
            return budget.spend(steps).map(|()| Some(found));
        }
        budget.spend(worst_case).map(|()| Some(automata.is_match(text)))
    }

    /// Charges the work that `jsonschema` is about to do to match a property name.
    pub fn charge_name(&self, name: &str, budget: &mut Budget) -> Result<(), Error> {
        let (states, worst_case) = self.estimate(name);
        budget.spend(worst_case)?;
        if self.automata.is_none() {
            // The library backtracks in the same order, but may run an automaton for each instruction.
            self.backtrack(name, 1 + states / FEW_STATES, budget)?.ok_or_else(|| self.too_complex())?;
        }
        Ok(())
    }

    /// Returns the error for a match that backtracks too much.
    pub fn too_complex(&self) -> Error {
        Error(format!(
            "the pattern {} is too complex to match against this value",
            shorten(&self.source, 100)
        ))
    }

    /// Returns the number of states that can be active, and the steps for visiting all of them at each byte.
    fn estimate(&self, text: &str) -> (usize, usize) {
        let states = self
            .states
            .iter()
            .find(|(length, _)| text.len() <= *length)
            .map_or(usize::MAX, |(_, states)| *states);
        (states, states.saturating_mul(text.len() + 1) / VISITS_PER_STEP)
    }

    /// Runs the program, and charges each of its steps `weight` times.
    fn backtrack(&self, text: &str, weight: usize, budget: &mut Budget) -> Result<Option<bool>, Error> {
        let limit = (MATCH_STEPS + text.len() * MATCH_STEPS_PER_BYTE).min(budget.left() / weight + 1);
        let (found, steps) = backtrack::search(&self.program, text, limit).unzip();
        budget.spend(steps.unwrap_or(limit).saturating_mul(weight)).map(|()| found)
    }
}

/// A pattern as the libraries compile it.
#[derive(Debug)]
enum Automata {
    Plain(Box<Regex>),
    Ecma(Box<Validator>),
}

impl Automata {
    /// Compiles `count` automata with growing size limits until they fit. Their size is charged, because a
    /// pattern of a few bytes can compile to a megabyte.
    fn build(
        source: &str,
        purpose: Purpose,
        count: usize,
        budget: &mut Budget,
    ) -> Result<Option<Self>, Error> {
        for bytes in [16 << 10, 128 << 10, MAX_PATTERN_BYTES] {
            budget.spend(bytes / PATTERN_BYTES_PER_STEP * count)?;
            let built = if purpose == Purpose::Comparison {
                RegexBuilder::new(source)
                    .delegate_size_limit(bytes)
                    .build()
                    .ok()
                    .map(Box::new)
                    .map(Self::Plain)
            } else {
                options(bytes).build(&json!({"pattern": source})).ok().map(Box::new).map(Self::Ecma)
            };
            if built.is_some() {
                return Ok(built);
            }
        }
        Ok(None)
    }

    fn is_match(&self, text: &str) -> bool {
        match self {
            Self::Plain(regex) => regex.is_match(text).unwrap_or(false),
            Self::Ecma(validator) => validator.is_valid(&text.into()),
        }
    }
}
