//! Names of a cluster's Kubernetes objects. They are a stable interface; see docs/internals/design.md.

use uuid::Uuid;

/// Returns the name of the main StatefulSet or of a pool's: `demo`, `demo-large`.
#[must_use]
pub fn stateful_set(cluster: &str, pool: Option<&str>) -> String {
    pool.map_or_else(|| cluster.to_owned(), |pool| format!("{cluster}-{pool}"))
}

/// Returns the name of a broker's pod: `demo-0`, `demo-large-100`.
#[must_use]
pub fn pod(stateful_set: &str, broker: i32) -> String {
    format!("{stateful_set}-{broker}")
}

/// Parses the broker id from the name of a pod of `cluster`, including pods in pools.
#[must_use]
pub fn broker_of_pod(cluster: &str, pod: &str) -> Option<i32> {
    let (stateful_set, _) = pod.rsplit_once('-')?;
    let pool = stateful_set.strip_prefix(cluster)?;
    let is_pool =
        pool.strip_prefix('-').is_some_and(|pool| pool.starts_with(|first: char| first.is_ascii_lowercase()));
    numbered(stateful_set, pod).filter(|_| pool.is_empty() || is_pool)
}

/// Returns the name of a broker's Lease, which does not depend on its pool: `demo-0`.
#[must_use]
pub fn lease(cluster: &str, broker: i32) -> String {
    format!("{cluster}-{broker}")
}

/// Parses the broker id from the name of a Lease of `cluster`.
#[must_use]
pub fn broker_of_lease(cluster: &str, lease: &str) -> Option<i32> {
    numbered(cluster, lease)
}

/// Returns the name of the headless Service that gives pods their DNS names: `demo`.
#[must_use]
pub fn headless_service(cluster: &str) -> String {
    cluster.to_owned()
}

/// Returns the name of the bootstrap Service: `demo-bootstrap`.
#[must_use]
pub fn bootstrap_service(cluster: &str) -> String {
    format!("{cluster}-bootstrap")
}

/// Returns the name of the ConfigMap with `broker.properties`: `demo`.
#[must_use]
pub fn config_map(cluster: &str) -> String {
    cluster.to_owned()
}

/// Returns the name of the Secret with the resolved listeners, including certificates and keys:
/// `demo-listeners`.
#[must_use]
pub fn listeners_secret(cluster: &str) -> String {
    format!("{cluster}-listeners")
}

/// Returns the name of the Secret with the users' SCRAM credentials: `demo-credentials`.
#[must_use]
pub fn credentials_secret(cluster: &str) -> String {
    format!("{cluster}-credentials")
}

/// Returns the name of the ConfigMap with the cluster CA's certificate as `ca.crt`: `demo-ca`.
#[must_use]
pub fn ca_config_map(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// Returns the name of the Secret with the CA's certificate and key, which only the operator reads:
/// `demo-ca`.
#[must_use]
pub fn ca_secret(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// Returns the name of an external listener's Service: `demo-external`.
#[must_use]
pub fn external_service(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}")
}

/// Returns the name of a broker's Service, whose address is stable across pod restarts: `demo-broker-0`.
#[must_use]
pub fn broker_service(cluster: &str, broker: i32) -> String {
    format!("{cluster}-broker-{broker}")
}

/// Returns the name of the Service for ZooKeeper clients: `demo-zookeeper`.
#[must_use]
pub fn zookeeper_service(cluster: &str) -> String {
    format!("{cluster}-zookeeper")
}

/// Returns a broker's in-cluster host name, independent of the DNS domain: `demo-broker-0.default.svc`.
#[must_use]
pub fn broker_host(cluster: &str, namespace: &str, broker: i32) -> String {
    format!("{}.{namespace}.svc", broker_service(cluster, broker))
}

/// Returns the name of a KafkaPartitions object: `demo-0`.
#[must_use]
pub fn partitions_object(cluster: &str, chunk: u32) -> String {
    format!("{cluster}-{chunk}")
}

/// Parses the index from the name of a KafkaPartitions object of `cluster`: 3 for `demo-3`.
#[must_use]
pub fn chunk_of_object(cluster: &str, object: &str) -> Option<u32> {
    numbered(cluster, object)
}

fn numbered<T: std::str::FromStr + ToString>(cluster: &str, name: &str) -> Option<T> {
    let digits = name.strip_prefix(cluster)?.strip_prefix('-')?;
    let number: T = digits.parse().ok()?;
    (number.to_string() == digits && !digits.starts_with('-')).then_some(number)
}

/// Formats a UUID like Kafka's topic and cluster ids: 22 characters of URL-safe Base64 (RFC 4648) without
/// padding.
#[must_use]
pub fn kafka_uuid(id: Uuid) -> String {
    // 128 bits are 21 groups of 6 bits plus 2 bits, which become the high bits of the last group.
    let bits = id.as_u128();
    (0..22u32)
        .map(|index| {
            let six = if index < 21 { bits >> (122 - 6 * index) } else { bits << 4 } & 0x3f;
            usize::try_from(six).ok().and_then(|six| ALPHABET.get(six)).map_or('A', |byte| char::from(*byte))
        })
        .collect()
}

/// Returns the name of the KafkaUser that holds a user's restored ACLs and quotas until the user's own
/// KafkaUser takes over. `cluster` is empty in standalone mode.
#[must_use]
pub fn restored_user(cluster: &str, user: &str) -> String {
    super::object_name_in(cluster, &format!("restored-{user}"))
}

/// The digits of URL-safe Base64.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Parses a topic ID, given as a UUID or in the Base64 form that Kafka's tools print.
#[must_use]
pub fn parse_topic_id(text: &str) -> Option<Uuid> {
    let Ok([digits @ .., last]) = <[u8; 22]>::try_from(text.as_bytes()) else { return text.parse().ok() };
    let value = |digit| ALPHABET.iter().zip(0u128..).find(|(known, _)| **known == digit).map(|(_, six)| six);
    let high = digits.into_iter().try_fold(0u128, |bits, digit| Some(bits << 6 | value(digit)?))?;
    Some(Uuid::from_u128(high << 2 | value(last)? >> 4)).filter(|id| kafka_uuid(*id) == text)
}
