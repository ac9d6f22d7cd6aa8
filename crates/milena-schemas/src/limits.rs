//! Bounds on depth, work and output. A few bytes of schema or record can ask for any amount of each.

use crate::Error;

/// Levels that anything may be nested, so that a stack of 2 MiB is enough without optimisation.
pub const MAX_DEPTH: usize = 160;
/// Bytes in a full name or a URL. Every type inside a namespace repeats it.
pub const MAX_NAME: usize = 1024;
/// Steps that one walk over a schema or a record may take.
const MAX_STEPS: usize = 2_000_000;

/// Steps that a walk may still take.
pub struct Budget(usize);

impl Budget {
    pub fn new() -> Self {
        Self(MAX_STEPS)
    }

    pub fn spend(&mut self, steps: usize) -> Result<(), Error> {
        let left = self.0.checked_sub(steps);
        self.0 = left.unwrap_or(0);
        left.map(drop).ok_or_else(|| Error(format!("it is too complex: the limit is {MAX_STEPS} steps")))
    }

    /// Takes one step at `depth`. Too deep a step ends the whole walk, also one that would try other branches.
    pub fn descend(&mut self, depth: usize) -> Result<(), Error> {
        check_depth(depth).inspect_err(|_| self.0 = 0)?;
        self.spend(1)
    }

    pub fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

pub fn check_depth(depth: usize) -> Result<(), Error> {
    if depth > MAX_DEPTH {
        return Err(Error(format!("it is nested more than {MAX_DEPTH} levels deep")));
    }
    Ok(())
}

pub fn check_name_length(name: &str) -> Result<(), Error> {
    if name.len() > MAX_NAME {
        return Err(Error(format!("the name {} is longer than {MAX_NAME} bytes", shorten(name, 40))));
    }
    Ok(())
}

/// Refuses to go on once `input` bytes have become `output` bytes.
pub fn check_growth(input: usize, output: usize) -> Result<(), Error> {
    let limit = input.saturating_mul(32).saturating_add(4 << 20);
    if output > limit {
        return Err(Error(format!("the record would take more than {} MiB", limit >> 20)));
    }
    Ok(())
}

/// At most `length` characters of `text`, for a message.
pub fn shorten(text: &str, length: usize) -> String {
    match text.char_indices().nth(length).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start}..."),
        None => text.to_owned(),
    }
}
