//! What may happen a thousand times a second is told once in a while; a metric counts it all.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The same thing is told no more often.
const TOLD_EVERY: Duration = Duration::from_secs(10);
/// Most different things within that time: clients may cause many.
const MAX_DISTINCT_WARNINGS: usize = 8;

/// What was told lately.
#[derive(Debug, Default)]
pub struct News(Mutex<Option<(Instant, Vec<String>)>>);

impl News {
    /// Whether something is to be told now of which there is one kind.
    pub fn is_due(&self) -> bool {
        self.is_due_for("")
    }

    /// Whether that is to be told now.
    pub fn is_due_for(&self, what: &str) -> bool {
        let mut told = self.0.lock();
        let (since, all) = told.get_or_insert_with(|| (Instant::now(), Vec::new()));
        if since.elapsed() >= TOLD_EVERY {
            (*since, *all) = (Instant::now(), Vec::new());
        }
        let is_due = all.len() < MAX_DISTINCT_WARNINGS && !all.iter().any(|known| known == what);
        if is_due {
            all.push(what.to_owned());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_just_told_is_not_told_again() {
        let news = News::default();
        assert!(news.is_due() && !news.is_due());
        assert_eq!(
            (0..20).filter(|number| news.is_due_for(&number.to_string())).count(),
            MAX_DISTINCT_WARNINGS - 1
        );
    }
}
