//! Which broker restarts next where brokers do not run with what their KafkaCluster asks for now: one at a time, and only one
//! that partitions can spare.

use std::collections::BTreeMap;

use milena_crds::names;

use crate::balance::all;
use crate::broker::Liveness;
use crate::controller::Controller;
use crate::spare::Need;

/// How a broker's pod stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It serves, and has caught up since its start.
    Ready,
    /// It does not yet, or no longer.
    Unready,
    /// It is being deleted.
    Ending,
    /// It was to have ended long ago: its node does not answer.
    Lost,
}

/// A broker's pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pod {
    /// It was made as the KafkaCluster asks for now.
    pub is_current: bool,
    /// How it stands.
    pub stage: Stage,
}

/// The brokers' pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pods {
    /// The names of those that there are to be, by broker id.
    pub wanted: BTreeMap<i32, String>,
    /// Those that there are.
    pub by_broker: BTreeMap<i32, Pod>,
    /// All that are ready have been so for long enough that clients find them.
    pub settled: bool,
    /// The same has been waited for so long that it does not come by itself.
    pub stuck: bool,
}

impl Pods {
    fn name_of(&self, broker: i32) -> &str {
        self.wanted.get(&broker).map_or("", String::as_str)
    }

    /// Why no other broker may restart before this one is back, by its pod.
    fn why_waited_for(&self, broker: i32) -> Option<String> {
        let name = self.name_of(broker);
        match self.by_broker.get(&broker) {
            None => {
                let (set, _) = name.rsplit_once('-').unwrap_or_default();
                Some(format!("{name} is about to be made: kubectl describe statefulset {set}"))
            }
            Some(Pod { stage: Stage::Ending, .. }) => Some(format!("{name} restarts")),
            Some(Pod { stage: Stage::Unready, is_current: true }) => Some(format!(
                "{name} has restarted, and does not serve or is not in sync yet: kubectl describe pod {name}, kubectl logs \
                 {name}"
            )),
            Some(_) => None,
        }
    }
}

/// What is to be done next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing: every broker runs as it should.
    Nothing,
    /// This broker's pod is to be made anew.
    Restart(i32),
    /// Nothing yet: what is waited for, and what a person can do.
    Wait(String),
}

impl Controller {
    /// The next step to have every broker run as the KafkaCluster asks for.
    #[must_use]
    pub fn next_restart(&self, pods: &Pods) -> Next {
        let old = |stage| {
            let all = pods.by_broker.iter().rev().filter(|(_, pod)| !pod.is_current);
            all.filter(move |(_, pod)| pod.stage == stage).map(|(id, _)| *id).collect::<Vec<i32>>()
        };
        if pods.by_broker.values().all(|pod| pod.is_current) {
            return Next::Nothing;
        }
        let (unready, ready) = (old(Stage::Unready), old(Stage::Ready));
        // It costs nothing, and may be what brings it up again: it waits for no other. One that has only paused is still ready.
        if let Some(id) = unready.iter().find(|id| self.is_down(**id)) {
            return Next::Restart(*id);
        }
        if self.chunks.objects().values().any(|object| !object.held.is_empty()) {
            let why =
                "partitions wait for their newest state, since etcd was restored: see the condition Restored";
            return Next::Wait(why.to_owned());
        }
        if let Some(why) = pods.wanted.keys().find_map(|id| pods.why_waited_for(*id)) {
            return Next::Wait(why);
        }
        // One that does not serve goes before those that do.
        let next = if unready.is_empty() { ready } else { unready };
        if next.is_empty() {
            let lost: Vec<&str> = old(Stage::Lost).iter().map(|id| pods.name_of(*id)).collect();
            return Next::Wait(format!(
                "the node of {} does not answer: start it, or delete it if it is gone for good (kubectl delete node)",
                lost.join(", ")
            ));
        }
        if !pods.settled {
            return Next::Wait("a broker has only just begun to serve".to_owned());
        }
        let needs = self.needs_of(&next);
        let spare = next.iter().find(|id| !needs.contains_key(id));
        let mended = |id: &&i32| pods.stuck && needs.get(id).is_some_and(|need| self.is_hopeless(need));
        match (spare.or_else(|| next.iter().find(mended)), needs.last_key_value()) {
            (Some(id), _) => Next::Restart(*id),
            (None, Some((id, need))) => Next::Wait(self.explain(*id, pods.name_of(*id), need)),
            (None, None) => Next::Nothing,
        }
    }

    /// Whether a partition does not get what it needs by waiting, and the restart may be what mends it: it refuses acks=all
    /// already, or the brokers that it lacks are all up.
    fn is_hopeless(&self, need: &Need) -> bool {
        !need.is_writable || !need.missing.iter().any(|id| self.is_down(*id))
    }

    /// Whether a broker is down for certain.
    fn is_down(&self, broker: i32) -> bool {
        self.brokers.get(&broker).is_none_or(|known| known.liveness == Liveness::Dead)
    }

    /// For each of these brokers that partitions cannot spare, one of those partitions, not a hopeless one if there are others.
    fn needs_of(&self, brokers: &[i32]) -> BTreeMap<i32, Need> {
        let mut needs: BTreeMap<i32, Need> = BTreeMap::new();
        for (key, _, state) in all(&self.chunks) {
            for id in state.isr.iter().map(|member| member.broker).filter(|id| brokers.contains(id)) {
                if needs.get(&id).is_some_and(|need| !self.is_hopeless(need)) {
                    continue;
                }
                if let Some(need) = self.need(id, key, &state) {
                    needs.insert(id, need);
                }
            }
        }
        needs
    }

    /// Why a broker cannot restart now, and what a person can do.
    fn explain(&self, broker: i32, pod: &str, need: &Need) -> String {
        let (topic, partition) = (self.owner_of(need.key), need.key.partition);
        let (down, behind): (Vec<i32>, Vec<i32>) = need.missing.iter().partition(|id| self.is_down(**id));
        let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let mut wait = Vec::new();
        if !down.is_empty() {
            let ids = list(&down);
            wait.push(format!(
                "broker {ids} is down: start it, or give its partitions to others (annotation {}={ids})",
                names::EMPTY_BROKERS
            ));
        }
        if !behind.is_empty() {
            wait.push(format!(
                "broker {} is not in sync yet: its log says why if it stays so",
                list(&behind)
            ));
        }
        format!(
            "partition {partition} of KafkaTopic {topic} cannot spare broker {broker}: {} other replicas are in sync, {} are \
             needed; {}. To restart it all the same: kubectl delete pod {pod}",
            need.others,
            need.least,
            wait.join("; ")
        )
    }
}
