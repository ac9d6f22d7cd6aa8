//! A classic consumer with an eager assignor, which revokes all partitions before it rejoins.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use milena_coordinators::groups::classic::{
    HeartbeatRequest, JoinRequest, JoinResponse, Protocol, SyncRequest, SyncResponse,
};
use milena_coordinators::groups::log::Partitions;
use milena_coordinators::groups::{Error, Response};
use uuid::Uuid;

use super::{TopicList, World};

#[derive(Debug, Default)]
pub(crate) struct Classic {
    step: Step,
    generation: i32,
    is_lost: bool,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
enum Step {
    #[default]
    Join,
    /// The next request is SyncGroup. The leader's request carries these assignments, by member id.
    Sync(Vec<(String, Bytes)>),
    Stable,
}

/// The protocol-independent state of the consumer.
pub(crate) struct Client<'a> {
    pub name: &'a str,
    pub instance: Option<&'a str>,
    pub member_id: &'a str,
    pub topics: &'a BTreeSet<String>,
    pub owned: &'a mut Partitions,
}

impl Classic {
    pub(crate) fn join_again(&mut self) {
        self.step = Step::Join;
    }

    /// Returns whether the consumer has received its assignment.
    pub(crate) fn is_member(&self) -> bool {
        self.step == Step::Stable
    }

    /// Returns whether the consumer has learned that it is no longer a member.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Sends the consumer's next request. Returns true if the response will be delivered later, through
    /// `on_response`.
    pub(crate) fn act(&mut self, client: Client<'_>, token: u64, world: &mut World<u64>) -> bool {
        let (group_id, member_id) = ("g".to_owned(), client.member_id.to_owned());
        let group_instance_id = client.instance.map(str::to_owned);
        match self.step.clone() {
            Step::Join => {
                client.owned.clear();
                let protocol = Protocol { name: "range".to_owned(), metadata: subscription(client.topics) };
                let request = JoinRequest {
                    group_id,
                    member_id,
                    group_instance_id,
                    client_id: client.name.to_owned(),
                    client_host: "/127.0.0.1".to_owned(),
                    session_timeout_ms: 45_000,
                    rebalance_timeout_ms: 3_600_000,
                    protocol_type: "consumer".to_owned(),
                    protocols: vec![protocol],
                    requires_known_member_id: true,
                    supports_skip_assignment: true,
                    member_id_suffix: Uuid::new_v4(),
                };
                world.act(|coordinator, now_ms, effects| coordinator.join(request, token, now_ms, effects));
                true
            }
            Step::Sync(assignments) => {
                let request = SyncRequest {
                    group_id,
                    generation_id: self.generation,
                    member_id,
                    group_instance_id,
                    protocol_type: Some("consumer".to_owned()),
                    protocol_name: Some("range".to_owned()),
                    assignments,
                };
                world.act(|coordinator, now_ms, effects| coordinator.sync(request, token, now_ms, effects));
                true
            }
            Step::Stable => {
                let generation_id = self.generation;
                let request = HeartbeatRequest { group_id, generation_id, member_id, group_instance_id };
                match world.act(|coordinator, now_ms, _| coordinator.heartbeat(&request, now_ms)) {
                    Ok(()) => {}
                    // A real group leader also rejoins when it sees new partitions. This simulated consumer
                    // rejoins only after these errors.
                    Err(Error::RebalanceInProgress | Error::CoordinatorNotAvailable) => self.join_again(),
                    Err(_) => self.is_lost = true,
                }
                false
            }
        }
    }

    /// Handles a response and returns the assignment, if it has one.
    pub(crate) fn on_response(
        &mut self,
        response: Response,
        member_id: &mut String,
        topics: &TopicList,
    ) -> Result<Option<Partitions>, Error> {
        match response {
            Response::Join(JoinResponse {
                error: None,
                generation_id,
                leader,
                members,
                member_id: id,
                ..
            }) => {
                self.generation = generation_id;
                let leads = leader == id;
                let members: Vec<(String, BTreeSet<String>)> = members
                    .into_iter()
                    .map(|member| (member.member_id, subscribed(&member.metadata)))
                    .collect();
                self.step = Step::Sync(if leads { assign_round_robin(&members, topics) } else { Vec::new() });
                *member_id = id;
                Ok(None)
            }
            Response::Join(JoinResponse { error: Some(Error::MemberIdRequired), member_id: id, .. }) => {
                *member_id = id;
                Ok(None)
            }
            Response::Sync(SyncResponse { error: None, assignment, .. }) => {
                self.step = Step::Stable;
                Ok(Some(assigned(&assignment)))
            }
            Response::Join(JoinResponse { error: Some(error), .. })
            | Response::Sync(SyncResponse { error: Some(error), .. }) => match error {
                Error::RebalanceInProgress | Error::NotCoordinator | Error::CoordinatorNotAvailable => {
                    self.join_again();
                    Ok(None)
                }
                Error::IllegalGeneration => Err(Error::UnknownMemberId),
                error => Err(error),
            },
            other => panic!("{other:?}"),
        }
    }
}

/// Assigns partitions round-robin to their subscribers, as a leader would.
fn assign_round_robin(members: &[(String, BTreeSet<String>)], topics: &TopicList) -> Vec<(String, Bytes)> {
    let mut shares = BTreeMap::<&str, BTreeMap<&str, Vec<i32>>>::new();
    for (topic, count) in &topics.0 {
        let wanting: Vec<&str> =
            members.iter().filter(|(_, wanted)| wanted.contains(topic)).map(|(id, _)| id.as_str()).collect();
        for (partition, member) in (0..*count).zip(wanting.iter().cycle()) {
            shares.entry(member).or_default().entry(topic).or_default().push(partition);
        }
    }
    let share = |(id, _): &(String, _)| (id.clone(), assignment(shares.get(id.as_str())));
    members.iter().map(share).collect()
}

fn put_text(out: &mut BytesMut, text: &str) {
    out.put_i16(i16::try_from(text.len()).unwrap());
    out.put_slice(text.as_bytes());
}

/// Encodes a `ConsumerProtocolSubscription` of version 1.
pub(crate) fn subscription(topics: &BTreeSet<String>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(1);
    out.put_i32(i32::try_from(topics.len()).unwrap());
    topics.iter().for_each(|topic| put_text(&mut out, topic));
    out.put_i32(-1);
    out.put_i32(0);
    out.freeze()
}

/// Encodes a `ConsumerProtocolAssignment` of version 1.
pub(crate) fn assignment(share: Option<&BTreeMap<&str, Vec<i32>>>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(1);
    out.put_i32(i32::try_from(share.map_or(0, BTreeMap::len)).unwrap());
    for (topic, partitions) in share.into_iter().flatten() {
        put_text(&mut out, topic);
        out.put_i32(i32::try_from(partitions.len()).unwrap());
        partitions.iter().for_each(|partition| out.put_i32(*partition));
    }
    out.put_i32(-1);
    out.freeze()
}

fn number(bytes: &mut &[u8]) -> i32 {
    let (head, rest) = bytes.split_first_chunk::<4>().unwrap();
    *bytes = rest;
    i32::from_be_bytes(*head)
}

fn text(bytes: &mut &[u8]) -> String {
    let (head, rest) = bytes.split_first_chunk::<2>().unwrap();
    let (text, rest) = rest.split_at(usize::try_from(i16::from_be_bytes(*head)).unwrap());
    *bytes = rest;
    String::from_utf8(text.to_vec()).unwrap()
}

fn subscribed(metadata: &[u8]) -> BTreeSet<String> {
    let mut rest = &metadata[2..];
    (0..number(&mut rest)).map(|_| text(&mut rest)).collect()
}

fn assigned(assignment: &[u8]) -> Partitions {
    let Some(mut rest) = assignment.get(2..) else { return Partitions::new() };
    let mut partitions = Partitions::new();
    for _ in 0..number(&mut rest) {
        let topic_id = TopicList::id(&text(&mut rest));
        let list = (0..number(&mut rest)).map(|_| number(&mut rest)).collect();
        partitions.insert(topic_id, list);
    }
    partitions
}
