//! Simulated recovery elections (safety rule 8), in which operators request log end offsets from brokers.

use milena_controller::log_ends::{self, History, PartitionRequest};
use milena_crds::partition::{PartitionKey, Report};

use super::network::Message;
use super::rules::Broken;
use super::store::TOPIC;
use super::world::World;
use crate::LogView as _;

impl World {
    /// Sends the log end requests that an operator needs for its recovery elections.
    pub(crate) fn request_log_ends(&mut self, at: usize) {
        if self.broken == Some(Broken::Recovery) {
            return;
        }
        let life = self.operators[at].life;
        for (broker, requested) in self.operators[at].controller.wanted_log_ends() {
            for (key, PartitionRequest { leader_epoch: epoch, .. }) in requested {
                let (to, partition) =
                    (usize::try_from(broker).unwrap(), usize::try_from(key.partition).unwrap());
                let request = Message::LogEndRequest { from: at, life, to, partition, epoch };
                self.net.send(request, self.now, &mut self.rng);
            }
        }
    }

    /// Handles a log end request at a broker, which responds if it can.
    pub(crate) fn handle_log_end_request(
        &mut self,
        from: usize,
        life: u32,
        broker: usize,
        partition: usize,
        epoch: i32,
    ) {
        let node = &mut self.nodes[broker];
        let Some(process) = &mut node.process else { return };
        let replica = &mut process.parts[partition].replica;
        let Some(report) = replica.report(epoch, &node.disk.logs[partition]) else { return };
        let log = &node.disk.logs[partition];
        let mut epochs: Vec<_> =
            (log.log_start()..log.log_end()).filter_map(|at| Some((log.epoch_at(at)?, at))).collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        let history = History::new(process.parts[partition].high_watermark, epochs);
        let report = log_ends::Report { position: report, history };
        self.trace(|| format!("broker {broker} reports its log end for partition {partition}: {report:?}"));
        self.publish(broker, partition);
        let response = Message::LogEndResponse { to: from, life, broker, partition, report };
        self.net.send(response, self.now, &mut self.rng);
    }

    /// Handles a log end response at an operator.
    pub(crate) fn handle_log_end_response(
        &mut self,
        at: usize,
        life: u32,
        broker: usize,
        partition: usize,
        report: log_ends::Report,
    ) {
        if self.operators[at].life != life {
            return;
        }
        let key = PartitionKey { topic_id: TOPIC, partition: i32::try_from(partition).unwrap() };
        let broker = i32::try_from(broker).unwrap();
        if self.broken == Some(Broken::RecoveryWaits) {
            // This run violates on purpose the rule that a recovery election waits for all brokers to report
            // their logs. Pretend that all other brokers have reported an empty log, so that the election
            // happens at once.
            let others = self.operators[at].facts.clone();
            for (other, lease) in others.into_iter().filter(|(other, _)| *other != broker) {
                let generation = lease.generation;
                let empty = Report {
                    generation,
                    last_epoch: -1,
                    log_start: 0,
                    log_end: 0,
                    refuses: report.position.refuses,
                };
                self.operators[at].controller.apply_log_end(other, key, empty.into());
            }
        }
        self.operators[at].controller.apply_log_end(broker, key, report);
    }
}
