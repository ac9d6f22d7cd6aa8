//! Simulated handovers (safety rule 11), in which an operator asks a leader to pause before a planned election.

use milena_cluster_protocol::handovers::Request;

use super::checker::Violation;
use super::network::Message;
use super::world::World;
use crate::LogView as _;

/// Maximum time for which an election waits, shortened for the simulation, in milliseconds.
const MAX_WAIT_MS: i64 = 400;
/// Duration of a leader's pause, in milliseconds.
const PAUSE_MS: i64 = 2 * MAX_WAIT_MS;

/// An operator's request on its way to a leader, at the leader, or on its way back.
#[derive(Clone, Debug)]
pub(crate) struct HandoverCall {
    pub operator: usize,
    pub life: u32,
    pub leader: usize,
    request: Request,
}

/// What a leader has confirmed about a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    leader_epoch: i32,
    /// End of the pause by the leader's clock. A later append voids the confirmation.
    pub until_ms: i64,
}

impl World {
    /// Sends an operator's new requests, and gives up on those that have timed out.
    pub(crate) fn request_handovers(&mut self, at: usize) {
        let now = self.now;
        let operator = &mut self.operators[at];
        for (request, _) in operator.handovers.extract_if(.., |(_, until)| *until <= now) {
            operator.controller.finish_handovers(&request);
        }
        for (leader, request) in operator.controller.take_handover_requests() {
            operator.handovers.push((request.clone(), now + MAX_WAIT_MS));
            let leader = usize::try_from(leader).unwrap();
            let call = HandoverCall { operator: at, life: operator.life, leader, request };
            self.net.send(Message::HandoverRequest(call), now, &mut self.rng);
        }
    }

    /// Pauses the requested partitions at their leader.
    pub(crate) fn handle_handover_request(&mut self, call: HandoverCall) {
        let broker = call.leader;
        let node = &mut self.nodes[broker];
        let until_ms = self.now + node.skew + PAUSE_MS;
        let Some(process) = &mut node.process else { return };
        process.handovers.push((call, until_ms));
        self.trace(|| format!("broker {broker} pauses its appends"));
        self.confirm_handovers(broker);
    }

    /// Keeps the requested partitions paused, and responds to the requests whose partitions have committed their records.
    pub(crate) fn confirm_handovers(&mut self, broker: usize) {
        let node = &mut self.nodes[broker];
        let now_ms = self.now + node.skew;
        let Some(process) = &mut node.process else { return };
        for (call, until_ms) in std::mem::take(&mut process.handovers) {
            let partitions: Vec<(usize, i32)> = (call.request.partitions.iter())
                .map(|(key, epoch)| (usize::try_from(key.partition).unwrap(), *epoch))
                .collect();
            // A request can overtake the state that ends a reassignment. The pause then begins with that state.
            for (partition, epoch) in &partitions {
                let replica = &mut process.parts[*partition].replica;
                if let Some(leader) = replica.leader_mut().filter(|leader| leader.epoch() == *epoch) {
                    leader.pause_appends(until_ms);
                }
            }
            let awaits_commit = |(partition, _): &(usize, i32)| {
                process.parts[*partition].replica.leader().is_some_and(crate::Leader::awaits_commit)
            };
            if now_ms >= until_ms {
                continue;
            }
            if partitions.iter().any(awaits_commit) {
                process.handovers.push((call, until_ms));
                continue;
            }
            for (partition, leader_epoch) in partitions {
                let part = &mut process.parts[partition];
                let leader = part.replica.leader();
                if leader.is_some_and(|leader| leader.epoch() == leader_epoch && leader.has_enough_in_sync())
                {
                    part.confirmation = Some(Confirmation { leader_epoch, until_ms });
                }
            }
            self.net.send(Message::HandoverResponse(call), self.now, &mut self.rng);
        }
    }

    /// Handles a leader's response at an operator.
    pub(crate) fn handle_handover_response(&mut self, call: &HandoverCall) {
        let operator = &mut self.operators[call.operator];
        if operator.life != call.life {
            return;
        }
        for (request, _) in operator.handovers.extract_if(.., |(request, _)| *request == call.request) {
            operator.controller.finish_handovers(&request);
        }
    }

    /// Checks the elections since version `before` that ended a confirmed handover in time. The former leader must
    /// have acknowledged every append, and the new leader must have every record.
    pub(crate) fn check_handovers(&mut self, before: usize) {
        for partition in 0..self.partitions {
            let old = &self.store.version(before).states[partition];
            let new = self.store.state(partition);
            let (Some(from), Some(to)) = (old.leader, new.leader) else { continue };
            let former = &self.nodes[usize::try_from(from).unwrap()];
            let Some(process) = &former.process else { continue };
            let part = &process.parts[partition];
            let is_confirmed = part.confirmation.is_some_and(|it| it.leader_epoch == old.leader_epoch);
            if from == to || !is_confirmed {
                continue;
            }
            let next = &self.nodes[usize::try_from(to).unwrap()];
            let is_intact = new.in_isr(to) == Some(next.generation()) && old.in_isr(to) == new.in_isr(to);
            let is_short = next.disk.logs[partition].log_end() < former.disk.logs[partition].log_end();
            if !part.waiting.is_empty() || (is_intact && is_short) {
                let what = format!("partition {partition} passes from broker {from} to broker {to}");
                self.checker.find(Violation::IncompleteHandover, what);
            }
            self.handovers += 1;
        }
    }
}
