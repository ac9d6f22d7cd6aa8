//! Warns about config changes that would delete records, and estimates how many.
//!
//! `layers` resolves a topic's configs before and after a change, `rule` decides which records are at risk,
//! and `report` words the result. These are pure. This module and `measure` send the requests.

mod layers;
mod measure;
mod report;
mod rule;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use jiff::Timestamp;
use kafka_protocol::{
    messages::{
        DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource,
        describe_configs_response::DescribeConfigsResult,
    },
    protocol::StrBytes,
};
use tokio::time::{Instant, timeout_at};

use self::{
    layers::{ConfigChange, Key, Layers},
    measure::PartitionAtRisk,
    report::Report,
};
use crate::{Cluster, ConfigResource, Error, Resource, Result, Topic};

/// Maximum number of topics per DescribeConfigs request, which bounds the broker's memory for the response.
const TOPICS_PER_REQUEST: usize = 200;

/// Bounds of the time allowed for an estimate.
const MIN_WAIT: Duration = Duration::from_secs(5);
const MAX_WAIT: Duration = Duration::from_secs(600);

/// The time at which the estimate stops waiting for brokers.
#[derive(Clone, Copy)]
struct Deadline(Instant);

impl Deadline {
    fn after(wait: Duration) -> Deadline {
        Deadline(Instant::now() + wait)
    }

    async fn run<T>(self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let late = || Error::Setting("a broker did not respond in time".to_owned());
        if Instant::now() >= self.0 {
            return Err(late());
        }
        timeout_at(self.0, request).await.map_err(|_| late())?
    }
}

impl Cluster {
    /// Returns warnings that say about how many records the changes would delete. It changes nothing.
    ///
    /// The estimate stops after 5 seconds, or a sixth of [`Config::patience`](crate::Config::patience) if that
    /// is longer. An amount that cannot be estimated causes a warning too.
    ///
    /// # Errors
    /// Fails if there are warnings and the cluster would reject the changes.
    pub async fn deletion_warnings(
        &self,
        resource: &ConfigResource,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Vec<String>> {
        let Some(change) = ConfigChange::new(resource, changes) else { return Ok(Vec::new()) };
        let wait = (self.config().patience / 6).clamp(MIN_WAIT, MAX_WAIT);
        let estimate = Estimate { cluster: self, resource, change, wait, deadline: Deadline::after(wait) };
        // Boxed, so that each caller does not compile its own copy.
        let warnings: BoxFuture<'_, _> = Box::pin(estimate.warnings());
        let warnings = warnings.await.unwrap_or_else(|error| vec![report::unchecked("records", &error)]);
        if warnings.is_empty() {
            return Ok(warnings);
        }
        match Deadline::after(wait / 5).run(self.alter_configs(resource, changes, true)).await {
            Err(error @ Error::Refused { .. }) => Err(error),
            _ => Ok(warnings),
        }
    }
}

/// The estimate for one change.
struct Estimate<'a> {
    cluster: &'a Cluster,
    resource: &'a ConfigResource,
    change: ConfigChange,
    /// The time allowed for the whole estimate.
    wait: Duration,
    deadline: Deadline,
}

impl Estimate<'_> {
    async fn warnings(&self) -> Result<Vec<String>> {
        let Estimate { cluster, deadline, .. } = *self;
        let brokers: BTreeSet<i32> = match self.resource {
            ConfigResource::Topic(name) => {
                let topic = match deadline.run(cluster.topic(name)).await {
                    Ok(topic) => topic,
                    // A user who may alter configs may not be allowed to describe the topic.
                    Err(_) if self.is_harmless_by_configs().await => return Ok(Vec::new()),
                    Err(error) => return Err(error),
                };
                let brokers = topic.partitions.iter().flat_map(|it| &it.replicas).copied().collect();
                return self.topic_warnings(&[topic], &self.defaults(&brokers).await?).await;
            }
            ConfigResource::Broker(id) => BTreeSet::from([*id]),
            _ => deadline.run(cluster.brokers()).await?.iter().map(|broker| broker.id).collect(),
        };
        let defaults = self.defaults(&brokers).await?;
        let mut warnings = self.recovery_warnings(&defaults).await?;
        if defaults.len() < brokers.len() || defaults.values().any(|it| self.change.may_tighten(it)) {
            let topics = deadline.run(cluster.topics()).await?;
            let hides_topics = deadline.run(async { Ok(cluster.hides_topics().await) }).await?;
            warnings.extend(self.topic_warnings(&topics, &defaults).await?);
            if hides_topics {
                warnings.push(report::unchecked("records in other topics", &"ACLs hide them from you"));
            }
        }
        Ok(warnings)
    }

    /// Returns whether the topic's configs alone show that the change deletes nothing.
    async fn is_harmless_by_configs(&self) -> bool {
        let results = self.deadline.run(self.describe(None, std::slice::from_ref(self.resource))).await;
        let own = results.ok().and_then(|results| Layers::of_topic(results.first()?).ok());
        own.is_some_and(|own| self.change.risks(&own, &own).is_empty())
    }

    /// Reads the defaults of each broker. Omits brokers that fail or are slow, unless the change is for that
    /// broker.
    async fn defaults(&self, brokers: &BTreeSet<i32>) -> Result<BTreeMap<i32, Layers>> {
        let is_required = matches!(self.resource, ConfigResource::Broker(_));
        let deadline = match is_required {
            true => self.deadline,
            false => Deadline(self.deadline.0.min(Deadline::after(self.wait / 3).0)),
        };
        let requests: Vec<_> = brokers.iter().map(|id| deadline.run(self.defaults_of(*id))).collect();
        let responses = join_all(requests).await;
        let found = brokers.iter().zip(responses).filter(|(_, layers)| is_required || layers.is_ok());
        found.map(|(id, layers)| Ok((*id, layers?))).collect()
    }

    async fn defaults_of(&self, broker: i32) -> Result<Layers> {
        let missing = || Error::Missing(Resource::Other(format!("config of broker {broker}")));
        // A topic's description includes the broker's defaults, and needs no permission on the cluster.
        if matches!(self.resource, ConfigResource::Topic(_)) {
            let results = self.describe(Some(broker), std::slice::from_ref(self.resource)).await?;
            let layers = Layers::of_topic(results.first().ok_or_else(missing)?)?;
            if self.change.policies(&layers, &layers).is_some() {
                return Ok(layers);
            }
        }
        let results = self.describe(Some(broker), &[ConfigResource::Broker(broker)]).await?;
        Layers::of_broker(results.first().ok_or_else(missing)?)
    }

    async fn describe(
        &self,
        broker: Option<i32>,
        resources: &[ConfigResource],
    ) -> Result<Vec<DescribeConfigsResult>> {
        let wanted = |resource: &ConfigResource| {
            let keys = layers::config_names(resource).into_iter().map(StrBytes::from_static_str);
            DescribeConfigsResource::default()
                .with_resource_type(resource.kind())
                .with_resource_name(resource.name())
                .with_configuration_keys(Some(keys.collect()))
        };
        let request = DescribeConfigsRequest::default()
            .with_resources(resources.iter().map(wanted).collect())
            .with_include_synonyms(true);
        let response = match broker {
            Some(broker) => self.cluster.ask(broker, &request, i16::MAX).await?,
            None => self.cluster.ask_any(&request, i16::MAX).await?,
        };
        Ok(response.results)
    }

    async fn topic_warnings(
        &self,
        topics: &[Topic],
        defaults: &BTreeMap<i32, Layers>,
    ) -> Result<Vec<String>> {
        let (mut report, mut by_leader) = (Report::default(), BTreeMap::<_, Vec<_>>::new());
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let resources: Vec<_> =
                topics.iter().map(|topic| ConfigResource::Topic(topic.name.clone())).collect();
            let results = self.deadline.run(self.describe(None, &resources)).await?;
            for topic in topics {
                let result = results.iter().find(|result| result.resource_name.as_str() == topic.name);
                let result = result.ok_or_else(|| Error::Missing(Resource::Topic(topic.name.to_string())));
                match result.and_then(Layers::of_topic) {
                    Ok(own) => self.add_partitions_at_risk(topic, &own, defaults, &mut by_leader),
                    Err(error) => report.add_unchecked(&topic.name, &error),
                }
            }
        }
        let requests: Vec<_> = by_leader
            .iter_mut()
            .map(|(leader, partitions)| measure::measure(self.cluster, *leader, partitions, self.deadline))
            .collect();
        join_all(requests).await;
        for partition in by_leader.values().flatten() {
            for risk in &partition.risks {
                report.add(partition.topic, *risk, &partition.log, partition.error.as_ref());
            }
        }
        Ok(report.warnings())
    }

    fn add_partitions_at_risk<'t>(
        &self,
        topic: &'t Topic,
        own: &Layers,
        defaults: &BTreeMap<i32, Layers>,
        by_leader: &mut BTreeMap<Option<i32>, Vec<PartitionAtRisk<'t>>>,
    ) {
        for partition in &topic.partitions {
            // Followers count too, because each applies its own broker's defaults and may become the leader.
            let risks = (partition.leader.iter().chain(&partition.replicas))
                .filter(|id| !matches!(self.resource, ConfigResource::Broker(only) if only != *id))
                .map(|id| self.change.risks(own, defaults.get(id).unwrap_or(own)))
                .find(|risks| !risks.is_empty());
            if let Some(risks) = risks {
                let at_risk = PartitionAtRisk::new(&topic.name, partition.partition, risks);
                by_leader.entry(partition.leader).or_default().push(at_risk);
            }
        }
    }

    /// Warns if soft-deleted topics or restore points would expire earlier.
    async fn recovery_warnings(&self, defaults: &BTreeMap<i32, Layers>) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        if let Some(limit) = self.change.lowered(Key::SoftDeleteMs, defaults) {
            let topics = self.deadline.run(self.cluster.deleted_topics()).await?;
            let expiring = rule::expiring_topics(&topics, limit, Timestamp::now().as_millisecond());
            warnings.extend(report::soft_deleted(limit, &expiring));
        }
        warnings.extend(self.change.lowered(Key::BackupMs, defaults).map(report::restore_points));
        Ok(warnings)
    }
}
