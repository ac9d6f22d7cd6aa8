//! Tests how the operator exits.

use std::process::Command;

use milena_test_support::control_plane::ControlPlane;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::operator::{Operator, apply, until};

/// Needs a leading operator, so that the reconciles of the operators started here wait for leadership.
pub(crate) async fn operator_stops_cleanly_during_reconciles(plane: &ControlPlane) {
    for number in 0..20 {
        let spec = json!({ "connect": "absent", "class": "FileStreamSink" });
        apply(&plane.client, "KafkaConnector", &format!("sink-{number}"), spec).await;
    }
    for _ in 0..10 {
        let log = NamedTempFile::new().unwrap();
        let read_log = || std::fs::read_to_string(&log).unwrap();
        let mut operator = Operator::spawn(&plane.kubeconfig(), "standby", &[], log.reopen().unwrap().into());
        until("the caches are synced", async || read_log().find("caches are synced")).await;
        assert!(Command::new("kill").arg(operator.process.id().to_string()).status().unwrap().success());
        assert!(operator.process.wait().unwrap().success());
        assert!(read_log().contains("shutting down") && !read_log().contains("panicked"), "{}", read_log());
    }
}
