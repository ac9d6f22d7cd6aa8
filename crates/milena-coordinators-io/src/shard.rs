//! The coordinator of one partition in one leader epoch.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use kafka_protocol::ResponseError;
use milena_coordinators::{Unavailable, Write, WriteId};
use milena_node::memory::StateMemory;
use milena_replicas::{Partition, Produced};
use milena_storage::StorageError;
use parking_lot::Mutex;
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};
use tracing::warn;

use super::{EffectsOf, HostedMachine, clock, writer};

/// The coordinator of one partition, while this broker leads it.
pub struct Shard<M: HostedMachine> {
    /// The partition that stores the coordinator's records.
    pub partition: Arc<Partition>,
    /// The leader epoch that this shard belongs to.
    pub leader_epoch: i32,
    state: Mutex<State<M>>,
    /// Lock that is held during an append, so that writes reach the log in the order of their `WriteId`s.
    appending: Mutex<()>,
    /// Whether the last attempt to read the log failed.
    unreadable: AtomicBool,
    /// A weak reference to this coordinator, through which background work delivers its result.
    me: Weak<Shard<M>>,
    /// Wakes the shard's task when a deadline moves earlier or an append awaits replication.
    wake: Notify,
    /// Wakes the background task that sends transaction markers or share coordinator requests.
    pub news: Notify,
}

/// The state under the shard's lock. No I/O happens while the lock is held.
enum State<M> {
    Loading,
    Active(Box<Active<M>>),
    Closed,
}

struct Active<M> {
    machine: M,
    /// The part of the memory budget that `machine` uses.
    memory: StateMemory,
    /// Writes that are waiting to be appended.
    outbox: VecDeque<Write>,
    /// Whether the writes in `outbox` must wait because the partition has too few in-sync replicas.
    is_blocked: bool,
    /// Writes that are appended, but not below the high watermark yet.
    unreplicated: VecDeque<Appended>,
    /// Time at which this coordinator's task next wakes up.
    sleeps_until_ms: i64,
}

/// A write that has been appended to the log and is waiting to be replicated.
struct Appended {
    id: WriteId,
    base_offset: i64,
    produced: Produced,
}

impl<M: HostedMachine> Shard<M> {
    /// Creates the coordinator of a partition, not loaded yet.
    pub(crate) fn new(partition: Arc<Partition>, leader_epoch: i32) -> Arc<Shard<M>> {
        Arc::new_cyclic(|me| Shard {
            partition,
            leader_epoch,
            state: Mutex::new(State::Loading),
            appending: Mutex::new(()),
            unreadable: AtomicBool::new(false),
            me: me.clone(),
            wake: Notify::new(),
            news: Notify::new(),
        })
    }

    /// Runs `work` on a blocking thread and passes its result to the state machine through `done`.
    pub(crate) fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        done: impl FnOnce(&mut M, T, i64, &mut EffectsOf<M>) + Send + 'static,
    ) {
        let me = self.me.clone();
        spawn_blocking(move || {
            let result = work();
            if let Some(shard) = me.upgrade() {
                // If the coordinator was unloaded, no client is waiting for the result.
                let _ = shard.act(|machine, now_ms, effects| done(machine, result, now_ms, effects));
            }
        });
    }

    /// Starts serving. Returns false if the coordinator was closed while it was loading.
    pub(crate) fn activate(&self, machine: M, effects: EffectsOf<M>) -> bool {
        let mut state = self.state.lock();
        if !matches!(*state, State::Loading) {
            return false;
        }
        *state = State::Active(Box::new(Active {
            machine,
            memory: StateMemory::new(M::BUDGET),
            outbox: VecDeque::new(),
            is_blocked: false,
            unreplicated: VecDeque::new(),
            sleeps_until_ms: i64::MIN,
        }));
        drop(state);
        // Loading can produce writes and events. Handle them in the same way as those that a request
        // produces.
        let _ = self.act(|_, _, out| *out = effects);
        true
    }

    /// Notes that loading failed because the coordinator's log cannot be read.
    pub(crate) fn mark_unreadable(&self) {
        self.unreadable.store(true, Ordering::Relaxed);
    }

    /// Returns whether the last attempt to read the log failed.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.unreadable.load(Ordering::Relaxed)
    }

    /// Returns whether the coordinator is loaded and serving.
    pub(crate) fn is_loaded(&self) -> bool {
        matches!(*self.state.lock(), State::Active(_))
    }

    /// Returns whether the coordinator has stopped permanently.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(*self.state.lock(), State::Closed)
    }

    /// Returns whether this broker still leads the partition in this coordinator's leader epoch.
    pub(crate) fn is_current(&self) -> bool {
        self.partition.is_leader() && self.partition.state().leader_epoch == self.leader_epoch
    }

    /// Stops serving and tells waiting clients to find the new coordinator. The shard appends nothing after
    /// this returns.
    pub(crate) fn close(&self) {
        self.unload(State::Closed, Unavailable::Elsewhere);
        drop(self.appending.lock());
    }

    /// Drops the state, fails all waiting requests, and wakes the shard's task.
    fn unload(&self, next: State<M>, why: Unavailable) {
        let mut state = self.state.lock();
        if matches!(*state, State::Closed) {
            return;
        }
        let before = std::mem::replace(&mut *state, next);
        drop(state);
        if let State::Active(active) = before {
            for (token, response) in active.machine.unload(why) {
                let _ = token.send(response);
            }
        }
        self.wake.notify_one();
    }

    /// Calls the closure `look` with the state machine if the coordinator is active. Returns false if it is
    /// still loading, and true if it is active or closed.
    pub fn look(&self, look: impl FnOnce(&M)) -> bool {
        match &*self.state.lock() {
            State::Active(active) => look(&active.machine),
            State::Loading => return false,
            State::Closed => {}
        }
        true
    }

    /// Applies a new config.
    pub(crate) fn set_config(&self, config: Arc<M::Config>) {
        if let State::Active(active) = &mut *self.state.lock() {
            active.machine.set_config(config);
        }
    }

    /// Runs `action` on the state machine and carries out its effects.
    ///
    /// # Errors
    /// The shard is closed or reloading.
    pub(crate) fn act<T>(
        &self,
        action: impl FnOnce(&mut M, i64, &mut EffectsOf<M>) -> T,
    ) -> Result<T, Unavailable> {
        let (result, has_writes) =
            self.step(|active, now_ms, effects| action(&mut active.machine, now_ms, effects))?;
        if has_writes {
            self.write_queued_records();
        }
        Ok(result)
    }

    /// Runs `action` under the lock and sends replies after releasing it. Also returns whether writes are
    /// pending.
    fn step<T>(
        &self,
        action: impl FnOnce(&mut Active<M>, i64, &mut EffectsOf<M>) -> T,
    ) -> Result<(T, bool), Unavailable> {
        let mut effects = EffectsOf::<M>::default();
        let result = {
            let mut state = self.state.lock();
            let active = match &mut *state {
                State::Active(active) => active,
                State::Loading => return Err(Unavailable::Loading),
                State::Closed => return Err(Unavailable::Elsewhere),
            };
            let ahead_ms = clock::ahead_ms();
            active.machine.set_ahead(ahead_ms);
            active.machine.set_doubted(clock::doubted_ms(ahead_ms, active.machine.retention_ms()));
            let result = action(active, clock::now_ms(), &mut effects);
            active.memory.set(active.machine.state_bytes());
            active.outbox.extend(effects.writes.drain(..));
            let result = (result, active.has_writes());
            if active.machine.next_deadline() < active.sleeps_until_ms {
                self.wake.notify_one();
            }
            result
        };
        for (token, response) in effects.replies {
            // The client may have disconnected.
            let _ = token.send(response);
        }
        M::handle_events(self, effects.events);
        if effects.is_unwritable {
            self.refused("the record cannot be encoded in the log format");
        }
        Ok(result)
    }

    /// Appends pending writes to the log. The thread that holds the append lock also appends the writes of
    /// other threads.
    fn write_queued_records(&self) {
        loop {
            let Some(appending) = self.appending.try_lock() else { return };
            while let Some(writes) = self.next_writes() {
                match writer::write_records(&self.partition, self.leader_epoch, &writes) {
                    Ok(produced) => self.appended(&writes, produced),
                    Err(error) if error.code == ResponseError::NotEnoughReplicas => {
                        self.requeue_writes(writes)
                    }
                    Err(error) => self.refused(error),
                }
            }
            drop(appending);
            // Another thread may have queued writes between the last check and the release of the lock.
            if !self.has_outbox() {
                return;
            }
        }
    }

    fn next_writes(&self) -> Option<Vec<Write>> {
        match &mut *self.state.lock() {
            State::Active(active) if active.has_writes() => writer::take(&mut active.outbox),
            _ => None,
        }
    }

    fn has_outbox(&self) -> bool {
        matches!(&*self.state.lock(), State::Active(active) if active.has_writes())
    }

    fn appended(&self, writes: &[Write], produced: Produced) {
        let committed = self.partition.committed_end(self.leader_epoch);
        let _ = self.step(|active, now_ms, effects| {
            let mut base_offset = produced.base_offset;
            for write in writes {
                active.unreplicated.push_back(Appended { id: write.id, base_offset, produced });
                let records = i64::try_from(write.records.len()).unwrap_or(i64::MAX);
                base_offset = base_offset.saturating_add(records);
            }
            active.acknowledge(committed, now_ms, effects);
            if !active.unreplicated.is_empty() {
                self.wake.notify_one();
            }
        });
    }

    /// Puts writes back at the front of the queue, and blocks appends until enough replicas are in sync.
    fn requeue_writes(&self, writes: Vec<Write>) {
        if let State::Active(active) = &mut *self.state.lock() {
            writes.into_iter().rev().for_each(|write| active.outbox.push_front(write));
            active.is_blocked = true;
        }
    }

    /// Appends blocked writes if enough replicas are in sync again.
    pub(crate) fn resume_writes(&self) {
        match &mut *self.state.lock() {
            State::Active(active) if active.is_blocked && self.partition.has_enough_in_sync() => {
                active.is_blocked = false;
            }
            _ => return,
        }
        self.write_queued_records();
    }

    /// Handles an append that the log rejected. The in-memory state already includes the rejected record, so
    /// it is dropped and reloaded from the log.
    fn refused(&self, error: impl std::fmt::Display) {
        if !self.is_current() {
            return self.unload(State::Closed, Unavailable::Elsewhere);
        }
        warn!(
            partition = %self.partition.name(),
            %error,
            "cannot append to the coordinator's log; reloading its {} from the log",
            M::SUBJECT
        );
        self.unload(State::Loading, Unavailable::NotAvailable);
    }

    /// Returns whether the log is closed for writing, as during a cluster's final restore point. Timers must not fire
    /// then, because each failed write reloads the coordinator, which interrupts the restore point.
    fn is_log_closed(&self) -> bool {
        matches!(self.partition.reader().check_writable(), Err(StorageError::Closed { .. }))
    }

    /// Fires the state machine's timers and tells it which writes have been replicated. Runs until the
    /// coordinator is closed or must be reloaded.
    pub(crate) async fn run(&self) {
        loop {
            let Some((until_ms, waits_for)) = self.next_wait() else { return };
            tokio::select! {
                () = self.wake.notified() => {}
                () = sleep(clock::until(until_ms)), if !self.is_log_closed() => {
                    if !self.is_log_closed() {
                        let _ = self.act(|machine, now_ms, effects| machine.tick(now_ms, effects));
                    }
                }
                () = self.replicated(waits_for) => {
                    let committed = self.partition.committed_end(self.leader_epoch);
                    let acknowledged = self.step(|active, now_ms, effects| {
                        active.acknowledge(committed, now_ms, effects);
                    });
                    if matches!(acknowledged, Ok(((), true))) {
                        self.write_queued_records();
                    }
                }
            }
        }
    }

    /// Returns the next deadline and the oldest unreplicated append, or `None` if the shard is not active.
    fn next_wait(&self) -> Option<(i64, Option<Produced>)> {
        match &mut *self.state.lock() {
            State::Active(active) => {
                active.sleeps_until_ms = active.machine.next_deadline();
                let waits_for = active.unreplicated.front().map(|appended| appended.produced);
                Some((active.sleeps_until_ms, waits_for))
            }
            State::Loading | State::Closed => None,
        }
    }

    /// Waits until the append `waits_for` is replicated, that is, below the high watermark. Waits forever if
    /// `waits_for` is `None`. Also waits forever if this broker may have lost leadership since the append,
    /// because only the partition's next coordinator can then tell whether the records survived.
    async fn replicated(&self, waits_for: Option<Produced>) {
        let Some(produced) = waits_for else { return std::future::pending().await };
        if self.partition.replicated(&produced).await.is_err() {
            std::future::pending().await
        }
    }
}

impl<M: HostedMachine> Active<M> {
    /// Returns whether any write can be appended now.
    fn has_writes(&self) -> bool {
        !self.outbox.is_empty() && !self.is_blocked
    }

    /// Tells the state machine, in order, about the writes below the offset `committed`. `committed` is
    /// `None` if this broker has lost leadership, and nothing is reported then.
    fn acknowledge(&mut self, committed: Option<i64>, now_ms: i64, effects: &mut EffectsOf<M>) {
        while let Some(appended) = self.unreplicated.front() {
            if committed.is_none_or(|end| appended.produced.last_offset >= end) {
                return;
            }
            let (id, base_offset) = (appended.id, appended.base_offset);
            self.unreplicated.pop_front();
            self.machine.written(id, base_offset, now_ms, effects);
        }
    }
}
