//! Former names of public methods.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::groups::consumer::Topics;
use crate::share_partition::SharePartition;
use crate::share_state::{Request, SharePartitionKey};
use crate::transactions::Marker;
use crate::{groups, share_state, transactions};

impl<R> groups::Coordinator<R> {
    /// Former name of [`Self::update_topics`].
    #[deprecated(note = "renamed to `update_topics`")]
    pub fn see_topics(&mut self, image_id: usize, topics: impl FnOnce() -> Arc<dyn Topics>) {
        self.update_topics(image_id, topics);
    }
}

impl<R> transactions::Coordinator<R> {
    /// Former name of [`Self::marker_written`].
    #[deprecated(note = "renamed to `marker_written`")]
    pub fn told(
        &mut self,
        id: &Arc<str>,
        marker: Marker,
        topic: &str,
        partitions: &BTreeSet<i32>,
        now_ms: i64,
        effects: &mut transactions::Effects<R>,
    ) {
        self.marker_written(id, marker, topic, partitions, now_ms, effects);
    }

    /// Former name of [`Self::retry_marker`].
    #[deprecated(note = "renamed to `retry_marker`")]
    pub fn lost(
        &mut self,
        id: &Arc<str>,
        marker: Marker,
        now_ms: i64,
        effects: &mut transactions::Effects<R>,
    ) {
        self.retry_marker(id, marker, now_ms, effects);
    }

    /// Former name of [`Self::wait_until_idle`].
    #[deprecated(note = "renamed to `wait_until_idle`")]
    pub fn wait_for_rest(&mut self, id: &str, token: R, now_ms: i64, effects: &mut transactions::Effects<R>) {
        self.wait_until_idle(id, token, now_ms, effects);
    }
}

impl<T> share_state::Coordinator<T> {
    /// Former name of [`Self::handle`].
    #[deprecated(note = "renamed to `handle`")]
    pub fn ask(
        &mut self,
        key: &SharePartitionKey,
        request: &Request,
        token: T,
        now_ms: i64,
        effects: &mut share_state::Effects<T>,
    ) {
        self.handle(key, request, token, now_ms, effects);
    }
}

impl SharePartition {
    /// Former name of [`Self::force_write`].
    #[deprecated(note = "renamed to `force_write`")]
    pub fn ask_for_write(&mut self) -> u64 {
        self.force_write()
    }
}
