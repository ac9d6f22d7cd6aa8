//! Changes of topics that clients ask for while the source serves: made there, and answered once they show here.

use std::{sync::Arc, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
        create_topics_request::CreatableTopic,
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
        delete_topics_request::DeleteTopicState,
    },
};
use milena_admin::{Cluster, Error, Topics};
use milena_control::{
    ConfigChanges, Refusal,
    cluster::{ClusterImage, Topic},
};
use milena_crds::{
    mirror::{MirrorPlan, Phase},
    settings::Config,
};
use milena_mirror::topics::{Listing, check_source, compare_listed, is_taken_by};
use milena_node::{node::Node, topics};
use tokio::{
    sync::OwnedRwLockReadGuard,
    time::{Instant, sleep},
};

use super::{
    ask::{self, check, only, topic_name},
    follow::{Pass, settings_changes},
    logs::Log,
};
use crate::{Mirror, Mirrors};

/// A client that gives a request less time, or none, waits up to so long.
const SHORTEST_WAIT: Duration = Duration::from_secs(5);
/// Between two looks at something that is on its way.
const LOOKS: Duration = Duration::from_millis(20);
/// From this version of CreateTopics on, partitions and replicas may be left to the broker (KIP-464).
const DEFAULTS_VERSION: i16 = 4;
/// From this version of DeleteTopics on, topics are named in another field (KIP-516).
const DELETE_BY_ID_VERSION: i16 = 6;

/// The way to the source for one topic. A cut waits until it is dropped.
pub struct TopicPassage {
    mirror: Arc<Mirror>,
    plan: Arc<MirrorPlan>,
    source: Cluster,
    name: String,
    until: Instant,
    _holds_cut: OwnedRwLockReadGuard<()>,
}

/// The mirror whose source decides on the topic of that name, or will.
fn deciding<'a>(image: &'a ClusterImage, name: &str) -> Option<&'a MirrorPlan> {
    let is_its = |plan: &MirrorPlan| {
        image.topic(name).is_none_or(|it| {
            it.mirror.as_deref() == Some(&plan.name) && (plan.phase == Phase::Returning || !it.is_cut_over())
        })
    };
    image.mirrors.values().find(|plan| plan.phase != Phase::Here && is_taken_by(plan, name) && is_its(plan))
}

/// The source's own answer where it gave one, else an error that clients retry.
fn refusal(error: Error) -> Refusal {
    let code = match &error {
        Error::Refused { error, .. } => ResponseError::try_from_code(error.code),
        Error::Unsupported { .. } | Error::Login { .. } | Error::Setting(_) => {
            Some(ResponseError::PolicyViolation)
        }
        _ => None,
    };
    Refusal::new(
        code.unwrap_or(ResponseError::RequestTimedOut),
        format!("At the source of the mirror: {error}"),
    )
}

fn late(name: &str) -> Refusal {
    let message = format!("The source has changed topic '{name}', and that does not show here yet.");
    Refusal::new(ResponseError::RequestTimedOut, message)
}

impl TopicPassage {
    /// None where this cluster decides on the topic. During a cut, or on the way back, it waits for the outcome.
    ///
    /// # Errors
    /// The source cannot be reached, or `wait` is over.
    pub async fn open(
        mirrors: &Mirrors,
        name: &str,
        wait: Duration,
    ) -> Result<Option<TopicPassage>, Refusal> {
        let until = Instant::now() + wait.max(SHORTEST_WAIT);
        loop {
            let view = mirrors.node.view();
            let Some(wanted) = deciding(&view.image, name) else { return Ok(None) };
            if let Some(mirror) = mirrors.get(&wanted.name) {
                // Before the phase is read: the last comparison then waits for this change, or the change is not made.
                let _holds_cut = mirror.passing_on.clone().read_owned().await;
                let plan = mirror.plan();
                if matches!(plan.phase, Phase::Following | Phase::Draining) {
                    let source = mirror.source().await.map_err(refusal)?;
                    return Ok(Some(TopicPassage {
                        mirror,
                        plan,
                        source,
                        name: name.to_owned(),
                        until,
                        _holds_cut,
                    }));
                }
            }
            if Instant::now() >= until {
                let message = format!("KafkaMirror {} is changing sides; nothing was done.", wanted.name);
                return Err(Refusal::new(ResponseError::RequestTimedOut, message));
            }
            sleep(LOOKS).await;
        }
    }

    fn node(&self) -> &Node {
        &self.mirror.node
    }

    fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// The topic as the source lists it, if that is still the cluster which is mirrored. It also learns who the controller is.
    async fn listing(&self) -> Result<Listing, Refusal> {
        let listing =
            Listing::of(&self.source.metadata(&Topics::Named(&[&self.name])).await.map_err(refusal)?);
        let checked = check_source(&self.plan, &self.node().view().image, &listing);
        checked.map_err(|trouble| Refusal::new(ResponseError::PolicyViolation, trouble.message))?;
        Ok(listing)
    }

    /// Makes here what the source has of the topic, and waits until that is at least so many partitions, all with leaders.
    async fn follow(&self, partitions: i32) -> Result<Arc<Topic>, Refusal> {
        let is_served = |topic: &&Arc<Topic>| {
            let is_led = |index| topic.partition(index).is_some_and(|state| state.leader.is_some());
            topic.partition_count() >= partitions && (0..topic.partition_count()).all(is_led)
        };
        let mut pause = LOOKS;
        loop {
            let (listing, view) = (self.listing().await?, self.node().view());
            let pass = Pass { node: self.node(), plan: &self.plan, source: &self.source, listing: &listing };
            let difference = compare_listed(&self.plan, &view.image, &listing, &self.name);
            if let Some(trouble) = pass.add_missing(difference.as_slice()).await.map_err(refusal)?.pop() {
                return Err(Refusal::new(ResponseError::RequestTimedOut, trouble.message));
            }
            let served =
                self.node().wait_for(pause, |view| view.image.topic(&self.name).filter(is_served).cloned());
            if let Some(topic) = served.await {
                return Ok(topic);
            }
            pause = (pause * 2).min(self.time_left());
            if pause.is_zero() {
                return Err(late(&self.name));
            }
        }
    }

    /// CreateTopics. The answer is none where it is only checked.
    ///
    /// # Errors
    /// The source's refusal, or REQUEST_TIMED_OUT.
    pub async fn create(
        &self,
        asked: &CreatableTopic,
        validate_only: bool,
    ) -> Result<Option<Arc<Topic>>, Refusal> {
        let (mut topic, listing) = (asked.clone(), self.listing().await?);
        // Brokers of this cluster are none of the source's: their numbers are what is left of an assignment.
        if let Some(first) = asked.assignments.first() {
            topic.num_partitions = i32::try_from(asked.assignments.len()).unwrap_or(i32::MAX);
            topic.replication_factor = i16::try_from(first.broker_ids.len()).unwrap_or(i16::MAX);
            topic.assignments.clear();
        }
        let version =
            self.source.controller().await.and_then(|it| it.version::<CreateTopicsRequest>(i16::MAX));
        if version.map_err(refusal)? < DEFAULTS_VERSION {
            let (config, brokers) =
                (self.node().config(), i16::try_from(listing.brokers).unwrap_or(i16::MAX));
            if topic.num_partitions == -1 {
                topic.num_partitions = config.num_partitions;
            }
            if topic.replication_factor == -1 {
                topic.replication_factor = config.default_replication_factor.min(brokers);
            }
        }
        match ask::create_topic(&self.source, topic, validate_only).await.map_err(refusal) {
            Ok(()) if validate_only => Ok(None),
            Ok(()) => self.follow(1).await.map(Some),
            // The client goes on to use it.
            Err(refusal) if refusal.code == ResponseError::TopicAlreadyExists => {
                self.follow(1).await.and(Err(refusal))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Metadata that allows creation: the source's own settings say whether it makes the topic, and how.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION or another refusal of the source, or REQUEST_TIMED_OUT.
    pub async fn ensure(&self) -> Result<Arc<Topic>, Refusal> {
        self.listing().await?;
        let response =
            self.source.ask_any(&ask::metadata_of([&*self.name], true), i16::MAX).await.map_err(refusal)?;
        match only(response.topics)
            .and_then(|topic| check(topic.error_code, None, &self.name))
            .map_err(refusal)
        {
            Err(refusal) if refusal.code != ResponseError::LeaderNotAvailable => Err(refusal),
            _ => self.follow(1).await,
        }
    }

    /// CreatePartitions.
    ///
    /// # Errors
    /// The source's refusal, or REQUEST_TIMED_OUT.
    pub async fn grow(&self, count: i32, validate_only: bool) -> Result<(), Refusal> {
        self.listing().await?;
        ask::grow_topic(&self.source, &self.name, count, validate_only).await.map_err(refusal)?;
        if validate_only { Ok(()) } else { self.follow(count).await.map(drop) }
    }

    /// DeleteTopics. A later topic of that name at the source stays.
    ///
    /// # Errors
    /// The source's refusal, or REQUEST_TIMED_OUT.
    pub async fn delete(&self, topic: &Topic) -> Result<(), Refusal> {
        let listing = self.listing().await?;
        if listing.topic(&self.name).is_none() || listing.origin_of(topic).is_some() {
            let controller = self.source.controller().await.map_err(refusal)?;
            let (request, name) = (DeleteTopicsRequest::default(), topic_name(&self.name));
            let request = match controller.version::<DeleteTopicsRequest>(i16::MAX).map_err(refusal)? {
                DELETE_BY_ID_VERSION.. => {
                    request.with_topics(vec![DeleteTopicState::default().with_name(Some(name))])
                }
                _ => request.with_topic_names(vec![name]),
            };
            let response = controller.ask(&request.with_timeout_ms(ask::change_timeout_ms()), i16::MAX).await;
            let answer = response.and_then(|response| only(response.responses)).map_err(refusal)?;
            if answer.error_code != ResponseError::UnknownTopicOrPartition.code() {
                check(answer.error_code, answer.error_message.as_deref(), &self.name).map_err(refusal)?;
            }
            // While a broker there still lists it, it would be made again here.
            while self.listing().await?.origin_of(topic).is_some() && !self.time_left().is_zero() {
                sleep(LOOKS).await;
            }
        }
        topics::delete(self.node(), topic.id, self.time_left()).await
    }

    /// DeleteRecords for one partition; answers where the source's log begins now. Ours follows by the next fetch.
    ///
    /// # Errors
    /// The source's refusal, or REQUEST_TIMED_OUT.
    pub async fn delete_records(&self, index: i32, offset: i64) -> Result<i64, Refusal> {
        let listing = self.listing().await?;
        let log = listing.topic(&self.name).map(|listed| Log::there(&self.source, &self.name, listed, index));
        let Some(Ok(Log::There(_, place))) = log else {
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
            .with_timeout_ms(ask::change_timeout_ms());
        let response = self.source.ask(place.leader, &request, i16::MAX).await;
        let answer =
            response.and_then(|response| only(only(response.topics)?.partitions)).map_err(refusal)?;
        check(answer.error_code, None, &self.name).map(|()| answer.low_watermark).map_err(refusal)
    }

    /// Changes settings as `changes` derives from those that the topic has at the source; answers the changes.
    ///
    /// # Errors
    /// The source's refusal, or REQUEST_TIMED_OUT.
    pub async fn alter(
        &self,
        changes: impl FnOnce(&Config) -> Result<ConfigChanges, Refusal>,
        validate_only: bool,
    ) -> Result<ConfigChanges, Refusal> {
        self.listing().await?;
        let mut theirs = ask::settings_of(&self.source, &self.name).await.map_err(refusal)?;
        let changes = changes(&theirs.own())?;
        ask::alter_settings(&self.source, &self.name, (&theirs, &changes), validate_only)
            .await
            .map_err(refusal)?;
        if validate_only {
            return Ok(changes);
        }
        self.follow(1).await?;
        while !self.time_left().is_zero() {
            theirs = ask::settings_of(&self.source, &self.name).await.map_err(refusal)?;
            if let Some(topic) = self.node().view().image.topic(&self.name).filter(|_| theirs.shows(&changes))
            {
                match settings_changes(self.node(), topic, &theirs) {
                    (left, _) if left.is_empty() => return Ok(changes),
                    (left, _) => self.node().control.alter_topic(&self.name, left).await?,
                }
            }
            sleep(LOOKS).await;
        }
        Err(late(&self.name))
    }
}
