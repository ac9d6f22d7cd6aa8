//! Simulated replication through object storage: ingress brokers, and a bucket that fails, loses objects and
//! returns wrong data. Each object holds one record, and each broker is in its own zone.

use milena_test_support::random::Random;

use super::log::Record;
use super::network::Message;
use super::rules::Broken;
use super::world::World;
use crate::{FollowerFetch, LeaderResponse, LogView, NextResponse, choose_ingress};

/// The location of a record in the bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reference {
    object: usize,
    checksum: u32,
}

/// A produce request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub partition: usize,
    pub value: u32,
    pub acks_all: bool,
    /// If set, the leader must read the value from the bucket.
    pub reference: Option<Reference>,
}

/// The messages that this transport adds.
#[derive(Clone, Debug)]
pub(crate) enum TransportMessage {
    /// From an ingress to the leader.
    Forward(Write),
    /// From a leader to the ingress, which must send the value.
    ForwardUnreadable(Write),
    /// From a leader to a follower.
    References {
        partition: usize,
        life: u32,
        request: FollowerFetch,
        answer: LeaderResponse,
        batches: Vec<Reference>,
    },
    /// From a follower to the leader, which must send the records.
    ReferencesUnreadable { partition: usize },
}

/// The simulated bucket, and what a run did with it.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    objects: Vec<Option<u32>>,
    /// Records that followers rebuilt from references.
    pub rebuilt: u64,
    /// Reads after which a broker had to ask for the records.
    pub fallbacks: u64,
}

fn checksum(value: u32) -> u32 {
    value.wrapping_mul(0x9e37_79b9)
}

impl Bucket {
    fn put(&mut self, value: u32, faults: u32, rng: &mut Random) -> Option<Reference> {
        self.objects.push(Some(value));
        (!rng.percent(faults))
            .then(|| Reference { object: self.objects.len() - 1, checksum: checksum(value) })
    }

    fn get(&mut self, object: usize, faults: u32, rng: &mut Random) -> Option<u32> {
        if rng.percent(faults) {
            match rng.below(4) {
                0 => return None,
                1 => self.objects.fill(None),
                2 => self.objects[object] = None,
                _ => return self.objects[rng.below(self.objects.len())],
            }
        }
        self.objects[object]
    }
}

impl World {
    /// Sends a produce request to the ingress of `zone`, according to the metadata of a random broker.
    pub(crate) fn produce_in_zone(&mut self, zone: usize, partition: usize, acks_all: bool) {
        let state_at = |world: &World, broker: usize| world.nodes[broker].disk.memory[partition].clone();
        let chosen = self.rng.below(self.nodes.len());
        let ingress = state_at(self, chosen)
            .and_then(|state| choose_ingress(&state, |id| usize::try_from(id) == Ok(zone)));
        let Some(ingress) =
            ingress.map(|id| usize::try_from(id).unwrap()).filter(|id| self.nodes[*id].acts())
        else {
            return;
        };
        let Some(leader) = state_at(self, ingress).and_then(|state| state.leader) else { return };
        self.values += 1;
        let reference = self.bucket.put(self.values, self.profile.bucket_faults, &mut self.rng);
        let write = Write { partition, value: self.values, acks_all, reference };
        self.send_transport(ingress, usize::try_from(leader).unwrap(), TransportMessage::Forward(write));
    }

    /// Sends references to a follower if the leader has them. Otherwise, returns the offset up to which it
    /// sends records.
    pub(crate) fn send_references(
        &mut self,
        partition: usize,
        life: u32,
        leader: usize,
        fetch: FollowerFetch,
        response: LeaderResponse,
    ) -> Option<i64> {
        let follower = usize::try_from(fetch.replica.broker).unwrap();
        let log_end = self.nodes[leader].disk.logs[partition].log_end();
        let part = self.part(leader, partition);
        if let Some(end) = part.direct_until.get(&follower).filter(|end| fetch.offset < **end) {
            return Some(*end);
        }
        match part.references.next_response(fetch.leader_epoch, fetch.offset..log_end, |_| true) {
            NextResponse::Records { up_to } => Some(up_to),
            NextResponse::References(batches) => {
                self.send_transport(
                    leader,
                    follower,
                    TransportMessage::References {
                        partition,
                        life,
                        request: fetch,
                        answer: response,
                        batches,
                    },
                );
                None
            }
        }
    }

    fn send_transport(&mut self, from: usize, to: usize, message: TransportMessage) {
        self.trace(|| format!("broker {from} sends broker {to} {message:?}"));
        self.net.send(Message::Transport { from, to, message }, self.now, &mut self.rng);
    }

    /// Delivers a message to a running broker.
    pub(crate) fn receive_transport(&mut self, from: usize, to: usize, message: TransportMessage) {
        match message {
            TransportMessage::Forward(write) => {
                match write.reference.map_or(Some(write.value), |one| self.read(one)) {
                    Some(value) => self.append(to, Write { value, ..write }),
                    None => self.send_transport(to, from, TransportMessage::ForwardUnreadable(write)),
                }
            }
            TransportMessage::ForwardUnreadable(write) => {
                self.send_transport(to, from, TransportMessage::Forward(Write { reference: None, ..write }));
            }
            TransportMessage::References { life, .. } if !self.lives(to, life) => {}
            TransportMessage::References { partition, request: fetch, answer: response, batches, .. } => {
                let rebuild = |one| Some(Record { epoch: fetch.leader_epoch, value: self.read(one)? });
                match batches.into_iter().map(rebuild).collect::<Option<Vec<_>>>() {
                    Some(records) => {
                        self.bucket.rebuilt += records.len() as u64;
                        self.handle_fetch_response(partition, to, fetch, response, &records);
                    }
                    None => {
                        self.part(to, partition).fetching_until = 0;
                        self.send_transport(to, from, TransportMessage::ReferencesUnreadable { partition });
                    }
                }
            }
            TransportMessage::ReferencesUnreadable { partition } => {
                let log_end = self.nodes[to].disk.logs[partition].log_end();
                self.part(to, partition).direct_until.insert(from, log_end);
            }
        }
    }

    fn read(&mut self, reference: Reference) -> Option<u32> {
        let value = self.bucket.get(reference.object, self.profile.bucket_faults, &mut self.rng);
        let value = value
            .filter(|value| checksum(*value) == reference.checksum || self.broken == Some(Broken::Checksum));
        self.bucket.fallbacks += u64::from(value.is_none());
        value
    }
}
