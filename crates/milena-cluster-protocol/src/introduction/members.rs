//! The registry of the public keys of a cluster's brokers and active operator.
//!
//! Each key is an annotation on one KafkaPartitions object, because only the operator and brokers may write
//! that kind. Leases would not be safe: Kubernetes' built-in `edit` role can write them.
//!
//! Each broker writes its own annotation once per incarnation. The operator writes its own, and
//! corrects those of brokers.

use std::{collections::BTreeMap, fmt, net::IpAddr, str::FromStr};

use milena_crds::KafkaCluster;
use milena_reasons::condition_type;

use crate::endpoint::field;
use crate::frame::malformed;
use crate::{DecodeError, Endpoint, Member, PublicKey};

/// Type of the KafkaCluster condition that is true once all brokers and the operator have registered their
/// public keys in the KafkaPartitions object `<cluster>-members`. From then on, keys in Leases no longer
/// authenticate a peer.
pub const CONDITION: &str = condition_type::MEMBERS;

/// Prefix of the annotations that hold the public keys of the brokers and the operator.
const PREFIX: &str = "milena.dev/";

/// Returns the name of the KafkaPartitions object that holds the public keys of a cluster's brokers and
/// operator, such as `demo-members`.
#[must_use]
pub fn object_name(cluster: &str) -> String {
    format!("{cluster}-members")
}

/// Returns the name of a member's annotation, such as `milena.dev/operator` or `milena.dev/broker-1`.
#[must_use]
pub fn annotation_of(member: Member) -> String {
    format!("{PREFIX}{member}")
}

/// Returns whether the public keys of all brokers and the operator are registered, according to the
/// KafkaCluster's [`CONDITION`].
#[must_use]
pub fn are_known(cluster: &KafkaCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.type_ == CONDITION && condition.status == "True")
}

/// The registered members of a cluster: its active operator and its brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The public key of the active operator.
    pub operator: Option<PublicKey>,
    /// The registration of each broker, by broker id.
    pub brokers: BTreeMap<i32, Registration>,
}

/// A broker's address and public key. Text form: `epoch=7 address=10.0.0.5 port=9091 key=…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The broker epoch.
    pub epoch: i32,
    /// The pod's IP address, or `None` if the pod has no address of its own.
    pub address: Option<IpAddr>,
    /// The internal port and public key. A broker without them cannot authenticate.
    pub endpoint: Option<Endpoint>,
}

impl Members {
    /// Parses the members from the object's annotations. Malformed annotations are skipped.
    #[must_use]
    pub fn read(annotations: &BTreeMap<String, String>) -> Self {
        let mut members = Self::default();
        for (name, text) in annotations {
            match name.strip_prefix(PREFIX).map(str::parse) {
                Some(Ok(Member::Operator)) => members.operator = text.parse().ok(),
                Some(Ok(Member::Broker(id))) => {
                    members.brokers.extend(text.parse().ok().map(|registration| (id, registration)));
                }
                _ => {}
            }
        }
        members
    }
}

impl Registration {
    /// Returns whether this registration should replace `other`, the one that is stored for the broker. That
    /// is the case if none is stored, or if the two differ and this one's broker epoch is at least as high.
    #[must_use]
    pub fn replaces(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| other != self && other.epoch <= self.epoch)
    }
}

impl fmt::Display for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch={}", self.epoch)?;
        if let Some(address) = self.address {
            write!(f, " address={address}")?;
        }
        self.endpoint.map_or(Ok(()), |endpoint| write!(f, " {endpoint}"))
    }
}

impl FromStr for Registration {
    type Err = DecodeError;

    fn from_str(text: &str) -> Result<Self, DecodeError> {
        let epoch =
            field(text, "epoch").and_then(|epoch| epoch.parse().ok()).ok_or_else(|| malformed(text))?;
        let address = field(text, "address").map(str::parse).transpose().map_err(|_| malformed(text))?;
        let endpoint = field(text, "key").map(|_| text.parse()).transpose()?;
        Ok(Self { epoch, address, endpoint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyPair;

    #[test]
    fn encoding_round_trips() {
        let key = KeyPair::generate().unwrap().public();
        let endpoint = Some(Endpoint { port: 9091, key });
        let all = [
            (Some("10.0.0.5"), endpoint, format!("epoch=7 address=10.0.0.5 port=9091 key={key}")),
            (Some("fd00::5"), None, "epoch=7 address=fd00::5".to_owned()),
            (None, endpoint, format!("epoch=7 port=9091 key={key}")),
        ];
        for (address, endpoint, text) in all {
            let address = address.map(|address| address.parse().unwrap());
            let registration = Registration { epoch: 7, address, endpoint };
            assert_eq!(registration.to_string(), text);
            assert_eq!(text.parse(), Ok(registration));
            assert_eq!(format!("{text} more=1").parse(), Ok(registration));
        }
        for wrong in
            ["", "epoch=x", "address=10.0.0.5", "epoch=7 address=here", "epoch=7 address=10.0.0.5 key=00"]
        {
            assert!(wrong.parse::<Registration>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn members_are_parsed_from_annotations() {
        let key = KeyPair::generate().unwrap().public();
        let registration =
            Registration { epoch: 1, address: None, endpoint: Some(Endpoint { port: 1, key }) };
        let annotations = [
            (annotation_of(Member::Operator), key.to_string()),
            (annotation_of(Member::Broker(12)), registration.to_string()),
            (annotation_of(Member::Broker(13)), "?".to_owned()),
            ("milena.dev/applied".to_owned(), "1".to_owned()),
            ("broker-1".to_owned(), registration.to_string()),
        ];
        let members = Members::read(&annotations.into());
        assert_eq!(members, Members { operator: Some(key), brokers: [(12, registration)].into() });
    }

    #[test]
    fn older_broker_epoch_does_not_replace_registration() {
        let of = |epoch, port| {
            let key = "a".repeat(64).parse().unwrap();
            Registration { epoch, address: None, endpoint: Some(Endpoint { port, key }) }
        };
        assert!(
            of(2, 1).replaces(None)
                && of(2, 1).replaces(Some(&of(1, 1)))
                && of(2, 1).replaces(Some(&of(2, 2)))
        );
        assert!(!of(2, 1).replaces(Some(&of(2, 1))) && !of(2, 1).replaces(Some(&of(3, 1))));
    }
}
