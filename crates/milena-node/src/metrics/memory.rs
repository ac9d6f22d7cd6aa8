//! Usage of the memory budgets, and requests that were refused because of them.

use std::fmt::Display;

use milena_net::LogLimiter;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use tracing::warn;

type BudgetLabel = [(&'static str, &'static str); 1];

/// Usage and refusal metrics of the memory budgets, by the label `budget`.
#[derive(Default)]
pub struct MemoryMetrics {
    used: Family<BudgetLabel, Gauge>,
    limit: Family<BudgetLabel, Gauge>,
    refusals: Family<BudgetLabel, Counter>,
    warnings: LogLimiter,
}

impl MemoryMetrics {
    /// Creates the metrics and adds them to `registry`.
    pub(crate) fn register(registry: &mut Registry) -> MemoryMetrics {
        let metrics = MemoryMetrics::default();
        let help = "Estimated memory of requests in progress, and of producer, transaction and group state";
        registry.register("memory_used_bytes", help, metrics.used.clone());
        let help = "Size of each memory budget, above which requests are rejected; absent if unlimited";
        registry.register("memory_budget_bytes", help, metrics.limit.clone());
        let help = "Requests that were refused because a memory budget was used up";
        registry.register("memory_refusals", help, metrics.refusals.clone());
        metrics
    }

    /// Updates the gauges of a budget.
    pub fn set_usage(&self, budget: &'static str, used_bytes: usize, limit_bytes: Option<usize>) {
        let (label, value) = ([("budget", budget)], |bytes: usize| i64::try_from(bytes).unwrap_or(i64::MAX));
        self.used.get_or_create(&label).set(value(used_bytes));
        if let Some(bytes) = limit_bytes {
            self.limit.get_or_create(&label).set(value(bytes));
        }
        // Export the refusal counter with the value 0 from the start. Otherwise an alert on the counter's
        // increase would miss the first refusal.
        self.refusals.get_or_create(&label).inc_by(0);
    }

    /// Counts a refusal and logs it at a limited rate, because clients retry.
    pub fn record_refusal(
        &self,
        budget: &'static str,
        api: &str,
        client: impl Display,
        reason: impl Display,
    ) {
        self.refusals.get_or_create(&[("budget", budget)]).inc();
        if self.warnings.is_due_for(api) {
            warn!(api, %client, "request refused: {reason}");
        }
    }
}
