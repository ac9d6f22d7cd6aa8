//! Counts record bytes by application (principal or client id), by topic, and by whether they crossed zones.
//!
//! An account is the set of counters for one application and topic. Counting looks up the account in an
//! immutable table and adds to an atomic. Adding an account copies the table, which is rare because the
//! number of accounts is limited. Traffic beyond that limit is counted under the name [`OTHERS`].

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwap;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};

/// Label value for applications and topics that have no traffic counters of their own.
pub const OTHERS: &str = "(others)";
/// Maximum number of applications (principals or client ids) that get their own traffic counters.
const MAX_APPLICATIONS: usize = 200;
/// Maximum number of (application, topic) pairs with their own traffic counters.
const MAX_TOPIC_ACCOUNTS: usize = 500;
/// Length at which application names are truncated, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// Which way records go.
#[derive(Clone, Copy, Debug)]
pub enum Direction {
    /// Records received from a producer.
    In,
    /// Records sent to a consumer.
    Out,
}

/// Whether a client and this broker are in different availability zones, so that traffic between them crosses
/// zones.
#[derive(Clone, Copy, Debug)]
pub enum Crossing {
    /// The client and the broker are in the same zone.
    No,
    /// The client and the broker are in different zones.
    Yes,
    /// The zone of the client or of the broker is unknown.
    Unknown,
}

impl Crossing {
    /// Returns whether the zones are known to differ.
    pub fn is_yes(self) -> bool {
        matches!(self, Crossing::Yes)
    }
}

/// Prometheus label values, in the order of the variants of [`Direction`] and, below, of [`Crossing`].
const DIRECTION_LABELS: [&str; 2] = ["in", "out"];
const CROSSING_LABELS: [&str; 3] = ["no", "yes", "unknown"];

/// The counters of produced and consumed bytes on one broker, by application and topic.
#[derive(Debug)]
pub struct Accounts(ArcSwap<AccountTable>);

/// A snapshot of the traffic counters of one application and topic.
#[derive(Debug)]
pub struct Statement {
    /// Principal name or client id.
    pub application: Arc<str>,
    /// The topic, or `None` for all of the application's topics that have no counters of their own.
    pub topic: Option<Arc<str>>,
    /// Byte counts, indexed by [`Direction`] and then by [`Crossing`].
    pub bytes: [[u64; 3]; 2],
    /// Number of batches that the application produced.
    pub batches: u64,
}

#[derive(Clone, Debug)]
struct AccountTable {
    /// The traffic counters by application name. The catch-all entry [`OTHERS`] is always present.
    applications: HashMap<Arc<str>, Application>,
    topic_accounts: usize,
}

#[derive(Clone, Debug, Default)]
struct Application {
    topics: HashMap<Arc<str>, Arc<Account>>,
    other_topics: Arc<Account>,
}

#[derive(Debug, Default)]
struct Account {
    bytes: [[AtomicU64; 3]; 2],
    batches: AtomicU64,
    /// The sum of `bytes` when [`Accounts::close_idle`] last ran. An unchanged sum means no traffic since.
    reviewed: AtomicU64,
}

impl Default for Accounts {
    fn default() -> Accounts {
        let applications = [(Arc::from(OTHERS), Application::default())].into();
        Accounts(ArcSwap::from_pointee(AccountTable { applications, topic_accounts: 0 }))
    }
}

impl Accounts {
    /// Adds `bytes` to the traffic counter of this application and topic, and creates the counter if needed.
    /// For producers, each call is one batch.
    pub fn count(
        &self,
        application: &str,
        topic: &str,
        direction: Direction,
        crossing: Crossing,
        bytes: u64,
    ) {
        let application = truncate_name(application);
        loop {
            if let Some(account) = self.0.load().find(application, topic) {
                let counts = account.bytes.get(direction as usize);
                if let Some(count) = counts.and_then(|counts| counts.get(crossing as usize)) {
                    count.fetch_add(bytes, Relaxed);
                }
                if matches!(direction, Direction::In) {
                    account.batches.fetch_add(1, Relaxed);
                }
                return;
            }
            self.0.rcu(|book| book.with_account(application, topic));
        }
    }

    /// Frees entries if the table of traffic counters is nearly full. Removes a counter if its total is among
    /// the lowest and it has had no traffic since the last call.
    pub fn close_idle(&self) {
        let book = self.0.load_full();
        let (mut applications, mut topics) = (Vec::new(), Vec::new());
        for (name, application) in &book.applications {
            let (mut sum, mut is_idle) = application.other_topics.review();
            for (topic, account) in &application.topics {
                let (bytes, is_topic_idle) = account.review();
                topics.push((bytes, is_topic_idle, name, topic));
                (sum, is_idle) = (sum.saturating_add(bytes), is_idle && is_topic_idle);
            }
            applications.push((sum, is_idle && **name != *OTHERS, name));
        }
        applications.sort_unstable();
        applications.truncate(removable_count(book.applications.len(), MAX_APPLICATIONS));
        topics.sort_unstable();
        topics.truncate(removable_count(book.topic_accounts, MAX_TOPIC_ACCOUNTS));
        self.0.rcu(|book| {
            let mut kept = book.applications.clone();
            for (.., name) in applications.iter().filter(|(_, is_idle, _)| *is_idle) {
                kept.remove(*name);
            }
            for (.., name, topic) in topics.iter().filter(|(_, is_idle, ..)| *is_idle) {
                kept.get_mut(*name).and_then(|application| application.topics.remove(*topic));
            }
            AccountTable {
                topic_accounts: kept.values().map(|one| one.topics.len()).sum(),
                applications: kept,
            }
        });
    }

    /// Returns a snapshot of all traffic counters, unordered.
    pub fn statements(&self) -> Vec<Statement> {
        let mut statements = Vec::new();
        for (name, application) in &self.0.load().applications {
            let topics = application.topics.iter().map(|(topic, account)| (Some(topic.clone()), account));
            statements.extend(topics.chain([(None, &application.other_topics)]).map(|(topic, account)| {
                Statement {
                    application: name.clone(),
                    topic,
                    bytes: account.read(),
                    batches: account.batches.load(Relaxed),
                }
            }));
        }
        statements
    }
}

impl AccountTable {
    /// Returns the counters for this application and topic, or `None` if new counters should be created.
    fn find(&self, application: &str, topic: &str) -> Option<&Account> {
        let application = match self.applications.get(application) {
            Some(known) => known,
            None if self.has_room_for_application() => return None,
            None => self.applications.get(OTHERS)?,
        };
        let is_other = topic == OTHERS || self.topic_accounts >= MAX_TOPIC_ACCOUNTS;
        application.topics.get(topic).or(is_other.then_some(&application.other_topics)).map(AsRef::as_ref)
    }

    fn has_room_for_application(&self) -> bool {
        self.applications.len() <= MAX_APPLICATIONS
    }

    /// Returns a copy of the table that has traffic counters for this application and topic. If the table is
    /// full, none are added, and the traffic is counted under the catch-all name [`OTHERS`].
    fn with_account(&self, application: &str, topic: &str) -> AccountTable {
        let mut book = self.clone();
        let has_own = book.applications.contains_key(application) || book.has_room_for_application();
        let name = if has_own { application } else { OTHERS };
        let topics = &mut book.applications.entry(Arc::from(name)).or_default().topics;
        if book.topic_accounts < MAX_TOPIC_ACCOUNTS && topic != OTHERS && !topics.contains_key(topic) {
            topics.insert(Arc::from(topic), Arc::default());
            book.topic_accounts += 1;
        }
        book
    }
}

impl Account {
    fn read(&self) -> [[u64; 3]; 2] {
        self.bytes.each_ref().map(|counts| counts.each_ref().map(|count| count.load(Relaxed)))
    }

    /// Returns the sum of this account's byte counters, and whether it has had no traffic since the last
    /// call.
    fn review(&self) -> (u64, bool) {
        let sum = self.read().into_iter().flatten().fold(0, u64::saturating_add);
        (sum, self.reviewed.swap(sum, Relaxed) == sum)
    }
}

/// Returns how many traffic counters may be removed from a table that has `open` entries and room for `most`.
/// If the table is more than 3/4 full, that is as many as leave it half full. Otherwise it is 0.
fn removable_count(open: usize, most: usize) -> usize {
    if open > most / 4 * 3 { open - most / 2 } else { 0 }
}

pub(super) fn truncate_name(name: &str) -> &str {
    (0..=name.len().min(MAX_NAME_BYTES)).rev().find_map(|end| name.get(..end)).unwrap_or_default()
}

impl Collector for Accounts {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Bytes of record batches from producers (in) and to consumers (out), by principal or else client id.";
        let mut family = encoder.encode_descriptor("application_bytes", help, None, MetricType::Counter)?;
        for Statement { application, topic, bytes, .. } in self.statements() {
            // Export the catch-all series even at 0, so that a PromQL sum returns 0 instead of no data when
            // there is no traffic.
            let is_always_exported = *application == *OTHERS && topic.is_none();
            let (application, topic) =
                (super::escape_label(&application), topic.as_deref().unwrap_or(OTHERS));
            for (direction, counts) in DIRECTION_LABELS.into_iter().zip(bytes) {
                for (crossing, count) in CROSSING_LABELS.into_iter().zip(counts) {
                    let labels = [
                        ("application", application.as_str()),
                        ("topic", topic),
                        ("direction", direction),
                        ("crossed_zones", crossing),
                    ];
                    if count > 0 || is_always_exported {
                        family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    fn of(accounts: &Accounts, application: &str, topic: Option<&str>) -> Option<u64> {
        let is_it = |one: &Statement| *one.application == *application && one.topic.as_deref() == topic;
        accounts.statements().into_iter().find(is_it).map(|one| one.bytes.into_iter().flatten().sum())
    }

    #[test]
    fn accounts_are_bounded_and_no_byte_is_lost() {
        let accounts = Accounts::default();
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    for number in 0..3000 {
                        let (application, topic) = (format!("a{}", number / 3), format!("t{number}"));
                        accounts.count(&application, &topic, Direction::In, Crossing::Yes, 5);
                    }
                });
            }
        });
        let statements = accounts.statements();
        assert_eq!(statements.len(), 1 + MAX_APPLICATIONS + MAX_TOPIC_ACCOUNTS);
        assert_eq!(statements.iter().map(|one| one.bytes[0][1]).sum::<u64>(), 30_000);
        assert_eq!(of(&accounts, "a0", Some("t2")), Some(10));
        assert_eq!(of(&accounts, "a199", None), Some(30), "its topics exceed the limit");
        assert_eq!(of(&accounts, OTHERS, None), Some(24_000));
    }

    #[test]
    fn idle_and_small_accounts_make_room() {
        let accounts = Accounts::default();
        let count = |name: &str, bytes| accounts.count(name, "t", Direction::Out, Crossing::No, bytes);
        count("nightly", 1 << 30);
        count("once", 1);
        accounts.close_idle();
        accounts.close_idle();
        assert_eq!(of(&accounts, "once", Some("t")), Some(1), "there is room");
        (0..MAX_APPLICATIONS).for_each(|number| count(&format!("console-{number}"), 9));
        accounts.close_idle();
        count("console-0", 1);
        accounts.close_idle();
        count("new", 3);
        let found = ["nightly", "once", "console-0", "new"].map(|name| of(&accounts, name, Some("t")));
        assert_eq!(found, [Some(1 << 30), None, Some(10), Some(3)]);
    }

    #[test]
    fn application_names_are_escaped_and_truncated() {
        let metrics = Metrics::new(std::iter::empty());
        metrics.accounts.count("a\"} 1\n\\\r", "t", Direction::Out, Crossing::Unknown, 7);
        metrics.accounts.count(&"ä".repeat(20_000), "t", Direction::In, Crossing::No, 8);
        let text = metrics.text().unwrap();
        let line = r#"{application="a\"} 1\n\\\\x0d",topic="t",direction="out",crossed_zones="unknown"} 7"#;
        assert!(text.contains(&format!("\nmilena_application_bytes_total{line}\n")), "{text}");
        assert!(text.contains(&format!("\"{}\"", "ä".repeat(127))));
    }
}
