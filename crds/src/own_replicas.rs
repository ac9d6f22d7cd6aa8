//! The KafkaTopic annotation that lists partitions whose replica count differs from the topic's because of a
//! manual assignment. The operator does not change the replica count of these partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use crate::moves::Moves;
use crate::names;
use crate::topic::MAX_PARTITIONS;

/// Maximum length of the annotation value in bytes, which is Kubernetes' limit for annotations.
const MAX_TEXT: usize = 256 * 1024;

/// The partitions of a topic whose number of replicas differs from the KafkaTopic's `spec.replicas`.
///
/// The text form is `REPLICAS=PARTITION,PARTITION`. For example, `2=0,7` means that `spec.replicas` was 2
/// when the list was written, and that partitions 0 and 7 have a different number of replicas. When
/// `spec.replicas` changes, the list becomes obsolete and the new value applies to all partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnReplicas {
    /// The topic's `spec.replicas` at the time that `partitions` was written to the KafkaTopic's annotation.
    pub asked: i32,
    /// The partitions whose replica count differs from the topic's `spec.replicas`.
    pub partitions: BTreeSet<i32>,
}

/// The error for text that cannot be parsed as [`OwnReplicas`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected REPLICAS=PARTITION,PARTITION,... (the topic's spec.replicas, then the partitions that have a \
     different number of replicas), got {0:?}"
)]
pub struct ParseOwnReplicasError(String);

impl OwnReplicas {
    /// Reads the partitions with a custom replica count from a KafkaTopic's annotations. The result is empty
    /// if the annotation was written for another `spec.replicas` than `requested`.
    #[must_use]
    pub fn of(annotations: Option<&BTreeMap<String, String>>, requested: i32) -> Self {
        let text = annotations.and_then(|all| all.get(names::OWN_REPLICAS));
        let read = text.and_then(|text| text.parse::<Self>().ok()).filter(|own| own.asked == requested);
        read.unwrap_or(Self { asked: requested, partitions: BTreeSet::new() })
    }

    /// Updates the list for the replica assignment `placed`: adds the partitions whose new replica count
    /// differs from `spec.replicas`, and removes those whose count now equals it.
    #[must_use]
    pub fn with(mut self, placed: &Moves) -> Self {
        for (partition, replicas) in &placed.0 {
            if i32::try_from(replicas.len()) == Ok(self.asked) {
                self.partitions.remove(partition);
            } else {
                self.partitions.insert(*partition);
            }
        }
        self
    }

    /// Returns the annotation value, or `None` if the set is empty.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        (!self.partitions.is_empty()).then(|| self.to_string())
    }
}

impl fmt::Display for OwnReplicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partitions: Vec<String> = self.partitions.iter().map(i32::to_string).collect();
        write!(f, "{}={}", self.asked, partitions.join(","))
    }
}

impl FromStr for OwnReplicas {
    type Err = ParseOwnReplicasError;

    fn from_str(text: &str) -> Result<Self, ParseOwnReplicasError> {
        let read = || {
            let (requested, partitions) = text.split_once('=').filter(|_| text.len() <= MAX_TEXT)?;
            let partition =
                |text: &str| text.trim().parse().ok().filter(|number| (0..MAX_PARTITIONS).contains(number));
            let partitions = partitions.split(',').map(partition).collect::<Option<_>>()?;
            Some(Self { asked: requested.trim().parse().ok()?, partitions })
        };
        read().ok_or_else(|| ParseOwnReplicasError(text.chars().take(100).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn annotations(text: &str) -> BTreeMap<String, String> {
        [(names::OWN_REPLICAS.to_owned(), text.to_owned())].into()
    }

    #[test]
    fn text_round_trips() {
        let own = OwnReplicas { asked: 2, partitions: [0, 7].into() };
        assert_eq!(own.to_string(), "2=0,7");
        assert_eq!(own.to_string().parse(), Ok(own.clone()));
        assert_eq!(OwnReplicas::of(Some(&annotations(" 2 = 7, 0")), 2), own);
    }

    #[test]
    fn invalid_or_outdated_annotation_is_ignored() {
        for (text, requested) in [("2=0,7", 3), ("2", 2), ("2=", 2), ("2=-1", 2), ("2=10000", 2), ("x=1", 2)]
        {
            assert_eq!(OwnReplicas::of(Some(&annotations(text)), requested).text(), None, "{text}");
        }
        assert_eq!(OwnReplicas::of(None, 1).text(), None);
        assert!("9".repeat(1000).parse::<OwnReplicas>().unwrap_err().to_string().len() < 250);
    }

    #[test]
    fn partition_with_the_topic_replica_count_is_removed() {
        let own = OwnReplicas { asked: 2, partitions: [0, 7].into() };
        let placed = Moves([(0, vec![1, 2]), (3, vec![1]), (4, vec![2, 1])].into());
        assert_eq!(own.clone().with(&placed).text().as_deref(), Some("2=3,7"));
        assert_eq!(own.with(&Moves([(0, vec![1, 2]), (7, vec![2, 1])].into())).text(), None);
    }
}
