//! Checks every change of a partition's state in a watch of KafkaPartitions. The fault campaign runs it:
//!
//! ```sh
//! kubectl get --raw '/apis/milena.dev/v1alpha1/kafkapartitions?watch=true' | check_transitions MIN_ISR
//! ```
//!
//! For each version of a resource, it prints a line of JSON with its [`Findings`].

use std::{collections::HashMap, env, error::Error, io};

use kube::{ResourceExt as _, core::WatchEvent};
use milena_crds::{
    KafkaPartitions, KafkaPartitionsSpec,
    partition::{PartitionState, check_transition},
};
use serde::Serialize;

#[derive(Default, Serialize)]
struct Findings {
    /// Number of new states.
    states: usize,
    /// Partitions that had an unclean election.
    unclean: Vec<String>,
    /// Partitions whose recovery election chose a replica outside the ISR and ELR (rule 8).
    recovered: Vec<String>,
    /// Invalid states and illegal transitions.
    illegal: Vec<String>,
}

enum Transition {
    Legal,
    UncleanElection,
    RecoveryElection,
}

fn check_state(
    previous: &KafkaPartitionsSpec,
    key: &str,
    text: &str,
    min_isr: usize,
) -> Result<Transition, Box<dyn Error>> {
    let new: PartitionState = text.parse()?;
    let Some(old) = previous.partitions.get(key) else { return Ok(Transition::Legal) };
    let old: PartitionState = old.parse()?;
    // A held state may be outdated, so its replacement follows a state that only the replicas know (rule 13).
    let is_restored =
        previous.held.contains_key(key) && new.is_successor_of(&old) && new.leader_epoch > old.leader_epoch;
    match check_transition(&old, &new, min_isr.min(old.replicas.len())) {
        Ok(()) => Ok(Transition::Legal),
        Err(_) if is_restored => Ok(Transition::Legal),
        Err(_) if new.is_unclean_successor_of(&old) => Ok(Transition::UncleanElection),
        Err(_) if new.is_recovery_of(&old) => Ok(Transition::RecoveryElection),
        Err(error) => Err(error.into()),
    }
}

fn check_version(previous: &KafkaPartitionsSpec, current: &KafkaPartitionsSpec, min_isr: usize) -> Findings {
    let mut findings = Findings::default();
    for (key, text) in &current.partitions {
        if previous.partitions.get(key) != Some(text) {
            findings.states += 1;
            match check_state(previous, key, text, min_isr) {
                Ok(Transition::Legal) => {}
                Ok(Transition::UncleanElection) => findings.unclean.push(key.clone()),
                Ok(Transition::RecoveryElection) => findings.recovered.push(key.clone()),
                Err(error) => findings.illegal.push(format!("{key}: {error}")),
            }
        }
    }
    findings
}

fn main() -> Result<(), Box<dyn Error>> {
    let min_isr = env::args().nth(1).ok_or("usage: check_transitions MIN_ISR")?.parse()?;
    let mut specs_by_uid = HashMap::new();
    for line in io::stdin().lines() {
        let event: WatchEvent<KafkaPartitions> = match serde_json::from_str(&line?) {
            // A killed API server leaves an incomplete event.
            Err(error) if error.is_eof() => break,
            event => event?,
        };
        if let WatchEvent::Added(resource) | WatchEvent::Modified(resource) = event {
            let previous = specs_by_uid.entry(resource.uid()).or_default();
            println!("{}", serde_json::to_string(&check_version(previous, &resource.spec, min_isr))?);
            *previous = resource.spec;
        }
    }
    Ok(())
}
