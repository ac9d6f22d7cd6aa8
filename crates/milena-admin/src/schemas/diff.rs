//! A line-based side-by-side diff.

use serde::Serialize;

/// Maximum number of comparisons between an old and a new line. If a diff would need more, all lines between
/// the first and the last change are shown as changed.
const MAX_COMPARED_PAIRS: usize = 1 << 20;

/// One row of a side-by-side diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LinePair<'a> {
    /// The old line, or `None` if the line was added.
    pub old: Option<&'a str>,
    /// The new line, or `None` if the line was removed.
    pub new: Option<&'a str>,
    /// Whether the lines differ.
    pub changed: bool,
}

/// Compares lines, ignoring a trailing comma, which in JSON depends on the next line.
fn is_same(one: &str, other: &str) -> bool {
    one.trim_end_matches(',') == other.trim_end_matches(',')
}

/// Returns all lines of both texts, aligned in rows.
#[must_use]
pub fn side_by_side<'a>(old: &'a str, new: &'a str) -> Vec<LinePair<'a>> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let mut pairs = Vec::new();
    let mut next = (0, 0);
    for same in same_lines(&old, &new).into_iter().chain([(old.len(), new.len())]) {
        let gone = old.get(next.0..same.0).unwrap_or_default();
        let added = new.get(next.1..same.1).unwrap_or_default();
        for place in 0..gone.len().max(added.len()) {
            pairs.push(LinePair {
                old: gone.get(place).copied(),
                new: added.get(place).copied(),
                changed: true,
            });
        }
        if let Some((old, new)) = old.get(same.0).zip(new.get(same.1)) {
            pairs.push(LinePair { old: Some(old), new: Some(new), changed: false });
        }
        next = (same.0 + 1, same.1 + 1);
    }
    pairs
}

/// Returns the index pairs of the unchanged lines.
fn same_lines(old: &[&str], new: &[&str]) -> Vec<(usize, usize)> {
    let head = old.iter().zip(new).take_while(|(one, other)| is_same(one, other)).count();
    let backwards = old.iter().skip(head).rev().zip(new.iter().skip(head).rev());
    let tail = backwards.take_while(|(one, other)| is_same(one, other)).count();
    let (old_end, new_end) = (old.len() - tail, new.len() - tail);
    let between = longest_common(
        old.get(head..old_end).unwrap_or_default(),
        new.get(head..new_end).unwrap_or_default(),
    );
    let between = between.into_iter().map(|(one, other)| (head + one, head + other));
    (0..head).zip(0..head).chain(between).chain((old_end..old.len()).zip(new_end..new.len())).collect()
}

/// Returns the index pairs of the longest common subsequence.
fn longest_common(old: &[&str], new: &[&str]) -> Vec<(usize, usize)> {
    let width = new.len() + 1;
    if old.len().saturating_mul(width) > MAX_COMPARED_PAIRS {
        return Vec::new();
    }
    // The length of the longest common subsequence for each pair of suffixes.
    let mut lengths = vec![0_u16; (old.len() + 1) * width];
    let at =
        |lengths: &[u16], one: usize, other: usize| lengths.get(one * width + other).copied().unwrap_or(0);
    for (one, old_line) in old.iter().enumerate().rev() {
        for (other, new_line) in new.iter().enumerate().rev() {
            let length = match is_same(old_line, new_line) {
                true => at(&lengths, one + 1, other + 1) + 1,
                false => at(&lengths, one + 1, other).max(at(&lengths, one, other + 1)),
            };
            if let Some(slot) = lengths.get_mut(one * width + other) {
                *slot = length;
            }
        }
    }
    let (mut same, mut one, mut other) = (Vec::new(), 0, 0);
    while let Some((old_line, new_line)) = old.get(one).zip(new.get(other)) {
        if is_same(old_line, new_line) {
            same.push((one, other));
            (one, other) = (one + 1, other + 1);
        } else if at(&lengths, one + 1, other) >= at(&lengths, one, other + 1) {
            one += 1;
        } else {
            other += 1;
        }
    }
    same
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn changed_lines_are_paired() {
        let pairs = side_by_side("a\nb\nc\nd\ne", "a\nB\nc\ne,\nf");
        let changed: Vec<_> = pairs.iter().filter(|it| it.changed).map(|it| (it.old, it.new)).collect();
        assert_eq!(changed, [(Some("b"), Some("B")), (Some("d"), None), (None, Some("f"))]);
    }

    proptest! {
        #[test]
        fn each_side_reproduces_its_input(old in "[ab\n]{0,30}", new in "[ab\n]{0,30}") {
            let pairs = side_by_side(&old, &new);
            prop_assert!(pairs.iter().filter_map(|it| it.old).eq(old.lines()));
            prop_assert!(pairs.iter().filter_map(|it| it.new).eq(new.lines()));
            prop_assert!(pairs.iter().all(|it| it.changed != (it.old == it.new)));
        }
    }
}
