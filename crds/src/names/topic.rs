//! Names of topics in Kafka, and the names of their KafkaTopics.

/// Maximum length of a topic name, in bytes.
pub(crate) const MAX_TOPIC_NAME: usize = 249;
/// Maximum length of a Kubernetes object name (DNS subdomain).
const MAX_OBJECT_NAME: usize = 253;
/// Length of the hash suffix: `--` and 8 hex digits.
const SUFFIX: usize = 10;

/// An invalid topic name. The messages match Kafka's `Topic.validate`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The name is empty.
    #[error("Topic name is invalid: the empty string is not allowed")]
    Empty,
    /// The name is `.` or `..`, which are not usable as directory names.
    #[error("Topic name is invalid: '{0}' is not allowed")]
    Dots(String),
    /// Longer than [`MAX_TOPIC_NAME`].
    #[error(
        "Topic name is invalid: the length of '{}' is longer than the max allowed length {MAX_TOPIC_NAME}",
        truncate_name(.0)
    )]
    TooLong(String),
    /// The name has a character other than ASCII letters, digits and `._-`.
    #[error(
        "Topic name is invalid: '{}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'",
        truncate_name(.0)
    )]
    Characters(String),
}

/// Truncates an invalid name for use in a message.
fn truncate_name(name: &str) -> String {
    name.chars().take(MAX_TOPIC_NAME + 1).collect()
}

/// The topic in which share coordinators store the state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// Returns whether `name` is an internal topic.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    matches!(name, "__consumer_offsets" | "__transaction_state" | SHARE_STATE_TOPIC)
}

/// Validates a topic name by Kafka's rules.
///
/// # Errors
/// Returns the same error as Kafka.
pub fn check_topic_name(name: &str) -> Result<(), InvalidName> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    match name {
        "" => Err(InvalidName::Empty),
        "." | ".." => Err(InvalidName::Dots(name.to_owned())),
        _ if name.len() > MAX_TOPIC_NAME => Err(InvalidName::TooLong(truncate_name(name))),
        _ if !name.bytes().all(legal) => Err(InvalidName::Characters(name.to_owned())),
        _ => Ok(()),
    }
}

/// Returns the name with `.` replaced by `_`, as in Kafka's metrics. Topics with the same result collide.
#[must_use]
pub fn metric_name(name: &str) -> String {
    name.replace('.', "_")
}

/// Returns the KafkaTopic name for a topic that a Kafka client creates.
///
/// This is the topic name itself if it is a valid object name and does not look like a name that this
/// function generates. Otherwise it is the closest valid name plus a hash of the topic name:
/// `__consumer_offsets` becomes `consumer-offsets--` and 8 hex digits.
#[must_use]
pub fn object_name(topic: &str) -> String {
    if is_object_name(topic) && !looks_derived(topic) {
        return topic.to_owned();
    }
    derived(topic, topic)
}

/// Returns the fallback name for when another cluster's topic in the namespace already uses [`object_name`].
#[must_use]
pub fn object_name_in(cluster: &str, topic: &str) -> String {
    derived(topic, &format!("{cluster}/{topic}"))
}

fn derived(topic: &str, hashed: &str) -> String {
    let mut name = String::with_capacity(topic.len() + SUFFIX);
    for character in topic.chars() {
        let legal = match character.to_ascii_lowercase() {
            c if c.is_ascii_alphanumeric() => c,
            '.' if name.ends_with(|c: char| c.is_ascii_alphanumeric()) => '.',
            _ => '-',
        };
        // Skip a hyphen at the start of a DNS label, where it is invalid, and collapse consecutive hyphens.
        if legal == '-' && (name.is_empty() || name.ends_with(['.', '-'])) {
            continue;
        }
        name.push(legal);
    }
    name.truncate(MAX_OBJECT_NAME - SUFFIX);
    let stem = name.trim_end_matches(['.', '-']);
    let stem = if stem.is_empty() { "topic" } else { stem };
    format!("{stem}--{:08x}", fnv1a(hashed.as_bytes()))
}

/// Returns whether `name` is a lowercase DNS subdomain (RFC 1123).
fn is_object_name(name: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let label = |label: &str| {
        !label.is_empty() && label.bytes().all(inner) && !label.starts_with('-') && !label.ends_with('-')
    };
    name.len() <= MAX_OBJECT_NAME && name.split('.').all(label)
}

fn looks_derived(name: &str) -> bool {
    name.rsplit_once("--")
        .is_some_and(|(_, tail)| tail.len() == 8 && tail.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Computes FNV-1a folded to 32 bits. Unlike the standard library's hashes, it is stable across releases.
fn fnv1a(bytes: &[u8]) -> u32 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    u32::try_from((hash ^ (hash >> 32)) & 0xffff_ffff).unwrap_or_default()
}
