use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use milena_crds::connector::ConnectorState::{Paused, Running, Stopped};
use milena_crds::connector::{ALTER_OFFSETS, AutoRestart, RESET_OFFSETS, RESTART, RESTART_TASK};
use milena_crds::{KafkaConnector, names};
use serde_json::json;

use super::object;
use crate::api::MANAGER;
use crate::connect::decide::{
    self, Action, ConnectorStatus, InstanceStatus, Request, Restarts, Step, StepInputs,
};
use crate::connect::references::{Reference, SecretValue, Settings, Values, redact};
use crate::connect::{Workers, diagnostics, lag, status, worker_secrets};

fn connector(config: &str) -> KafkaConnector {
    object("orders", &format!("spec: {{connect: work, class: Sink, tasksMax: 2, config: {config}}}"))
}

fn values(password: &str) -> Values {
    let reference = Reference { secret: "db".to_owned(), key: "password".to_owned() };
    [(reference, Ok(SecretValue::new("uid", password.as_bytes())))].into()
}

/// Builds a status from space-separated states: first the connector's, then its tasks'.
fn seen(states: &str) -> ConnectorStatus {
    let mut parts = states
        .split(' ')
        .map(|state| InstanceStatus { state: state.to_owned(), ..InstanceStatus::default() });
    ConnectorStatus { connector: parts.next().unwrap(), tasks: parts.collect(), kind: None }
}

#[test]
fn config_references_secrets_and_changes_with_them() {
    let connector = connector(
        "{topics: [a, b], port: 5432, url: 'x://u:${secrets:shop/db:password}@h', other: '${env:A}'}",
    );
    let of = |password: &str| decide::settings(&connector, Some(&values(password))).unwrap().0;
    let settings = of("sesame");
    assert_eq!(settings["url"], "x://u:${milena:/mnt/milena/secrets:db_password}@h");
    let plain = ["topics", "port", "other", "name", "tasks.max"].map(|name| settings[name].as_str());
    assert_eq!(plain, ["a,b", "5432", "${env:A}", "orders", "2"]);
    assert_eq!(settings, of("sesame\n"), "a trailing newline is ignored");
    assert_ne!(settings, of("another"));
    assert!(
        decide::settings(&connector, None).unwrap().0["url"].contains("${secrets:"),
        "left to the workers' own provider"
    );
}

#[test]
fn unresolvable_reference_is_explained() {
    for (text, said) in [
        ("${secrets:db}", "${secrets:NAME:KEY}"),
        ("${secrets:db:password", "${secrets:NAME:KEY}"),
        ("${secrets:db:../token}", "${secrets:NAME:KEY}"),
        ("${secrets:bank/db:password}", "in another namespace"),
        ("${secrets:db:user}", "being read"),
    ] {
        let not_ready =
            decide::settings(&connector(&format!("{{a: '{text}'}}")), Some(&values("p"))).err().unwrap();
        assert!(not_ready.message.contains(said), "{text}: {not_ready:?}");
    }
}

#[test]
fn only_user_secrets_of_the_operator_reach_workers() {
    let reference = Reference { secret: "s".to_owned(), key: "key".to_owned() };
    for (component, is_given) in [
        ("user", true),
        ("connection", true),
        ("authority", false),
        ("credentials", false),
        ("listeners", false),
        ("copies", false),
        ("connect", false),
    ] {
        let mut secret: Secret = object("s", "data: {key: YQ==}");
        let labels = [(names::MANAGED_BY, MANAGER), (names::COMPONENT, component)];
        secret.labels_mut().extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(worker_secrets::value_of(Some(&secret), &reference).is_ok(), is_given, "{component}");
    }
}

#[test]
fn secret_key_is_kept_while_in_use() {
    let before = object("s", "data: {old_key: YQ==, unused_key: YQ==, _marker: YQ==}");
    let content = worker_secrets::content(&values("p"), Some(&before), |file| file != "unused_key");
    let marker = SecretValue::new("uid", b"p").marker();
    assert_eq!(content.keys().collect::<Vec<_>>(), [&marker, "db_password", "old_key"]);
}

#[test]
fn connector_stops_before_changes_and_resumes_after() {
    let (old, new) = (Settings::new(), Settings::from([("a".to_owned(), "b".to_owned())]));
    let restart_request = |action| Request { annotation: RESTART, text: String::new(), action };
    let (reset, restart) = (restart_request(Action::ResetOffsets), restart_request(Action::Restart));
    let (old, new, reset_step) = (Some(&old), Some(&new), Some(Step::Execute(reset.clone())));
    for (state, request, running, wanted, states, step) in [
        (Running, None, None, new, None, Some(Step::Create(Running))),
        (Paused, None, None, new, None, Some(Step::Create(Paused))),
        (Running, Some(&reset), None, new, None, Some(Step::Create(Stopped))),
        (Running, None, None, None, None, None),
        (Running, None, new, new, None, None),
        (Running, None, new, new, Some("RUNNING RUNNING"), None),
        (Running, None, new, new, Some("UNASSIGNED"), None),
        (Running, None, old, new, Some("RUNNING FAILED"), Some(Step::Configure)),
        (Running, None, old, new, Some("STOPPED"), Some(Step::Configure)),
        (Running, None, old, None, Some("STOPPED"), None),
        (Running, None, new, new, Some("STOPPED"), Some(Step::SetState(Running))),
        (Stopped, None, old, new, Some("RUNNING RUNNING"), Some(Step::SetState(Stopped))),
        (Paused, None, old, None, Some("RUNNING RUNNING"), Some(Step::SetState(Paused))),
        (Paused, None, new, new, Some("PAUSED FAILED"), None),
        (Running, None, old, None, Some("RUNNING FAILED"), Some(Step::RestartFailed)),
        (Running, None, new, new, Some("FAILED"), Some(Step::RestartFailed)),
        (Running, Some(&reset), new, new, Some("RUNNING RUNNING"), Some(Step::SetState(Stopped))),
        (Running, Some(&reset), new, new, Some("STOPPED RUNNING"), None),
        (Running, Some(&reset), old, None, Some("STOPPED"), None),
        (Running, Some(&reset), new, new, Some("STOPPED"), reset_step),
        (Running, Some(&restart), new, new, Some("RUNNING"), Some(Step::Execute(restart.clone()))),
    ] {
        let seen = states.map(seen);
        let mut inputs = StepInputs {
            state,
            request,
            running,
            wanted,
            seen: seen.as_ref(),
            requested: None,
            is_restart_due: true,
        };
        assert_eq!(decide::next_step(&inputs), step, "{state:?} {states:?} {request:?}");
        if let Some(Step::SetState(requested)) = step {
            inputs.requested = Some(requested);
        }
        inputs.is_restart_due = false;
        assert!(
            !matches!(decide::next_step(&inputs), Some(Step::SetState(_) | Step::RestartFailed)),
            "{states:?}"
        );
    }
}

#[test]
fn restart_backoff_grows_and_resets() {
    let last = Timestamp::from_second(1_800_000_000).unwrap();
    let after = |count| Restarts { count, last: Some(last) };
    let pause = |count| after(count).next(None).unwrap().duration_since(last).as_secs();
    assert_eq!([1, 2, 3, 6, 7, i32::MAX].map(pause), [10, 20, 40, 320, 600, 600]);
    assert!(Restarts::default().next(None).unwrap() < last, "the first restart is immediate");
    let policy =
        |enabled, max_restarts| after(3).next(Some(&AutoRestart { enabled, max_restarts })).is_some();
    assert_eq!([policy(false, None), policy(true, Some(3)), policy(true, Some(4))], [false, false, true]);
    assert_eq!(
        [159, 160].map(|seconds| after(3).can_reset(last + SignedDuration::from_secs(seconds))),
        [false, true]
    );
}

#[test]
fn request_runs_once_and_invalid_request_is_ignored() {
    let entry = json!({ "partition": { "file": "a#1" }, "offset": null });
    let altered = Some(Action::AlterOffsets(json!({ "offsets": [entry] })));
    for (annotation, text, action, said) in [
        (RESET_OFFSETS, "done".to_owned(), None, "already processed"),
        (RESET_OFFSETS, "done#2".to_owned(), Some(Action::ResetOffsets), ""),
        (RESET_OFFSETS, "false".to_owned(), None, ""),
        (RESTART_TASK, "1#2".to_owned(), Some(Action::RestartTask(1)), ""),
        (RESTART_TASK, "all".to_owned(), None, "task id"),
        (ALTER_OFFSETS, format!("[{entry}]#2"), altered.clone(), ""),
        (ALTER_OFFSETS, format!("{{\"offsets\": [{entry}]}}"), altered.clone(), ""),
        (ALTER_OFFSETS, entry.to_string(), altered, ""),
        (ALTER_OFFSETS, "[{\"partition\": {}}]".to_owned(), None, "must be JSON"),
    ] {
        let mut connector: KafkaConnector = object(
            "a",
            "spec: {connect: a, class: A}, status: {carriedOut: {milena.dev/reset-offsets: [done]}}",
        );
        connector.annotations_mut().insert(annotation.to_owned(), text.clone());
        let (request, ignored) = decide::request(&connector);
        assert_eq!(request.map(|request| request.action), action, "{text}");
        assert!(ignored.concat().contains(said) && ignored.is_empty() == said.is_empty(), "{text}");
    }
}

#[test]
fn failure_message_is_short_and_redacted() {
    let mut failed = seen("RUNNING RUNNING FAILED");
    failed.tasks[1].id = 1;
    failed.tasks[1].trace = Some(
        "org.apache.kafka.connect.errors.ConnectException: Cannot log in\nto a.b\n\tat a.B.c(B.java:1)\n\
         Caused by: a.Middle: no\n\t... 3 more\nCaused by: java.sql.SQLException: wrong password sesame\n\tat a.B.d(B.java:2)\n"
            .to_owned(),
    );
    let workers = Workers { secrets: Some(values("sesame")), ..Workers::default() };
    assert_eq!(
        status::readiness(&failed, Running, &workers).unwrap_err().message,
        "task 1 has failed: ConnectException: Cannot log in to a.b; caused by SQLException: wrong password [hidden]. \
         Fix the cause, then restart the connector unless spec.autoRestart does"
    );
    assert_eq!(redact("port 1", Some(&values("1"))), "port 1");
    assert_eq!(
        status::readiness(&seen("RUNNING"), Running, &workers).unwrap_err().reason.as_str(),
        "NoTasks"
    );
    assert_eq!(
        status::readiness(&seen("PAUSED RUNNING"), Paused, &workers).unwrap_err().reason.as_str(),
        "Starting"
    );
    assert!(diagnostics::explain_trace(&"é".repeat(5000)).chars().count() < 700);
}

#[test]
fn lag_is_summed_over_topics() {
    let metrics = "# HELP milena_consumer_group_lag Records\nmilena_consumer_group_lag{group=\"connect-a\",topic=\"x\"} 5\n\
                   milena_consumer_group_lag{group=\"connect-a\",topic=\"y\"} 7\nmilena_other{group=\"b\",topic=\"x\"} 1\n";
    assert_eq!(lag::by_group(metrics), [("connect-a".to_owned(), 12)].into());
}

#[test]
fn offsets_have_no_null_fields() {
    let reported =
        json!({ "partition": { "server": "shop" }, "offset": { "lsn": 7, "transaction_id": null } });
    let offsets = status::offsets(&json!({ "offsets": [reported] }), &Workers::default());
    assert_eq!(json!(offsets), json!([{ "partition": { "server": "shop" }, "offset": { "lsn": 7 } }]));
}
