//! Settings by where they were set, as Kafka ranks them.

use std::collections::BTreeMap;

use milena_crds::settings::{Config, Layer, Source};

use super::Values;

/// Where a broker's settings come from; what stands first counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layers {
    /// Set for this broker while it runs.
    pub own: Values,
    /// Set for all brokers while they run.
    pub all: Values,
    /// What this broker was started with.
    pub start: Values,
    /// What single groups set, by group id: that goes before all of these.
    pub groups: BTreeMap<String, Config>,
}

impl Layers {
    /// The settings that count.
    pub fn in_force(&self) -> Values {
        self.start.with(&self.all).with(&self.own)
    }

    /// One after the other, what counts first in front.
    pub fn sorted(&self) -> [Layer<'_>; 3] {
        [(Source::OneBroker, &self.own), (Source::AllBrokers, &self.all), (Source::Start, &self.start)]
            .map(|(source, values)| Layer { source, config: values.all() })
    }
}
