//! Lets a compatibility check pause between versions. Each comparison is bounded, but their number is not.

use std::collections::HashSet;

use milena_schemas::Level;

/// The comparisons that a paused request has passed. They are identified by content, so the request can
/// continue on a later state of the registry.
#[derive(Debug, Default)]
pub struct Progress {
    check: Option<Check>,
    passed: HashSet<u128>,
}

/// Everything besides the earlier version that decides the result of a comparison.
#[derive(Debug, PartialEq)]
pub(crate) struct Check {
    /// The GUIDs of the new schema and of the versions that it refers to.
    pub guids: Vec<u128>,
    pub level: Level,
    pub is_lenient: bool,
}

impl Progress {
    /// Returns the GUIDs of the versions that have passed `check`.
    pub(crate) fn resume(&mut self, check: Check) -> &mut HashSet<u128> {
        if self.check.as_ref() != Some(&check) {
            *self = Progress { check: Some(check), passed: HashSet::new() };
        }
        &mut self.passed
    }
}
