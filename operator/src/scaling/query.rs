//! Parses external metrics requests. The path has the namespace and the metric, and the label selector has
//! the group.

use std::collections::BTreeMap;

use hyper::StatusCode;
use milena_cluster_protocol::lag::GroupName;

use super::{ErrorResponse, GROUP, VERSION};

/// The labels that a selector may use.
const LABELS: [&str; 6] = ["group", "group-sha256", "cluster", "cluster-namespace", "topic", "uncommitted"];
/// Minimum number of hex digits in the `group-sha256` label, to avoid collisions. The label holds only a
/// prefix of the group id's SHA-256, because a label value has at most 63 characters.
const MIN_HASH_DIGITS: usize = 16;

/// A supported metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// The number of records that a group has not consumed.
    Records,
    /// The age of the oldest unconsumed record.
    Seconds,
}

impl Metric {
    pub(crate) const ALL: [Self; 2] = [Self::Records, Self::Seconds];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Records => "milena_consumer_group_lag",
            Self::Seconds => "milena_consumer_group_lag_seconds",
        }
    }
}

/// The endpoint that a path refers to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Route<'a> {
    /// The OpenAPI document. It is served because the Kubernetes API server would otherwise keep requesting
    /// it.
    OpenApi,
    /// The discovery document that lists the versions of the external metrics API.
    Group,
    /// The list of metrics.
    Resources,
    /// One metric in a namespace.
    Metric { namespace: &'a str, metric: Metric },
}

impl<'a> Route<'a> {
    pub(crate) fn of(path: &'a str) -> Result<Self, ErrorResponse> {
        let is_name = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let route = match path.trim_matches('/').split('/').collect::<Vec<_>>()[..] {
            ["openapi", "v2" | "v3"] => Some(Self::OpenApi),
            ["apis", GROUP] => Some(Self::Group),
            ["apis", GROUP, VERSION] => Some(Self::Resources),
            ["apis", GROUP, VERSION, "namespaces", namespace, name] if is_name(namespace) => {
                let metric = Metric::ALL.into_iter().find(|metric| metric.name() == name);
                metric.map(|metric| Self::Metric { namespace, metric })
            }
            _ => None,
        };
        route.ok_or_else(|| {
            let names = Metric::ALL.map(Metric::name).join(" and ");
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("not found: Milena only serves the namespaced metrics {names}"),
            )
        })
    }
}

/// A parsed label selector.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Query {
    pub group: GroupName,
    /// Name of the KafkaCluster. None selects the only cluster in the namespace.
    pub cluster: Option<String>,
    /// Namespace of the KafkaCluster. None selects the namespace of the request.
    pub cluster_namespace: Option<String>,
    /// The topic to measure. None selects all topics that the group consumes.
    pub topic: Option<String>,
    /// Whether a partition without a committed offset adds all its records to the lag. If false, it adds
    /// nothing.
    pub counts_uncommitted: bool,
    /// All labels of the selector.
    pub labels: BTreeMap<String, String>,
}

impl Query {
    /// Parses a URL query string.
    pub(crate) fn parse(query: &str) -> Result<Self, ErrorResponse> {
        let selector = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "labelSelector");
        Self::of_selector(&selector.unwrap_or_default().1)
            .map_err(|why| ErrorResponse::new(StatusCode::BAD_REQUEST, why))
    }

    fn of_selector(selector: &str) -> Result<Self, String> {
        let mut labels = BTreeMap::new();
        for term in selector.split(',').map(str::trim).filter(|term| !term.is_empty()) {
            let (name, value) = parse_equality(term).ok_or_else(|| {
                format!("the selector only supports matchLabels, such as group=billing, not {term:.100}")
            })?;
            if !LABELS.contains(&name) {
                return Err(format!(
                    "unknown selector label {name:.100}; the supported labels are {}",
                    LABELS.join(", ")
                ));
            }
            if labels.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(format!("the selector has the label {name} twice"));
            }
        }
        let label = |name: &str| labels.get(name).cloned();
        let is_hash =
            |text: &str| text.len() >= MIN_HASH_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let group = match (label("group"), label("group-sha256")) {
            (Some(id), None) => GroupName::Id(id),
            (None, Some(hash)) if is_hash(&hash) => GroupName::Sha256(hash.to_ascii_lowercase()),
            (None, Some(_)) => {
                return Err(format!(
                    "group-sha256 must be the first {MIN_HASH_DIGITS} or more hex digits of the SHA-256 of \
                     the group id"
                ));
            }
            _ => {
                return Err(
                    "the selector must specify exactly one group, with the label group or group-sha256"
                        .to_owned(),
                );
            }
        };
        let counts_uncommitted = match label("uncommitted").as_deref() {
            None | Some("latest") => false,
            Some("earliest") => true,
            Some(other) => return Err(format!("uncommitted must be earliest or latest, not {other:.100}")),
        };
        let (cluster, cluster_namespace, topic) =
            (label("cluster"), label("cluster-namespace"), label("topic"));
        // Validate the namespace name, because it becomes part of a Kubernetes API path.
        if cluster_namespace
            .as_ref()
            .is_some_and(|name| name.contains(|it: char| !it.is_ascii_alphanumeric() && it != '-'))
        {
            return Err("cluster-namespace is not a valid namespace name".to_owned());
        }
        Ok(Self { group, cluster, cluster_namespace, topic, counts_uncommitted, labels })
    }
}

/// Parses `a=b`, `a==b` or `a in (b)` into a name and a value.
fn parse_equality(term: &str) -> Option<(&str, &str)> {
    let in_list = || term.strip_suffix(')')?.split_once(" in (");
    let (name, value) = term.split_once("==").or_else(|| term.split_once('=')).or_else(in_list)?;
    Some((name.trim(), value.trim())).filter(|(name, value)| !name.ends_with('!') && !value.is_empty())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;

    use super::*;

    #[test]
    fn a_path_names_a_metric_in_a_namespace() {
        let path = "/apis/external.metrics.k8s.io/v1beta1/namespaces/shop/milena_consumer_group_lag_seconds";
        assert_eq!(Route::of(path), Ok(Route::Metric { namespace: "shop", metric: Metric::Seconds }));
        assert_eq!(Route::of("/apis/external.metrics.k8s.io/v1beta1/"), Ok(Route::Resources));
        for other in ["", "/apis", &path.replace("shop", ".."), &path.replace("lag", "log")] {
            assert_eq!(Route::of(other).unwrap_err().status, StatusCode::NOT_FOUND, "{other}");
        }
    }

    #[test]
    fn equivalent_selector_forms_are_parsed() {
        for query in [
            "labelSelector=cluster%3Ddemo%2Cgroup%3Dshop.billing",
            "timeout=5s&labelSelector=group==shop.billing,+cluster+=+demo",
            "labelSelector=cluster+in+%28demo%29%2Cgroup+in+%28shop.billing%29",
        ] {
            let read = Query::parse(query).unwrap();
            assert_eq!(
                (read.group, read.cluster),
                (GroupName::Id("shop.billing".into()), Some("demo".into()))
            );
        }
        let read = Query::of_selector("group-sha256=0123456789ABCDEF,uncommitted=earliest").unwrap();
        assert_eq!(
            (read.group, read.counts_uncommitted),
            (GroupName::Sha256("0123456789abcdef".into()), true)
        );
    }

    #[test]
    fn invalid_selector_is_rejected_with_cause() {
        for (selector, cause) in [
            ("", "one group"),
            ("group=a,group-sha256=0123456789abcdef", "one group"),
            ("group=a,group=b", "twice"),
            ("group!=a", "matchLabels"),
            ("group in (a,b)", "matchLabels"),
            ("group notin (a)", "matchLabels"),
            ("group=a,topics=b", "unknown selector label topics"),
            ("group-sha256=abc", "16 or more"),
            ("group=a,uncommitted=yes", "earliest or latest"),
            ("group=a,cluster-namespace=../x", "not a valid namespace name"),
        ] {
            let why = Query::of_selector(selector).unwrap_err();
            assert!(why.contains(cause), "{selector}: {why}");
        }
    }

    #[test]
    fn accepted_selectors_round_trip() {
        let pieces = ["group=", "group", ",topic=", "=", "!", ",", " in (", ")", " ", "é", "a", "%", "+"];
        let (mut random, mut taken) = (StdRng::seed_from_u64(1), 0);
        for length in (0..20_000).map(|round| round % 8) {
            let selector: String = (0..length).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            let Ok(query) = Query::of_selector(&selector) else { continue };
            let terms: Vec<String> =
                query.labels.iter().map(|(name, value)| format!("{name}=={value}")).collect();
            assert_eq!(Query::of_selector(&terms.join(",")), Ok(query), "{selector}");
            taken += 1;
        }
        assert!(taken > 100, "{taken}");
    }
}
