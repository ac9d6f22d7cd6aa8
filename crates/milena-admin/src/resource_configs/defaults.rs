//! Fills in the default values of topic configs for which Kafka reports no default, such as `retention.ms`.
//! They are derived from the corresponding broker configs, such as `log.retention.hours`.

use crate::{Cluster, ConfigResource, Setting};

/// Topic configs whose defaults Kafka does not report. Each entry lists the broker configs that supply the
/// default, in order of precedence, each with the factor that converts its value to milliseconds.
const DEFAULTS_IN_UNITS: [(&str, &[(&str, i64)]); 3] = [
    (
        "retention.ms",
        &[("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)],
    ),
    ("segment.ms", &[("log.roll.ms", 1), ("log.roll.hours", 3_600_000)]),
    ("segment.jitter.ms", &[("log.roll.jitter.ms", 1), ("log.roll.jitter.hours", 3_600_000)]),
];

/// Fills in missing topic config defaults from a broker's configs. Does nothing if the user may not describe
/// broker configs.
pub(crate) async fn add_defaults(settings: &mut [Setting], cluster: &Cluster) {
    let units =
        |name: &str| DEFAULTS_IN_UNITS.iter().find(|(known, _)| *known == name).map(|(_, units)| *units);
    let missing: Vec<_> = settings
        .iter_mut()
        .filter(|setting| setting.default.is_none())
        .filter_map(|setting| Some((units(&setting.name)?, setting)))
        .collect();
    if missing.is_empty() {
        return;
    }
    let Some(broker) = cluster.brokers().await.ok().and_then(|brokers| Some(brokers.first()?.id)) else {
        return;
    };
    let found = cluster.settings(&[ConfigResource::Broker(broker)], None).await.unwrap_or_default();
    let number = |name: &str| -> Option<i64> {
        let mut all = found.values().flatten();
        all.find(|setting| setting.name == name)?.value.as_ref()?.parse().ok()
    };
    for (units, setting) in missing {
        let default = units.iter().find_map(|(name, unit)| {
            let number = number(name)?;
            // A negative value means unlimited, in any unit.
            if number < 0 { Some(number) } else { number.checked_mul(*unit) }
        });
        setting.default = default.map(|number| number.to_string());
    }
}
