//! `milena clients`

use milena_admin::{Cluster, ConnectedClient, Member};
use serde::Serialize;

use crate::{
    CommandResult,
    output::{Cell, Out, Table, template::time_and_zone},
};

/// A consumer group member. On Apache Kafka, which cannot list client connections, `milena clients` lists
/// group members instead.
#[derive(Serialize)]
struct GroupMember {
    group: String,
    #[serde(flatten)]
    member: Member,
}

pub(crate) async fn run(cluster: &Cluster, out: &mut Out) -> CommandResult {
    let Some(clients) = cluster.connected_clients().await? else {
        eprintln!("This cluster does not report its connections. Showing only the members of groups.");
        return list_members(cluster, out).await;
    };
    let table = |clients: &[ConnectedClient], wide: bool| {
        let mut titles = vec!["ADDRESS", "CLIENT", "USER", "SINCE", ">BROKER"];
        titles.extend(["LISTENER", "SOFTWARE"].iter().filter(|_| wide));
        let mut table = Table::new(&titles);
        for client in clients {
            let cells = [
                client.address.as_str().into(),
                Cell::maybe(client.client.as_ref()),
                client.login.as_str().into(),
                time_and_zone(Some(client.since)).into(),
                client.broker.into(),
                client.listener.as_str().into(),
                Cell::maybe(client.software.as_ref()),
            ];
            table.row(cells.into_iter().take(titles.len()));
        }
        table
    };
    Ok(out.show(&clients, |client| client.client.clone().unwrap_or_default(), table)?)
}

async fn list_members(cluster: &Cluster, out: &mut Out) -> CommandResult {
    let described = cluster.describe_listed(&cluster.groups().await?).await?;
    let of_group = described.into_iter().flat_map(|group| {
        let name = group.name;
        group.members.into_iter().map(move |member| GroupMember { group: name.clone(), member })
    });
    let mut clients: Vec<GroupMember> = of_group.collect();
    clients.sort_by(|one, other| {
        (&one.member.client, &one.member.host).cmp(&(&other.member.client, &other.member.host))
    });
    if clients.is_empty() && out.writes_tables() {
        eprintln!("No group has members.");
        return Ok(());
    }
    let table = |clients: &[GroupMember], _| {
        let mut table = Table::new(&["CLIENT", "HOST", "GROUP", "ASSIGNMENT"]);
        for GroupMember { group, member } in clients {
            let reads =
                member.partitions.iter().map(|it| format!("{}:{}", it.topic, super::ids(&it.partitions)));
            table.row([
                member.client.as_str().into(),
                member.host.as_str().into(),
                group.as_str().into(),
                reads.collect::<Vec<_>>().join(" ").into(),
            ]);
        }
        table
    };
    Ok(out.show(&clients, |client| client.member.client.clone(), table)?)
}
