//! Lists and restores soft-deleted topics.

use milena_admin::{Cluster, DeletedTopic, Error};

use crate::{
    Done, Stop,
    args::Output,
    output::{Out, Table, bytes},
};

/// Lists them, those first that were deleted last.
pub async fn list(cluster: &Cluster, out: &mut Out) -> Done {
    let topics = cluster.deleted_topics().await?;
    if topics.is_empty() && matches!(out.format(), Output::Table | Output::Wide) {
        eprintln!("No deleted topic can be brought back.");
        return Ok(());
    }
    let table = |topics: &[DeletedTopic], _| {
        let mut table = Table::new(&["NAME", ">PARTITIONS", ">SIZE", "DELETED", "EXPIRES", "ID"]);
        for topic in topics {
            table.row([
                topic.name.as_str().into(),
                topic.partitions.into(),
                bytes(topic.bytes).into(),
                topic.deleted.as_str().into(),
                topic.until.as_str().into(),
                topic.id.as_str().into(),
            ]);
        }
        table
    };
    Ok(out.show(&topics, |topic| topic.name.clone(), table)?)
}

/// Brings back the one of that name or id.
pub async fn restore(wanted: &str, name: Option<String>, cluster: &Cluster, out: &mut Out) -> Done {
    let topics = cluster.deleted_topics().await?;
    let topic = find(&topics, wanted)?;
    let name = name.unwrap_or_else(|| topic.name.clone());
    match cluster.restore_topic(topic, &name).await {
        Err(Error::Setting(error)) => {
            let advice =
                format!("`milena topics restore {wanted} --as OTHER` brings it back under another name.");
            return Err(Stop::advise(error, &advice));
        }
        restored => restored?,
    }
    Ok(out.say(&format!("topic/{name} restored"))?)
}

fn find<'a>(topics: &'a [DeletedTopic], wanted: &str) -> Result<&'a DeletedTopic, Stop> {
    let found: Vec<&DeletedTopic> =
        topics.iter().filter(|topic| topic.name == wanted || topic.id == wanted).collect();
    match found.as_slice() {
        [topic] => Ok(topic),
        [] => Err(Stop::advise(
            format!("no deleted topic {wanted} can be brought back"),
            "`milena topics deleted` lists those that can. What Kafka clients delete is gone at once.",
        )),
        several => {
            let ids: Vec<String> =
                several.iter().map(|topic| format!("{} (deleted {})", topic.id, topic.deleted)).collect();
            Err(Stop::advise(
                format!("{} deleted topics were called {wanted}: {}", several.len(), ids.join(", ")),
                "Say which by its id in the place of the name.",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_several_is_named_by_its_id() {
        let topic = |name: &str, id: &str| DeletedTopic {
            name: name.to_owned(),
            id: id.to_owned(),
            partitions: 1,
            deleted: String::new(),
            until: String::new(),
            bytes: 0,
        };
        let topics = [topic("a", "1"), topic("a", "2"), topic("b", "3")];
        assert_eq!(find(&topics, "b").ok().map(|topic| topic.id.as_str()), Some("3"));
        assert_eq!(find(&topics, "2").ok().map(|topic| topic.id.as_str()), Some("2"));
        let failed = |wanted| match find(&topics, wanted) {
            Err(Stop::Failed { error, .. }) => error,
            _ => panic!("{wanted}"),
        };
        assert!(failed("a").contains("1 (deleted )") && failed("a").contains("2 (deleted )"));
        assert!(failed("c").contains("no deleted topic c"));
    }
}
