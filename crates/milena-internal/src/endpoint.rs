//! What annotations of a broker's Lease say of keys: the broker's own, and that of the operator which works.
//!
//! Each names the broker epoch for which it was written. An earlier release that takes the broker over leaves annotations
//! that it does not know as they are, and raises the epoch: so it is seen that they are not about it.

use std::{fmt, str::FromStr};

use crate::frame::unreadable;
use crate::{PublicKey, Unreadable};

/// Where other brokers and the operator reach a broker, and by which key they know it. As text: `port=9091 key=…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The port for brokers and the operator.
    pub port: u16,
    /// The key that the broker proves to have.
    pub key: PublicKey,
}

impl Endpoint {
    /// The annotation, in that broker epoch: `epoch=7 port=9091 key=…`.
    #[must_use]
    pub fn annotation(&self, epoch: i32) -> String {
        format!("epoch={epoch} {self}")
    }

    /// What the annotation says; none where it is of another broker epoch, or cannot be read.
    #[must_use]
    pub fn read(annotation: &str, epoch: i32) -> Option<Self> {
        annotation.parse().ok().filter(|_| is_of(annotation, epoch))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "port={} key={}", self.port, self.key)
    }
}

impl FromStr for Endpoint {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        let port = field(text, "port").and_then(|port| port.parse().ok()).filter(|port| *port > 0);
        let key = field(text, "key").and_then(|key| key.parse().ok());
        port.zip(key).map(|(port, key)| Self { port, key }).ok_or_else(|| unreadable(text))
    }
}

/// The annotation by which the operator says its key to a broker in that broker epoch: `epoch=7 key=…`.
#[must_use]
pub fn operator_annotation(key: PublicKey, epoch: i32) -> String {
    format!("epoch={epoch} key={key}")
}

/// The operator's key in its annotation; none where it is of another broker epoch, or cannot be read.
#[must_use]
pub fn read_operator(annotation: &str, epoch: i32) -> Option<PublicKey> {
    field(annotation, "key")?.parse().ok().filter(|_| is_of(annotation, epoch))
}

fn is_of(annotation: &str, epoch: i32) -> bool {
    field(annotation, "epoch").is_some_and(|text| text.parse() == Ok(epoch))
}

/// The value of a field; what a later release adds is passed over.
pub(crate) fn field<'a>(annotation: &'a str, name: &str) -> Option<&'a str> {
    annotation.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyPair;

    #[test]
    fn what_is_written_is_read_in_the_same_life_alone() {
        let key = KeyPair::generate().unwrap().public();
        let endpoint = Endpoint { port: 9091, key };
        let text = endpoint.annotation(7);
        assert_eq!(text, format!("epoch=7 port=9091 key={key}"));
        assert_eq!(Endpoint::read(&text, 7), Some(endpoint));
        assert_eq!(Endpoint::read(&text, 8), None, "a broker of the first release has taken over");
        assert_eq!(Endpoint::read(&format!("{text} more=1"), 7), Some(endpoint));
        let text = operator_annotation(key, 7);
        assert_eq!((read_operator(&text, 7), read_operator(&text, 8)), (Some(key), None));
        assert_eq!(Endpoint::read(&text, 7), None, "it has no port");
        for wrong in ["", "epoch=7", "epoch=7 port=0 key=", "port=9091 epoch=7 key=00", "===== = epoch"] {
            assert_eq!((Endpoint::read(wrong, 7), read_operator(wrong, 7)), (None, None), "{wrong}");
        }
    }
}
