//! Broker configs by source, with Kafka's order of precedence.

use std::collections::BTreeMap;

use milena_crds::configs::{Config, Layer, Source};

use super::Values;

/// A broker's configs by source. Per-broker dynamic configs take precedence over cluster-wide dynamic
/// defaults, which take precedence over static configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layers {
    /// Dynamic configs for this broker.
    pub own: Values,
    /// Dynamic cluster-wide defaults.
    pub all: Values,
    /// Static configs that this broker was started with.
    pub start: Values,
    /// Group configs by group ID. They take precedence over the broker configs.
    pub groups: BTreeMap<String, Config>,
}

impl Layers {
    /// Returns the effective broker configs.
    pub fn effective(&self) -> Values {
        self.start.with(&self.all).with(&self.own)
    }

    /// Returns the layers from highest to lowest precedence.
    pub fn sorted(&self) -> [Layer<'_>; 3] {
        [(Source::OneBroker, &self.own), (Source::AllBrokers, &self.all), (Source::Start, &self.start)]
            .map(|(source, values)| Layer { source, config: values.all() })
    }
}
