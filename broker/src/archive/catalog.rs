//! One broker writes how the cluster is to the bucket: at intervals, and soon after topics, settings or rights have changed.

use std::{sync::Arc, time::Duration};

use backon::BackoffBuilder as _;
use milena_archive::catalog::{Catalog, CatalogTopic, delete_old_moments};
use milena_config::BrokerConfig;
use milena_control::cluster::{ClusterImage, Topic, User};
use milena_crds::{
    KafkaUserSpec,
    settings::{effective, topic_setting},
};
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{RETRY_DELAYS, Storage, has_turn, now_ms, offsets};
use crate::broker::Broker;

/// Changes are looked for so often, and so is a moment tried again that could not be written.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Old moments are deleted so often.
const THINNING_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Writes moments whenever it is this broker's turn.
pub(super) async fn keep(storage: &Storage, broker: &Broker) {
    let node = &broker.node;
    let mut last: Option<(Instant, Catalog)> = None;
    let (mut looked_at, mut thinned) = (Arc::<ClusterImage>::default(), Instant::now());
    let mut delays = RETRY_DELAYS.build();
    loop {
        let (config, image) = (node.config(), node.view().image.clone());
        let has_changed =
            |written: &Catalog| !Arc::ptr_eq(&image, &looked_at) && *written != describe(&image, &config);
        let is_due = |(at, written): &(Instant, Catalog)| {
            at.elapsed() >= config.backup_interval || has_changed(written)
        };
        if !has_turn(node) {
            (last, *storage.missed_moment.lock()) = (None, None);
        } else if last.as_ref().is_none_or(is_due) {
            let begun = Instant::now();
            let outcome = write(storage, broker).await;
            if let Err(error) = &outcome {
                debug!(error, "no moment is written to the bucket");
            }
            *storage.missed_moment.lock() = outcome.as_ref().err().cloned();
            last = outcome.ok().map(|written| (begun, written));
        }
        looked_at = image;
        if last.is_some() && thinned.elapsed() >= THINNING_INTERVAL {
            thinned = Instant::now();
            if let Err(error) =
                delete_old_moments(&storage.bucket, now_ms(), config.backup_retention_ms).await
            {
                warn!(%error, "old moments stay in the bucket for now");
            }
        }
        sleep(config.backup_interval.min(LOOK_INTERVAL)).await;
        if storage.missed_moment.lock().is_some() {
            sleep(delays.next().unwrap_or_default()).await;
        } else {
            delays = RETRY_DELAYS.build();
        }
    }
}

/// Writes one moment, and answers with it without the groups. None is written without the offsets of all groups.
pub(super) async fn write(storage: &Storage, broker: &Broker) -> Result<Catalog, String> {
    let mut catalog = describe(&broker.node.view().image, &broker.node.config());
    catalog.groups = offsets::gather(broker).await?;
    catalog.write(&storage.bucket, now_ms()).await.map_err(|error| error.to_string())?;
    catalog.groups.clear();
    Ok(catalog)
}

fn describe(image: &ClusterImage, config: &BrokerConfig) -> Catalog {
    let settings = config.layers.start.with(&config.layers.all).all().clone();
    let tiering = topic_setting("remote.storage.enable");
    let describe_topic = |topic: &Arc<Topic>| {
        let tiered = tiering
            .is_some_and(|row| effective(row, &topic.config, &settings).trim().eq_ignore_ascii_case("true"));
        let (partitions, config) = (topic.partition_count(), topic.config.clone());
        (
            topic.name.to_string(),
            CatalogTopic { id: topic.id, partitions, replicas: topic.replicas, config, tiered },
        )
    };
    let describe_user = |user: &Arc<User>| KafkaUserSpec {
        user_name: Some(user.name.to_string()),
        authentication: None,
        ..user.spec.clone()
    };
    Catalog {
        topics: image.topics.values().filter(|topic| !topic.is_internal()).map(describe_topic).collect(),
        group_settings: image.settings.groups.clone(),
        checks_rights: image.users.authorization.is_some(),
        users: image.users.objects.values().map(describe_user).collect(),
        quotas: image.users.quotas.as_ref().clone(),
        groups: Default::default(),
        settings,
    }
}
