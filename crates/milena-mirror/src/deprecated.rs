//! Deprecated names of renamed items. Each module here is re-exported by the module of the same name.

pub mod coordinators {
    use milena_coordinators::groups::log::OffsetValue;

    use crate::coordinators::{LocalOffsets, SourceOffsets, Stage, TopicPartition, offsets_to_write_back};

    /// Deprecated name of [`LocalOffsets`].
    #[deprecated(note = "renamed to `LocalOffsets`")]
    pub type Known = LocalOffsets;

    /// Deprecated name of [`SourceOffsets`].
    #[deprecated(note = "renamed to `SourceOffsets`")]
    pub type Theirs = SourceOffsets;

    /// Deprecated name of [`TopicPartition`].
    #[deprecated(note = "renamed to `TopicPartition`")]
    pub type Place = TopicPartition;

    /// Former name of `ProducerAction`.
    #[deprecated(note = "renamed to `ProducerAction`")]
    pub use crate::coordinators::ProducerAction as Succession;

    /// Deprecated name of [`offsets_to_write_back`].
    #[deprecated(note = "renamed to `offsets_to_write_back`")]
    pub fn offsets_to_return<'a>(
        known: &'a LocalOffsets,
        theirs: &'a SourceOffsets,
    ) -> impl Iterator<Item = (&'a TopicPartition, &'a OffsetValue)> {
        offsets_to_write_back(known, theirs)
    }

    impl Stage {
        /// Deprecated name of [`Self::accepts_source_state`].
        #[deprecated(note = "renamed to `accepts_source_state`")]
        pub fn takes_copies(self) -> bool {
            self.accepts_source_state()
        }
    }
}

pub mod records {
    #[doc(hidden)]
    pub use crate::records::LocalLog as OwnLog;
    use crate::records::{
        Cursor, EndOffsets, Fault, FetchedPartition, Fingerprint, LagClock, LocalLog, NewBatches, Step,
    };

    /// Deprecated name of [`FetchedPartition`].
    #[deprecated(note = "renamed to `FetchedPartition`")]
    pub type Answer<'a> = FetchedPartition<'a>;

    /// Deprecated name of [`NewBatches`].
    #[deprecated(note = "renamed to `NewBatches`")]
    pub type Taken = NewBatches;

    /// Deprecated name of [`EndOffsets`].
    #[deprecated(note = "renamed to `EndOffsets`")]
    pub type Ends = EndOffsets;

    /// Former name of `SourceWriteCheck`.
    #[deprecated(note = "renamed to `SourceWriteCheck`")]
    pub use crate::records::SourceWriteCheck as Sighting;

    impl Cursor {
        /// Deprecated name of [`Self::request_check`].
        #[deprecated(note = "renamed to `request_check`")]
        pub fn doubt(&mut self) {
            self.request_check()
        }

        /// Deprecated name of [`Self::on_response`].
        #[deprecated(note = "renamed to `on_response`")]
        pub fn on_answer(&mut self, response: &FetchedPartition<'_>, log: &dyn LocalLog) -> Step {
            self.on_response(response, log)
        }
    }

    impl LagClock {
        /// Deprecated name of [`Self::on_response`].
        #[deprecated(note = "renamed to `on_response`")]
        pub fn on_answer(
            &mut self,
            position: i64,
            source_end: i64,
            record_age: Option<i64>,
            heard_before: i64,
            now: i64,
        ) {
            self.on_response(position, source_end, record_age, heard_before, now)
        }
    }

    impl Fault {
        /// Deprecated name of [`Self::is_transient`].
        #[deprecated(note = "renamed to `is_transient`")]
        pub fn may_pass(&self) -> bool {
            self.is_transient()
        }

        /// Deprecated name of [`Self::reason_and_message`].
        #[deprecated(note = "renamed to `reason_and_message`")]
        pub fn words(&self) -> (&'static str, String) {
            self.reason_and_message()
        }
    }

    impl Fingerprint {
        /// Deprecated name of [`Self::end_of_direct_writes`].
        #[deprecated(note = "renamed to `end_of_direct_writes`")]
        pub fn end_of_others(records: &[u8], proxied: &[Fingerprint]) -> Option<i64> {
            Self::end_of_direct_writes(records, proxied)
        }
    }
}

pub mod topics {
    use milena_crds::mirror::{MirrorIssue, MirrorPlan};

    #[doc(hidden)]
    pub use crate::topics::{acls as rights, configs as settings, describe_acls_v0 as first_acls};
    use crate::topics::{blocking_trouble, limit_per_reason, selects_topic, warning_trouble};

    /// Deprecated name of [`selects_topic`].
    #[deprecated(note = "renamed to `selects_topic`")]
    pub fn is_taken_by(plan: &MirrorPlan, name: &str) -> bool {
        selects_topic(plan, name)
    }

    /// Deprecated name of [`blocking_trouble`].
    #[deprecated(note = "renamed to `blocking_trouble`")]
    pub fn stopping(reason: &str, message: String) -> MirrorIssue {
        blocking_trouble(reason, message)
    }

    /// Deprecated name of [`warning_trouble`].
    #[deprecated(note = "renamed to `warning_trouble`")]
    pub fn told(reason: &str, message: String) -> MirrorIssue {
        warning_trouble(reason, message)
    }

    /// Deprecated name of [`limit_per_reason`].
    #[deprecated(note = "renamed to `limit_per_reason`")]
    pub fn shorten(troubles: Vec<MirrorIssue>) -> Vec<MirrorIssue> {
        limit_per_reason(troubles)
    }
}

pub mod claims {
    use crate::topics::claims::LogEnds;

    /// Deprecated name of [`LogEnds`].
    #[deprecated(note = "renamed to `LogEnds`")]
    pub type Logs = LogEnds;
}

pub mod configs {
    use milena_crds::settings::Config;

    #[doc(hidden)]
    pub use crate::topics::configs::SourceConfigs as SourceSettings;
    use crate::topics::configs::{SourceConfig, fallback_config};

    /// Deprecated name of [`SourceConfig`].
    #[deprecated(note = "renamed to `SourceConfig`")]
    pub type SourceSetting = SourceConfig;

    /// Deprecated name of [`fallback_config`].
    #[deprecated(note = "renamed to `fallback_config`")]
    pub fn cautious() -> Config {
        fallback_config()
    }
}

pub mod deletions {
    use kafka_protocol::messages::MetadataResponse;
    use milena_control::cluster::Topic;

    use crate::topics::deletions::{SourceTopicState, source_topic_state};

    /// Former name of `SourceTopicState`.
    #[deprecated(note = "renamed to `SourceTopicState`")]
    pub use crate::topics::deletions::SourceTopicState as Fate;

    /// Deprecated name of [`source_topic_state`].
    #[deprecated(note = "renamed to `source_topic_state`")]
    pub fn fate_of(topic: &Topic, responses: &[Option<MetadataResponse>]) -> SourceTopicState {
        source_topic_state(topic, responses)
    }
}

pub mod describe_acls_v0 {
    #[doc(hidden)]
    pub use crate::topics::describe_acls_v0::{
        DescribeAclsV0Response as Rules, DescribeAllAclsV0 as AllRules,
    };
}

pub mod write_back {
    use crate::write_back::LogSlice;

    /// Former name of `LogMatch`.
    #[deprecated(note = "renamed to `LogMatch`")]
    pub use crate::write_back::LogMatch as Likeness;

    /// Deprecated name of [`LogSlice`].
    #[deprecated(note = "renamed to `LogSlice`")]
    pub type Piece<'a> = LogSlice<'a>;

    /// Former name of `WriteBackError`.
    #[deprecated(note = "renamed to `WriteBackError`")]
    pub use crate::write_back::WriteBackError as Unkept;
}
