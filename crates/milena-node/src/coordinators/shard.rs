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
use milena_replicas::{Partition, Produced};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};
use tracing::warn;

use super::{EffectsOf, HostedMachine, clock, writer};
use crate::memory::StateMemory;

/// The coordinator of one partition, while this broker leads it.
pub struct Shard<M: HostedMachine> {
    /// The partition whose records it keeps.
    pub partition: Arc<Partition>,
    /// The leader epoch that this shard lives in.
    pub leader_epoch: i32,
    state: Mutex<State<M>>,
    /// Held while records are appended, so that they reach the log in the order of their ids.
    appending: Mutex<()>,
    /// Whether its log could not be read when that was last tried.
    unreadable: AtomicBool,
    /// Itself, for work that comes back to it.
    me: Weak<Shard<M>>,
    /// Wakes the shard's task: something is due earlier, or an append has to be waited for.
    wake: Notify,
    /// Wakes the task that sends markers.
    pub news: Notify,
}

/// What the shard's lock guards. Nothing is read or written while it is held.
enum State<M> {
    Loading,
    Active(Box<Active<M>>),
    Closed,
}

struct Active<M> {
    machine: M,
    /// The part of its budget that `machine` uses.
    memory: StateMemory,
    /// Writes that nobody has begun to append.
    outbox: VecDeque<Write>,
    /// Whether those wait for more replicas to be in sync.
    is_held_up: bool,
    /// Writes that are appended, but not below the high watermark yet.
    unreplicated: VecDeque<Appended>,
    /// Until when the shard's task sleeps.
    sleeps_until_ms: i64,
}

/// A write in the log.
struct Appended {
    id: WriteId,
    base_offset: i64,
    produced: Produced,
}

impl<M: HostedMachine> Shard<M> {
    /// A shard whose log has not been read yet.
    pub fn new(partition: Arc<Partition>, leader_epoch: i32) -> Arc<Shard<M>> {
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

    /// Does what takes long in a thread of its own, and hands what comes of it to the state machine.
    pub fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        done: impl FnOnce(&mut M, T, i64, &mut EffectsOf<M>) + Send + 'static,
    ) {
        let me = self.me.clone();
        spawn_blocking(move || {
            let result = work();
            if let Some(shard) = me.upgrade() {
                // Without its state no client waits for this.
                let _ = shard.act(|machine, now_ms, effects| done(machine, result, now_ms, effects));
            }
        });
    }

    /// Begins to serve; false if it was closed meanwhile.
    pub fn activate(&self, machine: M, effects: EffectsOf<M>) -> bool {
        let mut state = self.state.lock();
        if !matches!(*state, State::Loading) {
            return false;
        }
        *state = State::Active(Box::new(Active {
            machine,
            memory: StateMemory::new(M::BUDGET),
            outbox: VecDeque::new(),
            is_held_up: false,
            unreplicated: VecDeque::new(),
            sleeps_until_ms: i64::MIN,
        }));
        drop(state);
        // What followed from loading is dealt with as if a request had caused it.
        let _ = self.act(|_, _, out| *out = effects);
        true
    }

    /// Notes that the log cannot be read.
    pub fn mark_unreadable(&self) {
        self.unreadable.store(true, Ordering::Relaxed);
    }

    /// Whether the log could not be read when that was last tried.
    pub fn is_unreadable(&self) -> bool {
        self.unreadable.load(Ordering::Relaxed)
    }

    /// Whether the log has been read, and the shard serves.
    pub fn is_loaded(&self) -> bool {
        matches!(*self.state.lock(), State::Active(_))
    }

    /// Whether it has stopped serving for good.
    pub fn is_closed(&self) -> bool {
        matches!(*self.state.lock(), State::Closed)
    }

    /// Whether this broker still leads the partition in this shard's leader epoch.
    pub fn is_current(&self) -> bool {
        self.partition.is_leader() && self.partition.state().leader_epoch == self.leader_epoch
    }

    /// Stops serving. Clients that wait are told to look for the new coordinator. When this returns, the shard appends
    /// nothing any more.
    pub fn close(&self) {
        self.unload(State::Closed, Unavailable::Elsewhere);
        drop(self.appending.lock());
    }

    /// Drops the state, sends everyone that waits away, and has the shard's task look what is next.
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

    /// Looks at the coordinator; false while it is being loaded.
    pub fn look(&self, look: impl FnOnce(&M)) -> bool {
        match &*self.state.lock() {
            State::Active(active) => look(&active.machine),
            State::Loading => return false,
            State::Closed => {}
        }
        true
    }

    /// Puts other settings in force.
    pub fn set_config(&self, config: Arc<M::Config>) {
        if let State::Active(active) = &mut *self.state.lock() {
            active.machine.set_config(config);
        }
    }

    /// Lets the coordinator do something, and does what follows from it.
    ///
    /// # Errors
    /// The shard is closed, or is being loaded anew.
    pub fn act<T>(&self, action: impl FnOnce(&mut M, i64, &mut EffectsOf<M>) -> T) -> Result<T, Unavailable> {
        let (result, has_writes) =
            self.step(|active, now_ms, effects| action(&mut active.machine, now_ms, effects))?;
        if has_writes {
            self.write_queued_records();
        }
        Ok(result)
    }

    /// One step under the lock; answers are given after it. Says, too, whether something waits to be written.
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
            active.machine.set_doubted(clock::doubted_ms(ahead_ms));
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
            // A client that has gone away needs no answer.
            let _ = token.send(response);
        }
        M::happened(self, effects.events);
        if effects.is_unwritable {
            self.refused("its format cannot hold it");
        }
        Ok(result)
    }

    /// Appends what waits to be written. The thread that holds the lock appends for all.
    fn write_queued_records(&self) {
        loop {
            let Some(appending) = self.appending.try_lock() else { return };
            while let Some(writes) = self.next_writes() {
                match writer::write_records(&self.partition, self.leader_epoch, &writes) {
                    Ok(produced) => self.appended(&writes, produced),
                    Err(error) if error.code == ResponseError::NotEnoughReplicas => self.hold_up(writes),
                    Err(error) => self.refused(error),
                }
            }
            drop(appending);
            // Another thread may have come between the last check and the release, and left its writes to this one.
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

    /// Too few replicas are in sync: these writes wait for more.
    fn hold_up(&self, writes: Vec<Write>) {
        if let State::Active(active) = &mut *self.state.lock() {
            writes.into_iter().rev().for_each(|write| active.outbox.push_front(write));
            active.is_held_up = true;
        }
    }

    /// Appends what was held up, if enough replicas are in sync again.
    pub fn go_on(&self) {
        match &mut *self.state.lock() {
            State::Active(active) if active.is_held_up && self.partition.has_enough_in_sync() => {
                active.is_held_up = false;
            }
            _ => return,
        }
        self.write_queued_records();
    }

    /// A record is not in the log, but its effects are in the state: that is dropped, to be loaded anew.
    fn refused(&self, error: impl std::fmt::Display) {
        if !self.is_current() {
            return self.unload(State::Closed, Unavailable::Elsewhere);
        }
        warn!(partition = %self.partition.name(), %error, "a record was refused; {} are loaded anew", M::SUBJECT);
        self.unload(State::Loading, Unavailable::NotAvailable);
    }

    /// Looks after deadlines and replication until the shard is closed or has to be loaded anew.
    pub async fn run(&self) {
        loop {
            let Some((until_ms, waits_for)) = self.next_wait() else { return };
            tokio::select! {
                () = self.wake.notified() => {}
                () = sleep(clock::until(until_ms)) => {
                    let _ = self.act(|machine, now_ms, effects| machine.tick(now_ms, effects));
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

    /// Until when to sleep, and what to wait for meanwhile; nothing without a state.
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

    /// Ends when the high watermark has passed an append; never, if there is nothing to wait for or another broker may have
    /// led: what becomes of the append is then known to the next coordinator alone.
    async fn replicated(&self, waits_for: Option<Produced>) {
        let Some(produced) = waits_for else { return std::future::pending().await };
        if self.partition.replicated(&produced).await.is_err() {
            std::future::pending().await
        }
    }
}

impl<M: HostedMachine> Active<M> {
    /// Whether something can be appended now.
    fn has_writes(&self) -> bool {
        !self.outbox.is_empty() && !self.is_held_up
    }

    /// Tells the state machine of every write that is committed, in order. Of those of a deposed leader none is known to be.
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
