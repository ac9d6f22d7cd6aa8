//! Limits on depth, work and output. Without them, a few bytes of schema or record could use any amount of each.

use crate::Error;

/// Maximum nesting depth. It is low enough for a 2 MiB stack in an unoptimized build.
pub(crate) const MAX_DEPTH: usize = 160;
/// Maximum length of a type's full name or of a URL, in bytes. Long names are expensive, because every type
/// stores its own copy of its namespace.
pub(crate) const MAX_NAME: usize = 1024;
/// Maximum number of steps in one traversal of a schema or a record.
const MAX_STEPS: usize = 2_000_000;

/// The number of work steps that processing one schema or record may still take. It bounds the CPU time that
/// a crafted input can use.
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) fn new() -> Self {
        Self(MAX_STEPS)
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Error> {
        let left = self.0.checked_sub(steps);
        self.0 = left.unwrap_or(0);
        left.map(drop).ok_or_else(|| {
            Error(format!("the input is too complex: processing it takes more than {MAX_STEPS} steps"))
        })
    }

    /// Charges one step of work at the nesting level `depth`. If the nesting is too deep, all remaining steps
    /// are used up, so that the caller cannot go on to try other branches of the schema.
    pub(crate) fn descend(&mut self, depth: usize) -> Result<(), Error> {
        check_depth(depth).inspect_err(|_| self.0 = 0)?;
        self.spend(1)
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

pub(crate) fn check_depth(depth: usize) -> Result<(), Error> {
    if depth > MAX_DEPTH {
        return Err(Error(format!("the input is nested more than {MAX_DEPTH} levels deep")));
    }
    Ok(())
}

pub(crate) fn check_name_length(name: &str) -> Result<(), Error> {
    if name.len() > MAX_NAME {
        return Err(Error(format!("the name {} is longer than {MAX_NAME} bytes", shorten(name, 40))));
    }
    Ok(())
}

/// Fails if converting a record of `input` bytes has produced too much output: more than 32 times `input`,
/// plus 4 MiB.
pub(crate) fn check_growth(input: usize, output: usize) -> Result<(), Error> {
    let limit = input.saturating_mul(32).saturating_add(4 << 20);
    if output > limit {
        return Err(Error(format!("the converted record would be more than {} MiB", limit >> 20)));
    }
    Ok(())
}

/// Truncates `text` to `length` characters for an error message.
pub(crate) fn shorten(text: &str, length: usize) -> String {
    match text.char_indices().nth(length).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start}..."),
        None => text.to_owned(),
    }
}
