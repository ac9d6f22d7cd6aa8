//! Converts Strimzi's KafkaUser.

use serde_json::{Value, json};

use super::Object;
use crate::{
    objects::{SUFFIX, Target, compact, object_name},
    secrets::Secrets,
    tree::Field,
};

const AUTHENTICATION_TYPES: &[&str] = &["scram-sha-512", "tls", "tls-external"];
const RESOURCES: &[&str] = &["topic", "group", "cluster", "transactionalId"];
const OPERATIONS: &[&str] = &[
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
    "TwoPhaseCommit",
];

/// Returns the user's authentication type.
pub(crate) fn login(user: &Object<'_>) -> Option<&'static str> {
    user.field.at("spec.authentication.type").one_of(AUTHENTICATION_TYPES)
}

/// Returns the user's principal name in Kafka.
pub(crate) fn user_name(user: &Object<'_>) -> String {
    let before = if matches!(login(user), Some("tls" | "tls-external")) { "CN=" } else { "" };
    format!("{before}{}", user.name)
}

pub(crate) fn convert<'a>(
    user: &Object<'a>,
    cluster: &Target<'a>,
    secrets: &mut Secrets<'a>,
) -> Option<Value> {
    let (spec, login) = (user.field.get("spec"), login(user));
    if login.is_none() && spec.get("authentication").is_given() {
        return user
            .field
            .reject(format!("authentication.type must be one of {}", AUTHENTICATION_TYPES.join(", ")));
    }
    // Strimzi and Milena both create a Secret named after the KafkaUser, so the converted user needs a
    // different name.
    let has_secret = matches!(login, Some("scram-sha-512" | "tls"));
    let name = object_name(&format!("{}{}", user.name, if has_secret { SUFFIX } else { "" }));
    let password = (login == Some("scram-sha-512")).then(|| password(user, cluster, secrets));
    if login == Some("tls") {
        secrets.take(user.namespace, user.name, &[]);
        spec.get("authentication").remark(format!(
            "the user's Strimzi certificate in the Secret {} stays valid until it expires; Milena issues a \
             new certificate in the Secret {name} and renews that one",
            user.name
        ));
    }
    let acls = acls(spec.get("authorization"));
    let spec = json!({
        "cluster": cluster.name,
        "userName": (name != user.name).then(|| user_name(user)),
        "authentication": compact(json!({ "type": login, "password": password })),
        "authorization": (!acls.is_empty()).then(|| json!({ "acls": acls })),
        "quotas": quotas(spec.get("quotas")),
    });
    Some(user.with_metadata(cluster.object("KafkaUser", &name, spec)))
}

/// Returns a reference to the user's current password.
fn password<'a>(user: &Object<'a>, cluster: &Target<'a>, secrets: &mut Secrets<'a>) -> Value {
    let authentication = user.field.at("spec.authentication");
    let source = authentication.at("password.valueFrom.secretKeyRef");
    source.get("optional").take();
    let (from, to) = (user.namespace, cluster.namespace);
    let copy =
        |secrets: &mut Secrets<'a>| Some((secrets.copy(from, user.name, &["password"], to)?, "password"));
    let (name, key) = match source.get("name").text_up_to(253).zip(source.get("key").text_up_to(253)) {
        Some((name, key)) if secrets.keep(from, name, to) => (name.to_owned(), key),
        Some((name, key)) => copy(secrets).unwrap_or((name.to_owned(), key)),
        None => copy(secrets).unwrap_or_else(|| {
            authentication.remark(format!(
                "the password is read from Strimzi's Secret {}, which is deleted with this KafkaUser: add that Secret to the input",
                user.name
            ));
            (user.name.to_owned(), "password")
        }),
    };
    json!({ "valueFrom": { "secretKeyRef": { "name": name, "key": key } } })
}

fn acls(authorization: Field<'_>) -> Vec<Value> {
    authorization.get("type").one_of(&["simple"]);
    let mut rules = Vec::new();
    for field in authorization.get("acls").items() {
        let is_denial =
            field.get("type").is_given() && field.get("type").one_of(&["allow", "deny"]) != Some("allow");
        match rule(field, is_denial) {
            Ok(rule) => rules.push(rule),
            Err(why) if is_denial => {
                authorization.leave_out(format!(
                    "a deny rule is invalid, and the remaining rules would allow too much: {why}"
                ));
                return Vec::new();
            }
            Err(why) => field.leave_out(why),
        }
    }
    rules
}

/// Converts an ACL rule completely or not at all, because dropping a field would change its meaning.
fn rule(field: Field<'_>, is_denial: bool) -> Result<Value, String> {
    let resource = field.get("resource");
    let word = |field: Field<'_>, name: &str, words: &[&'static str]| {
        field.one_of(words).ok_or_else(|| format!("{name} must be one of {}", words.join(", ")))
    };
    if is_denial {
        word(field.get("type"), "type", &["allow", "deny"])?;
    }
    let kind = word(resource.get("type"), "resource.type", RESOURCES)?;
    let name = resource.get("name").text_up_to(1024).filter(|_| kind != "cluster");
    if name.is_none() && kind != "cluster" {
        return Err("resource.name is missing".to_owned());
    }
    let pattern = resource.get("patternType");
    let pattern = pattern
        .is_given()
        .then(|| word(pattern, "resource.patternType", &["literal", "prefix"]))
        .transpose()?;
    // Older Strimzi versions have one operation per rule.
    let named = field.get("operations").items().into_iter().chain([field.get("operation")]);
    let operations = named.filter(|one| one.is_given()).map(|one| word(one, "an operation", OPERATIONS));
    let operations: Vec<_> = operations.collect::<Result<_, _>>()?;
    let host = field.get("host").text_up_to(253);
    if operations.is_empty() || field.get("host").is_left_out() {
        return Err("the ACL rule has no operations, or its host is invalid".to_owned());
    }
    let pattern = pattern.filter(|pattern| *pattern == "prefix" && kind != "cluster");
    Ok(compact(json!({
        "type": is_denial.then_some("deny"),
        "resource": compact(json!({ "type": kind, "name": name, "patternType": pattern })),
        "operations": operations,
        "host": host.filter(|host| *host != "*"),
    })))
}

/// Converts a user's quotas or the default quotas.
pub(crate) fn quotas(field: Field<'_>) -> Value {
    let share = |name: &str| {
        let number = field
            .get(name)
            .setting()?
            .parse::<f64>()
            .ok()
            .filter(|number| number.is_finite() && *number >= 0.0);
        number.or_else(|| field.get(name).reject("expected a non-negative number"))
    };
    compact(json!({
        "producerByteRate": field.get("producerByteRate").number(1..=i64::MAX),
        "consumerByteRate": field.get("consumerByteRate").number(1..=i64::MAX),
        "requestPercentage": share("requestPercentage"),
        "controllerMutationRate": share("controllerMutationRate"),
    }))
}
