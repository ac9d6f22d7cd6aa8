//! `milena brokers`

use std::collections::HashMap;

use milena_admin::{Broker, Cluster};

use crate::{
    CommandResult,
    output::{Cell, Out, Style, Table},
};

pub(crate) async fn run(cluster: &Cluster, out: &mut Out) -> CommandResult {
    let brokers = cluster.brokers().await?;
    let (mut leads, mut holds) = (HashMap::new(), HashMap::new());
    let topics = cluster.topics().await?;
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        if let Some(leader) = partition.leader {
            *leads.entry(leader).or_insert(0) += 1;
        }
        for broker in &partition.replicas {
            *holds.entry(*broker).or_insert(0) += 1;
        }
    }
    let away = cluster.down_brokers(&topics, &brokers).await;
    let table = |brokers: &[Broker], _| {
        let mut table = Table::new(&[">ID", "ADDRESS", "RACK", ">LEADERS", ">REPLICAS"]);
        let mut row = |id, address: Cell, rack| {
            let count = |of: &HashMap<i32, i32>| of.get(&id).copied().unwrap_or(0).into();
            table.row([id.into(), address, Cell::maybe(rack), count(&leads), count(&holds)]);
        };
        for broker in brokers {
            row(
                broker.id,
                milena_admin::host_and_port(&broker.host, broker.port).into(),
                broker.rack.as_ref(),
            );
        }
        for id in away.iter().copied() {
            row(id, Cell::styled("down", Style::Bad), None);
        }
        table
    };
    Ok(out.show(&brokers, |broker| broker.id.to_string(), table)?)
}
