//! What stands for `kubernetes.rs` in a build without that feature: no kubeconfig is read.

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
        "this build cannot ask Kubernetes",
        "`cargo install --path crates/milena` makes one that can.",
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
