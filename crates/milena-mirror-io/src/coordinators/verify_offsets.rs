//! Stops copying committed offsets if the source's log is no longer the log that this cluster mirrored. Topic
//! ids do not reveal such a replacement if the source has no topic ids, or if it kept its metadata but lost
//! its disks.

use std::collections::BTreeSet;

use milena_admin::Topics;
use milena_coordinators::groups::OffsetChange;
use milena_mirror::{coordinators::TopicPartition, topics::Listing};

use super::{follow::Unfinished, follow_groups::Group, link::CoordinatorLink};
use crate::topics::{follow::run_concurrently, logs::Log};

impl CoordinatorLink {
    /// Removes from `changed` the offset changes that are unsafe to copy from the source. A change that moves
    /// a committed offset back or deletes it is kept only if a comparison shows that the local log matches
    /// the source's.
    ///
    /// # Errors
    /// Fails if some changes were removed because that comparison failed.
    pub(crate) async fn verify_offsets(
        &self,
        changed: &mut [(&Group, Vec<OffsetChange>)],
    ) -> Result<(), Unfinished> {
        let (image, plan, mut rewound) = (self.image(), self.mirror.plan(), BTreeSet::new());
        for (group, changes) in changed.iter_mut() {
            changes.retain(|change| {
                image.topic(&change.topic).is_some_and(|topic| {
                    let state = topic.partition(change.partition);
                    state.is_some_and(|state| state.mirror.is_some())
                        && !plan.diverged.contains(topic.id, change.partition)
                })
            });
            for change in changes.iter() {
                let place = (change.topic.clone(), change.partition);
                let here = group.offsets.get(&place).map(|known| known.value.offset);
                if here > change.value.as_ref().map(|value| value.offset) {
                    rewound.insert(place);
                }
            }
        }
        if rewound.is_empty() {
            return Ok(());
        }
        let verified = self.matching_logs(&rewound).await.unwrap_or_default();
        rewound.retain(|place| !verified.contains(place));
        for (_, changes) in changed.iter_mut() {
            changes.retain(|change| !rewound.contains(&(change.topic.clone(), change.partition)));
        }
        rewound.first().map_or(Ok(()), |(topic, index)| {
            Err(Unfinished::because(format!(
                "committed offsets for {topic}-{index} moved back at the source. They are not copied, \
                 because the source's log could not be verified to match the local log"
            )))
        })
    }

    /// Compares the local log of each partition in `places` with the source's. Returns the partitions for
    /// which the comparison did not rule out that the local log is a prefix of the source's.
    async fn matching_logs(
        &self,
        places: &BTreeSet<TopicPartition>,
    ) -> milena_admin::Result<BTreeSet<TopicPartition>> {
        let mut names: Vec<&str> = places.iter().map(|(topic, _)| &**topic).collect();
        names.dedup();
        let source = self.mirror.source().await?;
        let listing = Listing::of(&source.metadata(&Topics::Named(&names)).await?);
        let (view, peers) = (self.relay.node.view(), self.relay.coordinators.peers());
        let mut jobs = Vec::new();
        for place @ (name, index) in places {
            let Some((here, there)) = view.image.topic(name).zip(listing.topic(name)) else { continue };
            let own = view.hosted.partition(here.id, *index).map(|own| &**own);
            if let (Ok(ours), Ok(theirs)) =
                (Log::in_this_cluster(peers, here, *index, own), Log::at_source(&source, name, there, *index))
            {
                jobs.push(async move {
                    ours.compare_with(theirs).await.ok()?.logs.may_be_prefix().then(|| place.clone())
                });
            }
        }
        Ok(run_concurrently(jobs).await.into_iter().flatten().collect())
    }
}
