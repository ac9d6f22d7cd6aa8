//! IP quotas (KIP-612), which are stored as one broker config.

use std::net::IpAddr;

use super::kind::list;

/// The broker config that holds the quotas.
pub const CONFIG: &str = "milena.connection.creation.rate.per.ip";
/// Stands for every address that has no quota of its own.
pub const DEFAULT_ADDRESS: &str = "*";

/// Returns the addresses and rates in a value of [`CONFIG`], without invalid items.
pub fn parse(value: &str) -> impl Iterator<Item = (&str, i32)> {
    list(value).filter_map(|item| {
        let (address, rate) = item.split_once('=')?;
        let rate = rate.parse::<i32>().ok().filter(|rate| *rate > 0)?;
        (address == DEFAULT_ADDRESS || address.parse::<IpAddr>().is_ok()).then_some((address, rate))
    })
}

/// Returns the new connections per second that a value of [`CONFIG`] allows from `ip`.
#[must_use]
pub fn rate_of(value: &str, ip: IpAddr) -> Option<i32> {
    let is_same = |other: IpAddr| other.to_canonical() == ip.to_canonical();
    let own = parse(value).find(|(address, _)| address.parse().is_ok_and(is_same));
    own.or_else(|| parse(value).find(|(address, _)| *address == DEFAULT_ADDRESS)).map(|(_, rate)| rate)
}

pub(super) fn check(value: &str) -> Result<(), String> {
    if parse(value).count() == list(value).count() {
        return Ok(());
    }
    Err("Each item must be ADDRESS=RATE, with an IP address or * and a positive integer".to_owned())
}
