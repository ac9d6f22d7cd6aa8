//! Names of the objects of a cluster. Others rely on them: see the architecture page.

use uuid::Uuid;

/// The StatefulSet of the brokers that are in no pool, or of a pool: `demo`, `demo-large`.
#[must_use]
pub fn stateful_set(cluster: &str, pool: Option<&str>) -> String {
    pool.map_or_else(|| cluster.to_owned(), |pool| format!("{cluster}-{pool}"))
}

/// The pod of a broker of that StatefulSet: `demo-0`, `demo-large-100`.
#[must_use]
pub fn pod(stateful_set: &str, broker: i32) -> String {
    format!("{stateful_set}-{broker}")
}

/// The broker id in the name of a pod of `cluster`, in a pool or not.
#[must_use]
pub fn broker_of_pod(cluster: &str, pod: &str) -> Option<i32> {
    let (stateful_set, _) = pod.rsplit_once('-')?;
    let pool = stateful_set.strip_prefix(cluster)?;
    let is_pool =
        pool.strip_prefix('-').is_some_and(|pool| pool.starts_with(|first: char| first.is_ascii_lowercase()));
    numbered(stateful_set, pod).filter(|_| pool.is_empty() || is_pool)
}

/// The Lease of a broker, in a pool or not: `demo-0`.
#[must_use]
pub fn lease(cluster: &str, broker: i32) -> String {
    format!("{cluster}-{broker}")
}

/// The broker id in the name of a Lease of `cluster`.
#[must_use]
pub fn broker_of_lease(cluster: &str, lease: &str) -> Option<i32> {
    numbered(cluster, lease)
}

/// The headless Service that gives each pod its name: `demo`.
#[must_use]
pub fn headless_service(cluster: &str) -> String {
    cluster.to_owned()
}

/// The Service that clients begin with: `demo-bootstrap`.
#[must_use]
pub fn bootstrap_service(cluster: &str) -> String {
    format!("{cluster}-bootstrap")
}

/// The ConfigMap with `broker.properties`: `demo`.
#[must_use]
pub fn config_map(cluster: &str) -> String {
    cluster.to_owned()
}

/// The Secret with the listeners as brokers serve them, certificates and keys included: `demo-listeners`.
#[must_use]
pub fn listeners_secret(cluster: &str) -> String {
    format!("{cluster}-listeners")
}

/// The Secret with what passwords of users are checked against: `demo-credentials`.
#[must_use]
pub fn credentials_secret(cluster: &str) -> String {
    format!("{cluster}-credentials")
}

/// The ConfigMap with the certificate of the cluster's authority, as `ca.crt`: `demo-ca`.
#[must_use]
pub fn authority_config_map(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The Secret with that authority's certificate and key, which the operator alone reads: `demo-ca`.
#[must_use]
pub fn authority_secret(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The Service by which clients from outside the Kubernetes cluster come to a listener: `demo-external`.
#[must_use]
pub fn external_service(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}")
}

/// The Service of one broker, whose address stays while pods come and go: `demo-broker-0`.
#[must_use]
pub fn broker_service(cluster: &str, broker: i32) -> String {
    format!("{cluster}-broker-{broker}")
}

/// The Service that answers ZooKeeper's clients: `demo-zookeeper`.
#[must_use]
pub fn zookeeper_service(cluster: &str) -> String {
    format!("{cluster}-zookeeper")
}

/// Host name of a broker inside the Kubernetes cluster, whatever its DNS domain: `demo-broker-0.default.svc`.
#[must_use]
pub fn broker_host(cluster: &str, namespace: &str, broker: i32) -> String {
    format!("{}.{namespace}.svc", broker_service(cluster, broker))
}

/// A KafkaPartitions object: `demo-0`.
#[must_use]
pub fn partitions_object(cluster: &str, chunk: u32) -> String {
    format!("{cluster}-{chunk}")
}

/// The number of a KafkaPartitions object of `cluster`.
#[must_use]
pub fn chunk_of_object(cluster: &str, object: &str) -> Option<u32> {
    numbered(cluster, object)
}

fn numbered<T: std::str::FromStr + ToString>(cluster: &str, name: &str) -> Option<T> {
    let digits = name.strip_prefix(cluster)?.strip_prefix('-')?;
    let number: T = digits.parse().ok()?;
    (number.to_string() == digits && !digits.starts_with('-')).then_some(number)
}

/// A UUID as Kafka writes topic and cluster ids: 22 characters of URL-safe Base64 (RFC 4648) without padding.
#[must_use]
pub fn kafka_uuid(id: Uuid) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    // 128 bits are 21 times six bits and two more, which stand at the top of the last six.
    let bits = id.as_u128();
    (0..22u32)
        .map(|index| {
            let six = if index < 21 { bits >> (122 - 6 * index) } else { bits << 4 } & 0x3f;
            usize::try_from(six).ok().and_then(|six| ALPHABET.get(six)).map_or('A', |byte| char::from(*byte))
        })
        .collect()
}
