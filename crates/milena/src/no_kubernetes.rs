//! Replaces `kubernetes.rs` in builds without the `kubernetes` feature. It reads no kubeconfig.

use milena_admin::{Config, Properties};

use crate::{CommandError, args::Connect};

pub(crate) fn is_configured() -> bool {
    false
}

pub(crate) fn api_server(_: &Connect) -> Result<(), CommandError> {
    Err(unsupported_error())
}

pub(crate) async fn find(_: Properties, _: &Connect) -> Result<(Config, String), CommandError> {
    Err(unsupported_error())
}

pub(crate) async fn pod_problems(_: &Connect) -> Vec<String> {
    Vec::new()
}

fn unsupported_error() -> CommandError {
    CommandError::new_with_advice(
        "this build has no Kubernetes support",
        "Install a build with the default features: `cargo install --path crates/milena`.",
    )
}

pub(crate) mod operator {
    use std::collections::BTreeMap;

    pub(crate) async fn change_levels(
        _api_server: &(),
        _namespace: Option<&str>,
        _changes: BTreeMap<String, Option<String>>,
    ) -> Result<BTreeMap<String, String>, crate::CommandError> {
        Err(super::unsupported_error())
    }
}

pub(crate) mod secrets {
    pub(crate) async fn export(_: &crate::args::Connect) -> Result<serde_json::Value, crate::CommandError> {
        Err(super::unsupported_error())
    }
}

pub(crate) mod support {
    pub(crate) async fn collect(
        _: &crate::args::Connect,
        _: u32,
        _: &mut crate::bundle::Bundle,
    ) -> crate::CommandResult {
        Err(super::unsupported_error())
    }
}
