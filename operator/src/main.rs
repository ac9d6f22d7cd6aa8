//! The Milena operator. It turns KafkaClusters into pods and Services, places partitions and elects their
//! leaders, and reconciles topics, users, mirrors, schemas and Kafka Connect.
//!
//! Watches fill a per-cluster [`state::State`], which the reconcilers read. Only the replica that holds the
//! leader election Lease writes, and every write is a compare-and-swap or an apply. A converged cluster
//! causes no writes other than Lease renewals.

mod accepted;
mod anti_affinity;
mod api;
mod args;
mod backup;
mod broker_client;
mod brokers;
mod ca;
mod cache;
mod clock;
mod cluster;
mod cluster_identity;
mod conditions;
mod connect;
mod context;
mod crds;
mod delegates;
mod error;
mod failure_detector;
mod hash;
mod http;
mod identity;
mod installation;
mod leader;
mod logging;
mod metrics;
mod mirrors;
mod namespaces;
mod ownership;
mod partitions;
mod reconciler;
mod requests;
mod scaling;
mod schemas;
mod secrets;
mod startup;
mod state;
mod upgrade_gate;
mod upgrade_slots;
mod users;
mod watch;

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use clap::Parser as _;
use kube::runtime::events::{Recorder, Reporter};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch as channel;

use api::MANAGER;
use args::Args;
use context::Context;
use metrics::Metrics;
use upgrade_gate::UpgradeGate;

/// Runs on two threads, which is enough because the operator mostly waits for the API server.
#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    milena_system::abort_on_panic();
    let args = Args::parse();
    let log_guard = match logging::start(&args.log, args.log_format) {
        Ok(logging) => logging,
        Err(error) => {
            eprintln!("milena-operator: --log {}: {error}", args.log);
            return ExitCode::FAILURE;
        }
    };
    if args.check {
        return installation::check(&args).await;
    }
    let result = run(args).await.inspect_err(|error| tracing::error!("{error}"));
    drop(log_guard);
    if let Ok(ExitReason::Restart) = result {
        eprintln!("milena-operator: failed to restart after a CRD was deleted: {}", restart_process());
    }
    // Returning would shut down the runtime, and kube's controllers panic if that cancels a reconcile.
    std::process::exit(if let Ok(ExitReason::Signal) = result { 0 } else { 1 })
}

/// Why the operator exits.
enum ExitReason {
    /// The operator received SIGTERM or SIGINT.
    Signal,
    /// A CRD was deleted, so the caches are invalid and the operator must restart.
    Restart,
}

/// Replaces this process with a fresh operator. Only returns on failure.
fn restart_process() -> std::io::Error {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    Command::new(program).args(std::env::args_os().skip(1)).exec()
}

/// Runs until SIGTERM or SIGINT.
async fn run(args: Args) -> Result<ExitReason, Box<dyn std::error::Error>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let metrics = Metrics::default();
    let client = api::connect(metrics.clone())?;
    let (synced, synced_seen) = channel::channel(false);
    let (users_synced, users_synced_seen) = channel::channel(false);
    let (mirrors_synced, mirrors_synced_seen) = channel::channel(false);
    let (gate, gate_seen) = channel::channel(UpgradeGate::Unchecked);
    let (holder, holds) = channel::channel(false);
    let (leader, leader_seen) = channel::channel(false);
    let (ended, mut has_ended) = channel::channel(false);
    let (stop, stopped) = channel::channel(false);
    let pages =
        http::Endpoints { synced: synced_seen.clone(), gate: gate_seen.clone(), metrics: metrics.clone() };
    let address = http::serve(args.http_listen, pages)
        .await
        .map_err(|error| format!("--http-listen {}: {error}", args.http_listen))?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), %address, "operator started");

    let reporter = Reporter { controller: MANAGER.to_owned(), instance: Some(args.identity.clone()) };
    let context = Context {
        client: client.clone(),
        scope: args.scope(),
        defaults: context::Defaults {
            image: args.broker_image.clone(),
            pull_policy: args.broker_image_pull_policy,
            pull_secrets: args.pull_secrets(),
            log: args.broker_log.clone(),
            log_format: args.broker_log_format.name(),
        },
        upgrade_slots: upgrade_slots::UpgradeSlots::default(),
        metrics: metrics.clone(),
        lease: (args.lease_namespace.clone(), args.lease_name.clone()),
        leader: leader_seen,
        synced: synced_seen,
        users_synced: users_synced_seen,
        mirrors_synced: mirrors_synced_seen,
        recorder: Recorder::new(client.clone(), reporter),
        identity: identity::Identity::new()?,
    };
    if let Some(release) = args.adopt_definitions {
        tokio::spawn(installation::adopt_crds(client.clone(), args.lease_namespace, release));
    }
    let clusters = startup::start(&context, synced, users_synced, mirrors_synced, gate, &ended);
    if let Some(address) = args.external_metrics_listen {
        scaling::serve(address, args.pod_ip, &context, clusters)
            .await
            .map_err(|error| format!("--external-metrics-listen {address}: {error}"))?;
    }
    tokio::spawn(backup::lead_after_restore(client.clone(), context.scope.clone(), holds, leader));
    let candidate = leader::Candidate::new(&context, args.identity, gate_seen, holder);
    let mut candidate = tokio::spawn(candidate.run(stopped));

    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = has_ended.wait_for(|ended| *ended) => return Ok(ExitReason::Restart),
        _ = &mut candidate => {
            // The operator's caches hold objects that are newer than those in the restored etcd, so it must
            // not act on them.
            return Err("etcd was restored from a backup: exiting to restart with empty caches".into());
        }
    }
    tracing::info!("operator is shutting down");
    stop.send_replace(true);
    candidate.await?;
    Ok(ExitReason::Signal)
}
