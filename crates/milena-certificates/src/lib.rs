//! Certificates: an [`Authority`] that signs those of brokers and users, a verdict on those that users bring ([`judge`]), and which
//! of [`Servers`] are believed. Pure, but for random numbers: the time comes in as seconds since 1970, and all text is PEM.

mod authority;
mod clients;
mod given;
mod pem_text;
mod servers;
mod trust;

#[cfg(test)]
mod tests;

pub use authority::{Authority, Issued};
pub use clients::{AnyClient, Clients};
pub use given::{Given, Unusable, judge, judge_authorities};
pub use pem_text::{NotPem, read_certificates, read_private_key};
pub use servers::Servers;
pub use trust::{certified_key, check_client, check_signature_12, check_signature_13, clearer, is_authority};

/// Why a certificate could not be made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A name that no certificate can have.
    #[error(
        "\"{0}\" can stand in no certificate: a host name, perhaps with *. before it, or an IP address can"
    )]
    Name(String),
    /// What is there of the authority is none.
    #[error("the authority cannot sign: {0}")]
    Authority(String),
    /// The library that makes certificates refuses.
    #[error("a certificate could not be made: {0}")]
    Making(#[from] rcgen::Error),
}

/// How long a certificate is good for, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// From when.
    pub begin: i64,
    /// Until when.
    pub end: i64,
}

impl Validity {
    /// When it is to be renewed: after two thirds of its time, while there is plenty left to put right what stands in the way.
    #[must_use]
    pub fn renewal(self) -> i64 {
        self.begin.saturating_add(self.end.saturating_sub(self.begin) / 3 * 2)
    }

    /// The day on which it ends, for people: `2027-12-22`.
    #[must_use]
    pub fn last_day(self) -> String {
        day(self.end)
    }
}

/// A day as people write it, or the seconds where no calendar has it.
fn day(seconds: i64) -> String {
    time::OffsetDateTime::from_unix_timestamp(seconds)
        .map_or_else(|_| seconds.to_string(), |time| time.date().to_string())
}
