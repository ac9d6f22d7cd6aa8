//! Bounds the work of regular expressions.
//!
//! `fancy-regex` cannot be interrupted, and its backtracking limit counts neither repetitions nor the text that a
//! look-around reads. So a search starts only with a backtracking limit at which its worst case is at most
//! [`MAX_WORK`], and only while the [`Allowance`] for all searches lasts.

#![allow(clippy::cast_precision_loss, reason = "amounts of work are estimates")]

mod compilation;
mod worst_case;

use std::time::Instant;

use fancy_regex::{Expr, Regex, RegexBuilder, RegexInput};
use jsonschema_regex::{Search, analyze_pattern, search_form, split_leading_lookaheads, to_rust_regex};

use self::worst_case::{Model, WorstCase};
use crate::Error;
use crate::limits::{Budget, shorten};

/// Maximum size of one compiled automaton, in bytes.
pub(crate) const MAX_PATTERN_BYTES: usize = 1 << 20;
/// The same for a pattern that `jsonschema` splits at its leading look-aheads. It ignores our limit for the parts.
const MAX_SPLIT_PATTERN_BYTES: usize = 10 << 20;
/// The size limits that a compilation tries in turn, in bytes.
const SIZE_LIMITS: [usize; 5] = [16 << 10, 48 << 10, 128 << 10, MAX_PATTERN_BYTES, MAX_SPLIT_PATTERN_BYTES];
/// Maximum number of times that one search backtracks.
pub(crate) const MAX_BACKTRACKS: usize = 20_000;
/// Number of bytes of a compiled automaton that are charged as one step of the [`Budget`].
const PATTERN_BYTES_PER_STEP: usize = 32;
/// Maximum work of one search, and the size of an [`Allowance`]. The unit is one visit to a state of an automaton.
const MAX_WORK: f64 = 5e8;
/// Approximate speed of a search. An unoptimized build needs more time to accept the same records.
const WORK_PER_SECOND: f64 = if cfg!(debug_assertions) { 2.5e7 } else { 2.5e8 };
/// Length in bytes up to which all texts share one worst case, which is computed in advance.
const SHORT_TEXT: usize = 64;

/// The work that the searches for one record or one comparison may still do.
#[derive(Clone, Copy)]
pub(crate) struct Allowance(f64);

impl Allowance {
    pub(crate) fn new() -> Self {
        Self(MAX_WORK)
    }

    /// Runs `search`, unless the allowance is spent. Ordinary searches stay far below their worst case, so the
    /// elapsed time is charged. The worst case caps that charge, because the thread may have been descheduled.
    fn run<T>(&mut self, worst_case: f64, search: impl FnOnce() -> T) -> Option<T> {
        let start = Instant::now();
        let result = (self.0 > 0.0).then(search);
        self.0 -= worst_case.min(start.elapsed().as_secs_f64() * WORK_PER_SECOND);
        result
    }
}

/// A compiled regular expression.
#[derive(Debug)]
pub(crate) struct Matcher {
    /// The pattern as the schema spells it, shortened for error messages.
    name: String,
    regex: Regex,
    /// The size limit within which `regex` compiled, in bytes.
    bytes: usize,
    model: Model,
    short_text: WorstCase,
}

impl Matcher {
    /// Compiles a pattern. Returns `None` if it is oversized, or its syntax is not supported.
    pub(crate) fn compile(source: &str, budget: &mut Budget) -> Result<Option<Self>, Error> {
        compilation::charge_parsing(source, budget)?;
        let Ok(tree) = Expr::parse_tree(source) else { return Ok(None) };
        let automata = compilation::charge_expansion(&tree.expr, budget)?;
        Self::build(source, source, automata, MAX_PATTERN_BYTES, budget)
    }

    /// Tries growing size limits and charges them, because a pattern of a few bytes can compile to a megabyte.
    fn build(
        source: &str,
        pattern: &str,
        automata: usize,
        max_bytes: usize,
        budget: &mut Budget,
    ) -> Result<Option<Self>, Error> {
        let Some(model) = Model::new(pattern, None) else { return Ok(None) };
        let automata = automata.min(model.count_automata());
        let mut charged = 0;
        for bytes in SIZE_LIMITS.into_iter().take_while(|bytes| *bytes <= max_bytes) {
            // Usually only one part of a split pattern is large. The full charge would allow 2 such patterns per schema.
            let size = bytes.min(MAX_PATTERN_BYTES);
            budget.spend((size - charged) / PATTERN_BYTES_PER_STEP * automata)?;
            charged = size;
            if let Some(regex) = build_regex(pattern, bytes, MAX_BACKTRACKS) {
                let (name, short_text) = (shorten(source, 100), model.estimate(SHORT_TEXT));
                return Ok(Some(Self { name, regex, bytes, model, short_text }));
            }
        }
        Ok(None)
    }

    /// Returns whether the pattern matches anywhere in `text`, or `None` if the library gives up.
    pub(crate) fn is_found_in(&self, text: &str, allowance: &mut Allowance) -> Result<Option<bool>, Error> {
        let worst = match text.len() {
            ..=SHORT_TEXT => Some(self.short_text),
            length => allowance.run(self.short_text.total(0), || self.model.estimate(length)),
        };
        let found = worst.and_then(|worst| self.search(text, worst, allowance)).or_else(|| {
            // This text may be far easier than the worst text of its length, but finding that out is slow.
            let refine = || Some(Model::new(self.regex.as_str(), Some(text))?.estimate(text.len()));
            let worst = allowance.run(MAX_WORK / 4.0, refine)??;
            self.search(text, worst, allowance)
        });
        found.map(Result::ok).ok_or_else(|| too_complex(&self.name))
    }

    /// Returns the library's result, or `None` if the search may take too much work.
    fn search(
        &self,
        text: &str,
        worst: WorstCase,
        allowance: &mut Allowance,
    ) -> Option<fancy_regex::Result<bool>> {
        match worst.count_backtracks(MAX_WORK)? {
            MAX_BACKTRACKS.. => allowance.run(worst.total(MAX_BACKTRACKS), || self.regex.is_match(text)),
            limit => self.search_with_limit(text, limit, allowance).map(Ok),
        }
    }

    /// Searches with a lowered backtracking limit. Returns `None` if that does not decide the search.
    fn search_with_limit(&self, text: &str, limit: usize, allowance: &mut Allowance) -> Option<bool> {
        let regex = allowance.run(MAX_WORK, || build_regex(self.regex.as_str(), self.bytes, limit))??;
        let found = allowance.run(MAX_WORK, || regex.is_match(text).ok())?;
        // `\G` depends on where a search starts, so such a search cannot be split.
        if found.is_some() || regex.as_str().contains(r"\G") {
            return found;
        }
        // Moving to the next start position counts as backtracking, so give each position a search of its own.
        for start in (0..=text.len()).filter(|start| text.is_char_boundary(*start)) {
            let input = RegexInput::new(text).from_pos(start).anchored(true);
            if allowance.run(MAX_WORK, || regex.is_match_input(input).ok())?? {
                return Some(true);
            }
        }
        Some(false)
    }
}

/// Proves that a search by `jsonschema` will end soon. That library has no hook for its own searches.
pub(crate) enum DryRun {
    /// A pattern such as `^x-` or `^.{1,9}$`, which `jsonschema` matches in one pass without a regex engine.
    Simple(String),
    /// The same regular expression that `jsonschema` compiles.
    Regex(Box<Matcher>),
}

impl DryRun {
    /// Compiles an ECMA-262 pattern. Returns `None` if it is oversized, or its syntax is not supported.
    pub(crate) fn compile(source: &str, budget: &mut Budget) -> Result<Option<Self>, Error> {
        compilation::charge_parsing(source, budget)?;
        let Ok(translated) = to_rust_regex(source) else { return Ok(None) };
        let Ok(tree) = Expr::parse_tree(&translated) else { return Ok(None) };
        let automata = compilation::charge_expansion(&tree.expr, budget)?;
        let pattern = match (analyze_pattern(source), search_form(source, &translated)) {
            (Some(_), _) | (_, Some(Search::RepeatedClass(_))) => {
                return Ok(Some(Self::Simple(source.to_owned())));
            }
            (None, Some(Search::Collapsed(collapsed))) => collapsed.into(),
            (None, None) => translated,
        };
        let max_bytes =
            split_leading_lookaheads(source).map_or(MAX_PATTERN_BYTES, |_| MAX_SPLIT_PATTERN_BYTES);
        Ok(Matcher::build(source, &pattern, automata, max_bytes, budget)?.map(Box::new).map(Self::Regex))
    }

    /// Fails if searching `text` takes too much work.
    pub(crate) fn check(&self, text: &str, allowance: &mut Allowance) -> Result<(), Error> {
        match self {
            Self::Regex(matcher) => matcher.is_found_in(text, allowance).map(drop),
            Self::Simple(source) => {
                allowance.0 -= (source.len() / 4 + text.len()) as f64;
                if allowance.0 > 0.0 { Ok(()) } else { Err(too_complex(&shorten(source, 100))) }
            }
        }
    }
}

fn build_regex(pattern: &str, bytes: usize, backtracks: usize) -> Option<Regex> {
    RegexBuilder::new(pattern).delegate_size_limit(bytes).backtrack_limit(backtracks).build().ok()
}

fn too_complex(name: &str) -> Error {
    Error(format!("the pattern {name} is too complex to match against this input"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_use_up_the_allowance() {
        for pattern in ["^a", "a+$", "(?:(?=a)(?=.)){999}"] {
            let dry_run = DryRun::compile(pattern, &mut Budget::new()).unwrap().unwrap();
            assert_eq!(dry_run.check("a", &mut Allowance::new()), Ok(()));
            let allowance = &mut Allowance(10.0);
            assert!((0..10_000).any(|_| dry_run.check("a", allowance).is_err()), "{pattern}");
        }
    }

    #[test]
    fn start_positions_do_not_use_up_a_lowered_limit() {
        let matcher = Matcher::compile("(?<=é)(?!a)b", &mut Budget::new()).unwrap().unwrap();
        let search = |text| matcher.search_with_limit(text, 2, &mut Allowance(f64::INFINITY));
        assert_eq!([search("ééééééb"), search("ééééééab")], [Some(true), Some(false)]);
    }
}
