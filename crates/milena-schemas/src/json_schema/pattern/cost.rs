//! Estimates the work that the regex libraries do for a pattern, before they are called.

use fancy_regex::{Assertion, Expr, LookAround};

use crate::Error;
use crate::limits::{Budget, check_depth};

/// Steps for compiling one node of a syntax tree.
const NODE_STEPS: usize = 8;
/// Steps for expanding a Unicode class such as `\pL`, which takes several kilobytes.
const UNICODE_CLASS_STEPS: usize = 200;
/// Steps for making a class case-insensitive, which may visit every Unicode character.
const CASE_FOLDING_STEPS: usize = 20_000;

fn count_any(text: &str, needles: &[&str]) -> usize {
    needles.iter().map(|needle| text.matches(needle).count()).sum()
}

/// Returns the steps for translating a pattern from ECMA-262. Each of these escapes can take another pass.
pub fn translation_steps(source: &str) -> usize {
    count_any(source, &[r"\0", r"\b", r"\c", r"\k"]) * source.len() / 4
}

/// Charges the part of a compilation that happens before any size limit applies. `fancy-regex` copies subexpressions,
/// and copies of copies can grow exponentially.
pub fn charge_compilation(pattern: &Expr, budget: &mut Budget) -> Result<(), Error> {
    Expansion { groups: list_groups(pattern), inlining: Vec::new(), budget }.visit(pattern, 0)
}

/// Returns the capture groups in the order of their numbers.
pub fn list_groups(expr: &Expr) -> Vec<&Expr> {
    let own = matches!(expr, Expr::Group(_)).then_some(expr);
    own.into_iter().chain(expr.children_iter().flat_map(list_groups)).collect()
}

struct Expansion<'a> {
    groups: Vec<&'a Expr>,
    /// Numbers of the groups that are being visited in place of a backreference.
    inlining: Vec<usize>,
    budget: &'a mut Budget,
}

impl Expansion<'_> {
    fn visit(&mut self, expr: &Expr, depth: usize) -> Result<(), Error> {
        self.budget.spend(NODE_STEPS)?;
        match expr {
            Expr::Delegate { inner, casei } => self.budget.spend(class_steps(inner, *casei))?,
            // The library's prefilter replaces a backreference with its group.
            Expr::Backref { group, .. } if !self.inlining.contains(group) => {
                check_depth(depth)?;
                if let Some(body) = self.groups.get(group.wrapping_sub(1)).copied() {
                    self.inlining.push(*group);
                    self.visit(body, depth + 1)?;
                    self.inlining.pop();
                }
            }
            // Its optimizer rewrites `x+y?x+` with a third copy of `x`.
            Expr::Concat(parts) => {
                for window in parts.windows(3) {
                    if let [
                        Expr::Repeat { child, lo: 1.., .. },
                        Expr::Repeat { lo: 0, .. },
                        Expr::Repeat { lo: 1.., .. },
                    ] = window
                    {
                        self.visit(child, depth + 1)?;
                    }
                }
            }
            _ => {}
        }
        expr.children_iter().try_for_each(|child| self.visit(child, depth + 1))
    }
}

/// Returns the steps for expanding a character class.
fn class_steps(inner: &str, ignores_case: bool) -> usize {
    let unicode = count_any(inner, &[r"\p", r"\P", r"\w", r"\W", r"\D", r"\S"]);
    let items = inner.strip_prefix('[').unwrap_or(inner);
    let is_wide = unicode > 0 || count_any(items, &["[^", "[:^"]) > 0 || has_wide_range(items);
    let foldings =
        if ignores_case && is_wide { count_any(inner, &["[", r"\p", r"\P", "&&", "--", "~~"]) } else { 0 };
    // The ranges are sorted again after each item.
    unicode * UNICODE_CLASS_STEPS + foldings * CASE_FOLDING_STEPS + inner.len().saturating_pow(2) / 1024
}

/// Returns whether a class has a range of thousands of characters. The parser has resolved hexadecimal escapes.
fn has_wide_range(class: &str) -> bool {
    let characters: Vec<char> = class.chars().collect();
    characters
        .windows(3)
        .any(|range| matches!(range, [first, '-', last] if u32::from(*last) > u32::from(*first) + 4096))
}

/// Returns whether a single automaton can match the expression.
fn is_regular(expr: &Expr) -> bool {
    match expr {
        Expr::Assertion(
            Assertion::EndTextIgnoreTrailingNewlines { .. }
            | Assertion::LeftWordHalfBoundary
            | Assertion::RightWordHalfBoundary,
        ) => false,
        Expr::Empty
        | Expr::Assertion(_)
        | Expr::Any { .. }
        | Expr::Literal { .. }
        | Expr::Delegate { .. } => true,
        Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) | Expr::Repeat { .. } => {
            expr.children_iter().all(is_regular)
        }
        _ => false,
    }
}

fn is_regular_look_ahead(expr: &Expr) -> bool {
    matches!(expr, Expr::LookAround(body, LookAround::LookAhead | LookAround::LookAheadNeg) if is_regular(body))
}

/// Returns whether each automaton reads the text only once. That allows look-aheads directly after a leading `^`.
pub fn is_linear(pattern: &Expr) -> bool {
    match pattern {
        Expr::Concat(parts) if parts.first() == Some(&Expr::Assertion(Assertion::StartText)) => {
            parts.iter().skip(1).skip_while(|part| is_regular_look_ahead(part)).all(is_regular)
        }
        _ => is_regular(pattern),
    }
}

/// Returns an upper bound on the number of automata. The size limit applies to each of them separately.
pub fn count_automata(pattern: &Expr) -> usize {
    fn count_parts(expr: &Expr) -> usize {
        let own =
            matches!(expr, Expr::Repeat { .. } | Expr::Delegate { .. } | Expr::Any { .. } | Expr::Alt(_));
        usize::from(own) + expr.children_iter().map(count_parts).sum::<usize>()
    }
    1 + match is_linear(pattern) {
        true => pattern.children_iter().filter(|part| is_regular_look_ahead(part)).count(),
        false => count_parts(pattern),
    }
}

/// The size of an expression.
#[derive(Clone, Copy, Default)]
pub struct Size {
    /// Number of automaton states that can be active at the same time.
    pub states: usize,
    /// Length of the shortest match, in characters.
    pub shortest: usize,
    /// Length of the longest match, in characters.
    pub longest: usize,
}

/// Measures an expression for a text of at most `length` characters.
pub fn measure(expr: &Expr, length: usize) -> Size {
    let is_choice = matches!(expr, Expr::Alt(_));
    let mut size = Size { shortest: if is_choice { usize::MAX } else { 0 }, ..Size::default() };
    let mut word_start = None;
    for child in expr.children_iter() {
        let mut part = measure(child, length);
        // Partial matches of a word can overlap only where its first character occurs again.
        match (child, word_start) {
            (Expr::Literal { casei: false, .. }, Some(first)) => part.states = usize::from(child == first),
            (Expr::Literal { casei: false, .. }, None) if !is_choice => word_start = Some(child),
            _ => word_start = None,
        }
        size.states = size.states.saturating_add(part.states);
        (size.shortest, size.longest) = match is_choice {
            true => (size.shortest.min(part.shortest), size.longest.max(part.longest)),
            false => (size.shortest.saturating_add(part.shortest), size.longest.saturating_add(part.longest)),
        };
    }
    let states = size.states.saturating_add(1);
    match expr {
        Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => {
            Size { states, shortest: 1, longest: 1 }
        }
        Expr::GeneralNewline { .. } => Size { states, shortest: 1, longest: 2 },
        Expr::Backref { .. } | Expr::Conditional { .. } => Size { states, shortest: 0, longest: usize::MAX },
        Expr::LookAround(..) => Size { states, shortest: 0, longest: 0 },
        Expr::Group(_) | Expr::Empty | Expr::Assertion(_) => Size { states, ..size },
        Expr::Repeat { lo, hi, .. } => {
            let copies = if *hi == usize::MAX { *lo } else { *hi.max(lo) };
            let reachable = copies.min(length.checked_div(size.shortest).unwrap_or(usize::MAX)).max(1);
            Size {
                states: size.states.saturating_mul(reachable).saturating_add(1),
                shortest: size.shortest.saturating_mul(*lo),
                longest: size.longest.saturating_mul(*hi),
            }
        }
        _ => size,
    }
}
