//! Replaces `kubernetes.rs` in builds without the `kubernetes` feature. It reads no kubeconfig.

use milena_admin::{Config, Properties};

use crate::{Stop, args::Connect};

pub fn is_known() -> bool {
    false
}

pub fn api_server(_: &Connect) -> Result<(), Stop> {
    Err(refusal())
}

pub async fn find(_: Properties, _: &Connect) -> Result<(Config, String), Stop> {
    Err(refusal())
}

fn refusal() -> Stop {
    Stop::advise(
        "this build has no Kubernetes support",
        "Install a build with the default features: `cargo install --path crates/milena`.",
    )
}

pub mod operator {
    use std::collections::BTreeMap;

    pub async fn change_levels(
        _api_server: &(),
        _namespace: Option<&str>,
        _changes: BTreeMap<String, Option<String>>,
    ) -> Result<BTreeMap<String, String>, crate::Stop> {
        Err(super::refusal())
    }
}
