//! Whose key it is that a process proves to have: annotations of one KafkaPartitions object say so, one a broker and one of the
//! operator that works. That kind nobody may write but the operator and brokers, whereas `edit`, Kubernetes' own role, includes
//! Leases.
//!
//! Each broker writes its own, once a life. The operator writes its own, and those of brokers of earlier releases, which write
//! none.

use std::{collections::BTreeMap, fmt, net::IpAddr, str::FromStr};

use milena_crds::KafkaCluster;

use crate::endpoint::field;
use crate::frame::unreadable;
use crate::{Endpoint, Member, PublicKey, Unreadable};

/// Condition of a KafkaCluster whose members are known: from then on Leases are not asked who belongs to it. An operator of an
/// earlier release, whose brokers stand in their Leases alone, drops it with its first status.
pub const CONDITION: &str = "Members";

/// What the annotations' names begin with.
const PREFIX: &str = "milena.dev/";

/// The KafkaPartitions object with the members of a cluster: `demo-members`.
#[must_use]
pub fn object_name(cluster: &str) -> String {
    format!("{cluster}-members")
}

/// The annotation of a member: `milena.dev/operator`, `milena.dev/broker-1`.
#[must_use]
pub fn annotation_of(member: Member) -> String {
    format!("{PREFIX}{member}")
}

/// Whether the members of that cluster are known.
#[must_use]
pub fn are_known(cluster: &KafkaCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.type_ == CONDITION && condition.status == "True")
}

/// The members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The key of the operator that works.
    pub operator: Option<PublicKey>,
    /// Each broker, by its id.
    pub brokers: BTreeMap<i32, Registration>,
}

/// Where a broker is, and by what it is known. As text: `epoch=7 address=10.0.0.5 port=9091 key=…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Its broker epoch.
    pub epoch: i32,
    /// Address of its pod; none where it has none of its own.
    pub address: Option<IpAddr>,
    /// Port and key; none: it runs the first release, and its address stands for it.
    pub endpoint: Option<Endpoint>,
}

impl Members {
    /// Those that the annotations of the object name. What cannot be read is left out.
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
    /// Whether it is to take the place of that one: a process that runs on in an earlier life than the last takes none.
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
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        let epoch =
            field(text, "epoch").and_then(|epoch| epoch.parse().ok()).ok_or_else(|| unreadable(text))?;
        let address = field(text, "address").map(str::parse).transpose().map_err(|_| unreadable(text))?;
        // One whose key cannot be read must not pass for one without.
        let endpoint = field(text, "key").map(|_| text.parse()).transpose()?;
        Ok(Self { epoch, address, endpoint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyPair;

    #[test]
    fn what_is_written_is_read() {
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
    fn annotations_name_members() {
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
    fn a_former_life_takes_no_place() {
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
