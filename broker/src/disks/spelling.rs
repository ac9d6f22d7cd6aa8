//! Folders that ignore case have one place for the logs of `Orders` and `orders`. The log that is there keeps it.

use std::collections::{HashMap, HashSet};

use milena_storage::{LogDirs, StorageError, TopicPartition};
use tracing::error;

use super::open::Opening;

/// Takes the directory from each opening whose place is that of a topic in use, which `is_in_use` tells by its name. Logs of
/// other topics are set aside, as they are for a topic of their very name.
pub fn refuse_twins(dirs: &LogDirs, openings: &mut [Opening], is_in_use: impl Fn(&str) -> bool) {
    let ignores_case = |opening: &Opening| opening.dir.as_ref().is_some_and(|dir| dir.ignores_case());
    if !openings.iter().any(ignores_case) {
        return;
    }
    // Where neither has a log yet, all brokers choose the same.
    openings.sort_by(|one, other| one.topic.name.cmp(&other.topic.name));
    let wanted: Vec<TopicPartition> = openings.iter().map(Opening::partition).collect();
    let mut places = match taken_places(dirs, &wanted, is_in_use) {
        Ok(places) => places,
        Err(error) => {
            error!(%error, "logs cannot be looked for; it is tried again from time to time");
            return openings.iter_mut().for_each(|opening| opening.dir = None);
        }
    };
    for (opening, tp) in openings.iter_mut().zip(wanted).filter(|(opening, _)| ignores_case(opening)) {
        let holders = places.entry(place_of(&tp)).or_insert_with(|| vec![tp.clone()]);
        if let Some(holder) = holders.first().filter(|_| !holders.contains(&tp)) {
            error!(
                partition = %tp, other = %holder,
                "not served: the log directory ignores case, and another topic has that folder; delete one of the two topics"
            );
            opening.dir = None;
        }
    }
}

fn place_of(tp: &TopicPartition) -> String {
    tp.to_string().to_ascii_lowercase()
}

/// The logs that lie in the places of `wanted`, and stay there.
fn taken_places(
    dirs: &LogDirs,
    wanted: &[TopicPartition],
    is_in_use: impl Fn(&str) -> bool,
) -> Result<HashMap<String, Vec<TopicPartition>>, StorageError> {
    let wanted: HashSet<String> = wanted.iter().map(place_of).collect();
    let mut places: HashMap<String, Vec<TopicPartition>> = HashMap::new();
    for dir in dirs.in_service().filter(|dir| dir.ignores_case()) {
        for tp in dir.partition_names()?.into_iter().filter(|tp| wanted.contains(&place_of(tp))) {
            if is_in_use(tp.topic()) {
                places.entry(place_of(&tp)).or_default().push(tp);
            } else {
                dir.set_aside(&tp)?;
            }
        }
    }
    Ok(places)
}
