use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use super::*;

fn object(name: &str, mut spec: Value) -> KafkaSchema {
    (spec["cluster"], spec["schema"]) = (json!("demo"), json!("\"string\""));
    let mut object = KafkaSchema::new(name, serde_json::from_value(spec).unwrap());
    object.metadata.generation = Some(1);
    object
}

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

/// Checks each request against the script, sends the scripted response, and then updates the status.
fn play(object: &mut KafkaSchema, script: &[(&str, u16, Value)]) -> Outcome {
    let (mut registration, mut outcome) = (Registration::new(object), None);
    for (request, status, body) in script {
        assert_eq!(outcome, None, "the registration ended before {request}");
        let Request { method, target, .. } = registration.question();
        assert_eq!(format!("{method} {target}"), *request);
        outcome = registration.on_answer(&Response { status: *status, body: body.to_string() });
    }
    let (outcome, compatibility) = (outcome.unwrap(), registration.compatibility());
    object.status = Some(status(object, &outcome, compatibility, at(1)));
    outcome
}

fn found() -> (&'static str, u16, Value) {
    ("POST /subjects/a", 200, json!({ "id": 7, "version": 2 }))
}

#[test]
fn subjects_are_named_by_the_topic_or_the_object() {
    for (spec, subject) in [
        (json!({}), "a"),
        (json!({ "topic": "Orders" }), "Orders-value"),
        (json!({ "topic": "Orders", "part": "key" }), "Orders-key"),
        (json!({ "subject": "shop/money.proto" }), "shop/money.proto"),
    ] {
        assert_eq!(object("a", spec).subject(), subject);
    }
    let odd = object("a", json!({ "subject": ":.x:a/b ü?", "normalize": true }));
    assert_eq!(
        Registration::new(&odd).question().target,
        "/subjects/%3A.x%3Aa%2Fb%20%C3%BC%3F?normalize=true"
    );
}

#[test]
fn compatibility_is_set_once_and_reset_only_if_unchanged() {
    let level = |name: &str| ("GET /config/a", 200, json!({ "compatibilityLevel": name }));
    let mut one = object("a", json!({ "compatibility": "FULL" }));
    play(&mut one, &[("GET /config/a", 404, json!({})), ("PUT /config/a", 200, json!({})), found()]);
    play(&mut one, &[level("FULL"), found()]);
    one.spec.compatibility = None;
    play(&mut one.clone(), &[level("NONE"), found()]);
    play(&mut one, &[level("FULL"), ("DELETE /config/a", 200, json!({})), found()]);
    assert_eq!(play(&mut one, &[found()]), Outcome::Registered { id: 7, version: 2, is_new: false });
}

#[test]
fn rejection_keeps_version_and_unavailable_registry_keeps_condition() {
    let reason = |one: &KafkaSchema| one.status.as_ref().unwrap().conditions[0].reason.clone();
    let away = [("POST /subjects/a", 503, json!({ "message": "no leader" }))];
    let mut one = object("a", json!({}));
    play(&mut one, &[found()]);
    play(&mut one, &away);
    assert_eq!(reason(&one), "Ready");
    one.metadata.generation = Some(2);
    play(&mut one, &away);
    assert_eq!(reason(&one), "WaitingForRegistry");
    for (code, error, expected) in
        [(409, 409, "Incompatible"), (422, 42201, "InvalidSchema"), (422, 42205, "RegistryRefused")]
    {
        let body = json!({ "error_code": error, "message": "ä".repeat(40_000) });
        play(&mut one, &[("POST /subjects/a", 404, json!({})), ("POST /subjects/a/versions", code, body)]);
        let status = one.status.clone().unwrap();
        assert_eq!((reason(&one).as_str(), status.version), (expected, Some(2)));
        assert!(status.conditions[0].message.len() < 10_000);
    }
    one.spec.subject = Some("b".to_owned());
    assert_eq!(status(&one, &Outcome::Unanswered(String::new()), None, at(2)).version, None);
}

#[test]
fn references_are_found_first_and_registered_first() {
    let uses = |subject: &str| json!({ "references": [{ "name": "N", "subject": subject }] });
    let user = object("a", uses("b"));
    let mut registration = Registration::new(&user);
    assert_eq!(registration.question().target, "/subjects/b/versions/latest");
    assert_eq!(registration.on_answer(&Response { status: 200, body: r#"{"version":3}"#.to_owned() }), None);
    let body: Value = serde_json::from_str(&registration.question().body).unwrap();
    assert_eq!(body["references"], json!([{ "name": "N", "subject": "b", "version": 3 }]));

    let all = [
        object("x", uses("y")),
        user,
        object("y", uses("x")),
        object("b", uses("c")),
        object("c", json!({})),
    ];
    let sorted: Vec<String> =
        sort_by_references(all.iter().collect()).iter().map(|one| one.subject()).collect();
    assert_eq!(sorted, ["c", "b", "a", "x", "y"]);
}

#[test]
fn namespace_may_use_subjects_of_its_topics_or_with_its_prefix() {
    let is_allowed =
        |subject: &str| refuse_foreign_subject(subject, "shop", |topic| topic == "baskets").is_none();
    assert!(["baskets-value", "baskets-key", "shop.Money", "shop_money"].into_iter().all(is_allowed));
    let others =
        ["salaries-value", "shop.other-value", "shop", "shopping.Money", ":.:salaries-value", "baskets"];
    assert!(!others.into_iter().any(is_allowed));
}
