//! Proxies clients' topic changes to a mirror's source cluster until the cutover. The client gets its
//! response once the change is also visible in this cluster.

use std::{sync::Arc, time::Duration};

use backon::{BackoffBuilder as _, ExponentialBuilder};
use kafka_protocol::{
    ResponseError,
    messages::{
        CreateTopicsRequest, DeleteRecordsRequest,
        create_topics_request::CreatableTopic,
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    },
};
use milena_admin::{Cluster, Error, Topics};
use milena_control::{
    ConfigChanges, Refusal,
    cluster::{ClusterImage, Topic},
};
use milena_crds::{
    configs::Config,
    mirror::{MirrorPlan, Phase},
};
use milena_mirror::topics::{Listing, check_source, compare_listed, selects_topic};
use milena_node::node::Node;
use tokio::{
    sync::OwnedRwLockReadGuard,
    time::{Instant, sleep},
};

use super::{
    follow::{ComparisonContext, config_changes},
    logs::Log,
    requests::{self, check, only, topic_name},
};
use crate::{Mirror, Mirrors};

/// Minimum time that a request may wait, even if the client sets a shorter timeout or none.
const SHORTEST_WAIT: Duration = Duration::from_secs(5);
/// Polling interval while a change propagates.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Backoff between attempts to sync a topic from the source. The request's timeout limits it.
const SYNC_DELAYS: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(POLL_INTERVAL).without_max_delay().without_max_times();
/// The first version of CreateTopics that can use the broker's default partition count and replication factor
/// (KIP-464).
const DEFAULTS_VERSION: i16 = 4;

/// Proxies changes to one topic to the mirror's source. A cutover waits until this value is dropped.
pub struct TopicProxy {
    mirror: Arc<Mirror>,
    plan: Arc<MirrorPlan>,
    source: Cluster,
    name: String,
    until: Instant,
    _delays_cutover: OwnedRwLockReadGuard<()>,
}

/// Returns the mirror whose source cluster must handle changes to this topic, if there is one. That is the
/// case while the source serves the topic, and during a failback to the source.
fn owning_mirror<'a>(image: &'a ClusterImage, name: &str) -> Option<&'a MirrorPlan> {
    let is_its = |plan: &MirrorPlan| {
        image.topic(name).is_none_or(|it| {
            it.mirror.as_deref() == Some(&plan.name) && (plan.phase == Phase::Returning || !it.is_cut_over())
        })
    };
    image.mirrors.values().find(|plan| plan.phase != Phase::Here && selects_topic(plan, name) && is_its(plan))
}

/// Refuses to delete a topic that a mirror's source serves. The mirror would copy the topic again, and the
/// client has not connected to the source.
///
/// # Errors
/// POLICY_VIOLATION, with a message that says how to delete the topic or its copy.
pub fn check_topic_deletion(image: &ClusterImage, name: &str) -> Result<(), Refusal> {
    let Some(plan) = owning_mirror(image, name) else { return Ok(()) };
    let message = format!(
        "Topic '{name}' cannot be deleted here, because KafkaMirror {} copies it. Delete it in the source cluster, \
         and the mirror follows. To delete only this copy, first add \"!{name}\" to the mirror's spec.topics.",
        plan.name
    );
    Err(Refusal::new(ResponseError::PolicyViolation, message))
}

/// Converts an error for the client. It keeps the source's error code if there is one, and connection
/// failures become retriable.
fn client_error(error: Error) -> Refusal {
    let code = match &error {
        Error::Refused { error, .. } => ResponseError::try_from_code(error.code),
        Error::Unsupported { .. } | Error::Authentication { .. } | Error::Setting(_) => {
            Some(ResponseError::PolicyViolation)
        }
        _ => None,
    };
    Refusal::new(
        code.unwrap_or(ResponseError::RequestTimedOut),
        format!("The request failed at the mirror's source: {error}"),
    )
}

fn not_mirrored_yet(name: &str) -> Refusal {
    let message = format!(
        "Topic '{name}' was changed at the mirror's source, but the change has not been mirrored yet."
    );
    Refusal::new(ResponseError::RequestTimedOut, message)
}

impl TopicProxy {
    /// Returns a proxy for the topic, or `None` if this cluster owns it. During a cutover or failback, this
    /// waits for the outcome.
    ///
    /// # Errors
    /// Fails if the source is unreachable, or if `wait` expires.
    pub async fn open(mirrors: &Mirrors, name: &str, wait: Duration) -> Result<Option<TopicProxy>, Refusal> {
        let until = Instant::now() + wait.max(SHORTEST_WAIT);
        loop {
            let view = mirrors.node.view();
            let Some(wanted) = owning_mirror(&view.image, name) else { return Ok(None) };
            if let Some(mirror) = mirrors.get(&wanted.name) {
                // Take the lock before reading the mirror's phase, so that a cutover cannot miss this topic
                // change. If the lock is taken first, the cutover waits for it before syncing topics from the
                // source a last time. If the cutover comes first, the phase shows that, and the change is not
                // proxied.
                let _delays_cutover = mirror.proxied_topic_changes.clone().read_owned().await;
                let plan = mirror.plan();
                if matches!(plan.phase, Phase::Following | Phase::Draining) {
                    let source = mirror.source().await.map_err(client_error)?;
                    return Ok(Some(TopicProxy {
                        mirror,
                        plan,
                        source,
                        name: name.to_owned(),
                        until,
                        _delays_cutover,
                    }));
                }
            }
            if Instant::now() >= until {
                let message = format!(
                    "KafkaMirror {} is in a cutover or failback. Nothing was changed; retry.",
                    wanted.name
                );
                return Err(Refusal::new(ResponseError::RequestTimedOut, message));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn node(&self) -> &Node {
        &self.mirror.node
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Fetches the topic's metadata from the source, and checks that the source is still the cluster that the
    /// mirror was set up for. The request also refreshes the cached id of the source's controller.
    async fn listing(&self) -> Result<Listing, Refusal> {
        let listing =
            Listing::of(&self.source.metadata(&Topics::Named(&[&self.name])).await.map_err(client_error)?);
        let checked = check_source(&self.plan, &self.node().view().image, &listing);
        checked.map_err(|trouble| Refusal::new(ResponseError::PolicyViolation, trouble.message))?;
        Ok(listing)
    }

    /// Syncs the topic from the source cluster right away. Then waits until the local topic has at least
    /// `partitions` partitions, all with leaders.
    async fn follow(&self, partitions: i32) -> Result<Arc<Topic>, Refusal> {
        let is_served = |topic: &&Arc<Topic>| {
            let is_led = |index| topic.partition(index).is_some_and(|state| state.leader.is_some());
            topic.partition_count() >= partitions && (0..topic.partition_count()).all(is_led)
        };
        let mut delays = SYNC_DELAYS.build();
        let mut pause = delays.next().unwrap_or_default();
        loop {
            let (listing, view) = (self.listing().await?, self.node().view());
            let pass = ComparisonContext {
                node: self.node(),
                plan: &self.plan,
                source: &self.source,
                listing: &listing,
            };
            let difference = compare_listed(&self.plan, &view.image, &listing, &self.name);
            if let Some(trouble) = pass.add_missing(difference.as_slice()).await.map_err(client_error)?.pop()
            {
                return Err(Refusal::new(ResponseError::RequestTimedOut, trouble.message));
            }
            let served =
                self.node().wait_for(pause, |view| view.image.topic(&self.name).filter(is_served).cloned());
            if let Some(topic) = served.await {
                return Ok(topic);
            }
            pause = delays.next().unwrap_or_default().min(self.time_left());
            if pause.is_zero() {
                return Err(not_mirrored_yet(&self.name));
            }
        }
    }

    /// Proxies CreateTopics. Returns the new topic, or `None` if `validate_only` is set.
    ///
    /// # Errors
    /// Returns the source's error, or `REQUEST_TIMED_OUT`.
    pub async fn create(
        &self,
        requested: &CreatableTopic,
        validate_only: bool,
    ) -> Result<Option<Arc<Topic>>, Refusal> {
        let (mut topic, listing) = (requested.clone(), self.listing().await?);
        // Local broker ids are meaningless at the source, so an assignment is reduced to its partition and
        // replica counts.
        if let Some(first) = requested.assignments.first() {
            topic.num_partitions = i32::try_from(requested.assignments.len()).unwrap_or(i32::MAX);
            topic.replication_factor = i16::try_from(first.broker_ids.len()).unwrap_or(i16::MAX);
            topic.assignments.clear();
        }
        let version =
            self.source.controller().await.and_then(|it| it.version::<CreateTopicsRequest>(i16::MAX));
        if version.map_err(client_error)? < DEFAULTS_VERSION {
            let (config, brokers) =
                (self.node().config(), i16::try_from(listing.brokers).unwrap_or(i16::MAX));
            if topic.num_partitions == -1 {
                topic.num_partitions = config.num_partitions;
            }
            if topic.replication_factor == -1 {
                topic.replication_factor = config.default_replication_factor.min(brokers);
            }
        }
        match requests::create_topic(&self.source, topic, validate_only).await.map_err(client_error) {
            Ok(()) if validate_only => Ok(None),
            Ok(()) => self.follow(1).await.map(Some),
            // The topic already exists at the source. Return that error only once the topic also exists here,
            // because the client is about to use it.
            Err(refusal) if refusal.code == ResponseError::TopicAlreadyExists => {
                self.follow(1).await.and(Err(refusal))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Proxies a Metadata request that allows auto-creation. The source's configs decide whether and how the
    /// topic is created.
    ///
    /// # Errors
    /// Returns the source's error, such as `UNKNOWN_TOPIC_OR_PARTITION`, or `REQUEST_TIMED_OUT`.
    pub async fn ensure(&self) -> Result<Arc<Topic>, Refusal> {
        self.listing().await?;
        let response = self
            .source
            .ask_any(&requests::metadata_of([&*self.name], true), i16::MAX)
            .await
            .map_err(client_error)?;
        match only(response.topics)
            .and_then(|topic| check(topic.error_code, None, &self.name))
            .map_err(client_error)
        {
            Err(refusal) if refusal.code != ResponseError::LeaderNotAvailable => Err(refusal),
            _ => self.follow(1).await,
        }
    }

    /// Proxies CreatePartitions.
    ///
    /// # Errors
    /// Returns the source's error, or `REQUEST_TIMED_OUT`.
    pub async fn grow(&self, count: i32, validate_only: bool) -> Result<(), Refusal> {
        self.listing().await?;
        requests::grow_topic(&self.source, &self.name, count, validate_only).await.map_err(client_error)?;
        if validate_only { Ok(()) } else { self.follow(count).await.map(drop) }
    }

    /// Proxies DeleteRecords for one partition, and returns the source's new log start offset. The local log
    /// follows with the next fetch.
    ///
    /// # Errors
    /// Returns the source's error, or `REQUEST_TIMED_OUT`.
    pub async fn delete_records(&self, index: i32, offset: i64) -> Result<i64, Refusal> {
        let listing = self.listing().await?;
        let log =
            listing.topic(&self.name).map(|listed| Log::at_source(&self.source, &self.name, listed, index));
        let Some(Ok(Log::Source(_, place))) = log else {
            return Err(Refusal::new(
                ResponseError::LeaderNotAvailable,
                "The partition has no leader at the source.",
            ));
        };
        let partition = DeleteRecordsPartition::default().with_partition_index(index).with_offset(offset);
        let topic =
            DeleteRecordsTopic::default().with_name(topic_name(&self.name)).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(requests::change_timeout_ms());
        let response = self.source.ask(place.leader, &request, i16::MAX).await;
        let reply =
            response.and_then(|response| only(only(response.topics)?.partitions)).map_err(client_error)?;
        check(reply.error_code, None, &self.name).map(|()| reply.low_watermark).map_err(client_error)
    }

    /// Proxies a config change, and returns the changes made. `changes` computes them from the topic's
    /// overrides at the source.
    ///
    /// # Errors
    /// Returns the source's error, or `REQUEST_TIMED_OUT`.
    pub async fn alter(
        &self,
        changes: impl FnOnce(&Config) -> Result<ConfigChanges, Refusal>,
        validate_only: bool,
    ) -> Result<ConfigChanges, Refusal> {
        self.listing().await?;
        let mut theirs = requests::configs_of(&self.source, &self.name).await.map_err(client_error)?;
        let changes = changes(&theirs.own())?;
        requests::alter_configs(&self.source, &self.name, (&theirs, &changes), validate_only)
            .await
            .map_err(client_error)?;
        if validate_only {
            return Ok(changes);
        }
        self.follow(1).await?;
        while !self.time_left().is_zero() {
            theirs = requests::configs_of(&self.source, &self.name).await.map_err(client_error)?;
            if let Some(topic) = self.node().view().image.topic(&self.name).filter(|_| theirs.shows(&changes))
            {
                let left = config_changes(self.node(), topic, &theirs).changes;
                if left.is_empty() {
                    return Ok(changes);
                }
                self.node().control.alter_topic(&self.name, left).await?;
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(not_mirrored_yet(&self.name))
    }
}
