//! Test-only switches for the safety rules. The simulation disables one rule at a time to prove that it
//! detects the resulting failure. Outside tests, every rule is always enabled.

/// A safety rule that these state machines enforce. Rule numbers refer to `docs/internals/safety-rules.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A proposed ISR change whose response was lost stays pending until a later partition epoch is seen
    /// (safety rule 1).
    KeepProposal,
    /// Requests and responses with a lower leader epoch are rejected (safety rule 2).
    RefuseLower,
    /// A broker leads only if the ISR names its own log generation (safety rule 3).
    OwnGeneration,
    /// A follower's fetch offset counts only for the log generation that the follower had when it fetched,
    /// because a new generation may have lost records (safety rule 3).
    FetchGeneration,
    /// The high watermark waits for proposed ISR members as well as committed members (safety rule 4).
    MaximalIsr,
    /// The high watermark does not advance while the ISR is below `min.insync.replicas` (safety rule 4).
    WaitsBelowMin,
    /// The high watermark does not advance while the ELR has members (safety rules 4 and 7).
    WaitsForElr,
    /// A new leader does not report the latest offset to clients until its high watermark reaches the start
    /// offset of its leader epoch (safety rule 4).
    TellsFromStart,
    /// A follower joins the ISR only after it reaches the high watermark (safety rule 5).
    JoinsAtWatermark,
    /// A follower joins the ISR only after it reaches the leader epoch's start offset (safety rule 5).
    JoinsAtStart,
    /// After the leader proposes to remove a replica from the ISR, the high watermark still waits for that
    /// replica until the ISR change has succeeded (safety rule 5).
    ShrinkSucceeds,
    /// If a leader restarts and resumes in the same leader epoch, it proposes no ISR changes, and its high
    /// watermark waits for every replica. ISR changes from before the restart may still be in flight (safety
    /// rule 10).
    ResumesWaiting,
    /// Once a broker has reported its last known partition state to the operator after an etcd restore, it
    /// rejects every leader epoch in which it may have acted (safety rule 13).
    ReportFreezes,
}

/// Returns whether a rule is enabled.
#[cfg(not(test))]
pub(crate) const fn is_enabled(_: Rule) -> bool {
    true
}

#[cfg(test)]
thread_local! {
    static DISABLED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

/// Returns whether a rule is enabled.
#[cfg(test)]
pub(crate) fn is_enabled(rule: Rule) -> bool {
    DISABLED.get() != Some(rule)
}

/// Disables `rule` on this thread and enables all other rules.
#[cfg(test)]
pub(crate) fn disable(rule: Option<Rule>) {
    DISABLED.set(rule);
}
