//! Decides who is refused when a budget for long-lived state is full.
//!
//! A full budget has a reserve. A holder may use it while it holds less than what is free. The largest holder
//! is therefore refused first, and no holder takes more than half of what the others have left.
//!
//! Client IDs, addresses and group IDs can each change with every pod. So the reserve has several parts, and each
//! part identifies holders in another *scope*. A client uses up the parts in which it always appears to be new, and
//! stops at the first part in which it does not. Narrow scopes come first, because they include fewer other clients.

use std::{collections::HashMap, net::IpAddr};

/// Number of scopes.
const SCOPES: usize = 6;
/// The relative size of each scope's part of the reserve. Most clients stop at the first part.
const WEIGHTS: [usize; SCOPES] = [5, 2, 2, 2, 2, 2];
/// Maximum number of holders tracked per scope. At the limit, the smaller half is forgotten.
const MAX_HOLDERS: usize = 256;
/// Number of leading characters of a name that identify a holder.
const MAX_NAME_CHARS: usize = 128;
/// Minimum length of a hexadecimal word that counts as generated, such as a part of a UUID.
const MIN_HEX_CHARS: usize = 4;

/// The creator of some state, with its name in each scope.
#[derive(Debug)]
pub struct Holder([String; SCOPES]);

impl Holder {
    /// Identifies a client that creates state for the topic `resource`. `principal` is `None` for an
    /// unauthenticated client, whose address then stands in for it.
    pub fn new(principal: Option<&str>, address: IpAddr, client_id: &str, resource: &str) -> Holder {
        let topic = pattern(resource);
        Holder::with_family(principal, address, client_id, &topic, &topic)
    }

    /// Like [`Holder::new`], for a group or transactional ID. It has no topic yet, so its first word is the key that
    /// does not change, as in a prefixed ACL.
    pub fn of_id(principal: Option<&str>, address: IpAddr, client_id: &str, id: &str) -> Holder {
        let id = pattern(id);
        let prefix =
            id.split(|c: char| !c.is_alphanumeric()).find(|word| !word.is_empty()).unwrap_or_default();
        Holder::with_family(principal, address, client_id, &id, &format!("{prefix}*"))
    }

    /// `family` is the part of the resource's name that all pods of an application share.
    fn with_family(
        principal: Option<&str>,
        address: IpAddr,
        client_id: &str,
        resource: &str,
        family: &str,
    ) -> Holder {
        let user = format!("user {:.MAX_NAME_CHARS$}", principal.unwrap_or("ANONYMOUS"));
        let client = format!("client {:?} of {user}", pattern(client_id));
        let (address, user_family) = (format!("{user} at {address}"), format!("{user}, for {family:?}"));
        let address_family = format!("{address}, for {family:?}");
        // A principal is the only name that a client cannot change, so it is the last scope.
        let [wide, widest] = if principal.is_some() { [user_family, user] } else { [address, user_family] };
        Holder([
            format!("{client}, for {resource:?}"),
            format!("{client}, for {family:?}"),
            client,
            address_family,
            wide,
            widest,
        ])
    }
}

/// Replaces the numbers and UUIDs in a name with `*`, because frameworks generate a name for each instance.
fn pattern(name: &str) -> String {
    let (name, mut pattern) = (format!("{name:.MAX_NAME_CHARS$}"), String::new());
    for word in name.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let letters = word.trim_end_matches(|c: char| !c.is_alphanumeric());
        let is_hex = letters.len() >= MIN_HEX_CHARS && letters.chars().all(|c| c.is_ascii_hexdigit());
        for c in word.chars() {
            if !(c.is_ascii_digit() || is_hex && c.is_ascii_hexdigit()) {
                pattern.push(c);
            } else if !pattern.ends_with('*') {
                pattern.push('*');
            }
        }
    }
    pattern
}

/// The state of a budget, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    used: usize,
    budget: usize,
    reserve: usize,
}

impl Usage {
    /// Describes a `budget` that small holders may exceed by `reserve`.
    pub fn new(used: usize, budget: usize, reserve: usize) -> Usage {
        Usage { used, budget, reserve }
    }
}

/// Estimates of the bytes that each holder has in one budget.
///
/// Stored state does not record its creator. State that was loaded or replicated therefore has no holder, and
/// freed memory is credited to all holders in proportion.
#[derive(Debug, Default)]
pub struct Holders {
    scopes: [HashMap<String, usize>; SCOPES],
    total: usize,
}

impl Holders {
    /// Returns whether `holder` may create more state.
    pub fn admits(&self, holder: &Holder, usage: Usage) -> bool {
        let Some(mut excess) = usage.used.checked_sub(usage.budget) else { return true };
        let unit = usage.reserve / WEIGHTS.iter().sum::<usize>();
        for ((holders, name), weight) in self.scopes.iter().zip(&holder.0).zip(WEIGHTS) {
            let part = unit * weight;
            if excess < part {
                return holders.get(name).is_none_or(|held| *held < part - excess);
            }
            excess -= part;
        }
        false
    }

    /// Records that `holder` adds `bytes` to the budget.
    pub fn charge(&mut self, holder: Holder, bytes: usize, usage: Usage) {
        while self.total / 8 > usage.used / 7 {
            self.total -= self.total.div_ceil(8);
            for holders in &mut self.scopes {
                holders.values_mut().for_each(|held| *held -= held.div_ceil(8));
            }
        }
        self.total += bytes;
        for (holders, name) in self.scopes.iter_mut().zip(holder.0) {
            if holders.len() >= MAX_HOLDERS {
                let mut all: Vec<_> = holders.drain().collect();
                all.sort_unstable_by_key(|(_, held)| *held);
                holders.extend(all.into_iter().skip(MAX_HOLDERS / 2));
            }
            *holders.entry(name).or_default() += bytes;
        }
    }

    /// Describes the largest holder, in the narrowest scope in which one has a tenth of the state.
    pub fn largest(&self, usage: Usage) -> Option<&str> {
        let mut largest =
            self.scopes.iter().filter_map(|holders| holders.iter().max_by_key(|(_, held)| **held));
        largest.find(|(_, held)| **held >= usage.used / 10).map(|(name, _)| name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 600_000;
    const RESERVE: usize = 300_000;

    #[derive(Default)]
    struct Budget {
        holders: Holders,
        used: usize,
    }

    impl Budget {
        fn usage(&self) -> Usage {
            Usage::new(self.used, BUDGET, RESERVE)
        }

        fn add(&mut self, user: &str, client_id: &str, resource: &str) -> bool {
            self.admit(Holder::new(Some(user), [10, 0, 0, 1].into(), client_id, resource))
        }

        fn admit(&mut self, holder: Holder) -> bool {
            let admits = self.holders.admits(&holder, self.usage());
            if admits {
                self.holders.charge(holder, 100, self.usage());
                self.used += 100;
            }
            admits
        }

        /// Returns a name whose pattern has not been used before.
        fn new_name(&self) -> String {
            self.used.to_string().bytes().map(|digit| char::from(digit - b'0' + b'm')).collect()
        }
    }

    #[test]
    fn generated_parts_of_names_are_ignored() {
        assert_eq!(pattern("producer-sink-15-1873"), "producer-sink-*-*");
        assert_eq!(pattern("job7_0b9e6f3a-face-4c1d-a2b3-9f8e7d6c5b4a"), "job*_*-*-*-*-*");
    }

    #[test]
    fn largest_holder_is_refused_until_its_state_expires() {
        let mut budget = Budget::default();
        while budget.add("app", &format!("flink-{}", budget.used), "sink") {}
        assert_eq!(budget.used, BUDGET);
        assert_eq!(
            budget.holders.largest(budget.usage()),
            Some(r#"client "flink-*" of user app, for "sink""#)
        );
        assert!(budget.add("app", "orders", "sink"));

        budget.used = 0;
        while budget.add("app", "orders", "sink") {}
        assert!(budget.add("app", "flink-1", "sink"));
    }

    #[test]
    fn loaded_state_leaves_room_for_small_holders() {
        let mut budget = Budget { used: BUDGET, ..Budget::default() };
        while budget.add("app", "flink", "sink") {}
        assert_eq!(budget.used, BUDGET + RESERVE / 6);
        assert!(budget.add("app", "orders", "sink"));
    }

    #[test]
    fn short_lived_pods_do_not_lock_out_other_applications() {
        for variant in 0..16 {
            let [has_user, shares_address, shares_client_id, is_id] =
                [1, 2, 4, 8].map(|bit| variant & bit != 0);
            let add_pod = |budget: &mut Budget, application: &str| {
                let (user, pod) = (has_user.then_some("app"), format!("{application}-{}", budget.new_name()));
                let address =
                    u32::try_from(if shares_address { 1 } else { budget.used }).unwrap().to_be_bytes().into();
                let client_id = if shares_client_id { "rdkafka" } else { &pod };
                budget.admit(match is_id {
                    true => Holder::of_id(user, address, client_id, &pod),
                    false => Holder::new(user, address, client_id, application),
                })
            };
            let mut budget = Budget::default();
            while add_pod(&mut budget, "importer") {}
            assert!((0..100).all(|_| add_pod(&mut budget, "billing")), "variant {variant}");
            assert!(budget.holders.largest(budget.usage()).unwrap().contains("importer"));
        }
    }

    #[test]
    fn changing_names_does_not_lock_out_other_clients_or_principals() {
        let mut budget = Budget::default();
        while budget.add("app", "job", &budget.new_name()) {}
        assert!(budget.add("app", "orders", "sink"));
        while budget.add("app", &budget.new_name(), "sink") {}
        assert!(budget.add("other", "job", "sink"));
        while budget.add(&budget.new_name(), "job", "sink") {}
        assert_eq!(budget.used, BUDGET + RESERVE);
        assert!(budget.holders.scopes.iter().all(|holders| holders.len() <= MAX_HOLDERS));
    }
}
