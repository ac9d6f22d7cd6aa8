//! Responses to requests that need more memory than one request may use.

use std::{collections::HashSet, hash::Hash};

use bytes::Bytes;
use kafka_protocol::{ResponseError, protocol::Request as _};
use milena_node::memory::MemoryError;
use milena_protocol::{ApiRequest, decode_request, messages::*, response_frame};

use super::{Answer, Call, strings::text};

/// The error code for a request that needs too much memory. Clients do not retry after it.
const CODE: i16 = ResponseError::MessageTooLarge.code();
/// First version of DescribeGroups with an error message.
const DESCRIBE_GROUPS_MESSAGE: i16 = 6;
/// First version of OffsetFetch with several groups.
const OFFSET_FETCH_BATCHED: i16 = 8;

/// Rejects a request that needs too much memory.
///
/// APIs whose responses can be many times larger than their requests get an error response, with one error
/// for each distinct entry of the request. For all other APIs, the connection is closed. It is also closed if
/// the memory is only busy for now, so that the client retries.
pub fn refuse(call: &Call, body: Bytes, error: MemoryError) -> Answer {
    let close = Err(call.record_too_large(error));
    if matches!(error, MemoryError::Busy { .. }) {
        return close;
    }
    let (version, reason) = (call.head.api_version, text(error.to_string()));
    let message = || Some(reason.clone());
    match call.head.api_key {
        DescribeGroupsRequest::KEY => respond(call, body, |request: DescribeGroupsRequest| {
            let refused = describe_groups_response::DescribedGroup::default()
                .with_error_code(CODE)
                .with_error_message(message().filter(|_| version >= DESCRIBE_GROUPS_MESSAGE));
            let groups = each_distinct(request.groups, |id| refused.clone().with_group_id(id));
            DescribeGroupsResponse::default().with_groups(groups)
        }),
        ConsumerGroupDescribeRequest::KEY => respond(call, body, |request: ConsumerGroupDescribeRequest| {
            let refused = consumer_group_describe_response::DescribedGroup::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let groups = each_distinct(request.group_ids, |id| refused.clone().with_group_id(id));
            ConsumerGroupDescribeResponse::default().with_groups(groups)
        }),
        ShareGroupDescribeRequest::KEY => respond(call, body, |request: ShareGroupDescribeRequest| {
            let groups =
                each_distinct(request.group_ids, |group_id| share_group_describe_response::DescribedGroup {
                    group_id,
                    error_code: CODE,
                    error_message: message(),
                    ..Default::default()
                });
            ShareGroupDescribeResponse { groups, ..Default::default() }
        }),
        StreamsGroupDescribeRequest::KEY => respond(call, body, |request: StreamsGroupDescribeRequest| {
            let groups = each_distinct(request.group_ids, |group_id| {
                streams_group_describe_response::DescribedGroup {
                    group_id,
                    error_code: CODE,
                    error_message: message(),
                    ..Default::default()
                }
            });
            StreamsGroupDescribeResponse { groups, ..Default::default() }
        }),
        DescribeShareGroupOffsetsRequest::KEY => {
            respond(call, body, |request: DescribeShareGroupOffsetsRequest| {
                use describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup as Group;
                let refused = |group_id| Group {
                    group_id,
                    topics: Vec::new(),
                    error_code: CODE,
                    error_message: message(),
                };
                let groups = each_distinct(request.groups.into_iter().map(|group| group.group_id), refused);
                DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
            })
        }
        OffsetFetchRequest::KEY if version >= OFFSET_FETCH_BATCHED => {
            respond(call, body, |request: OffsetFetchRequest| {
                let refused =
                    offset_fetch_response::OffsetFetchResponseGroup::default().with_error_code(CODE);
                let ids = request.groups.into_iter().map(|group| group.group_id);
                OffsetFetchResponse::default()
                    .with_groups(each_distinct(ids, |id| refused.clone().with_group_id(id)))
            })
        }
        DescribeConfigsRequest::KEY => respond(call, body, |request: DescribeConfigsRequest| {
            let refused = describe_configs_response::DescribeConfigsResult::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let resources =
                request.resources.into_iter().map(|asked| (asked.resource_type, asked.resource_name));
            let result = |(kind, name)| refused.clone().with_resource_type(kind).with_resource_name(name);
            DescribeConfigsResponse::default().with_results(each_distinct(resources, result))
        }),
        DescribeTransactionsRequest::KEY => respond(call, body, |request: DescribeTransactionsRequest| {
            let refused = describe_transactions_response::TransactionState::default().with_error_code(CODE);
            let states =
                each_distinct(request.transactional_ids, |id| refused.clone().with_transactional_id(id));
            DescribeTransactionsResponse::default().with_transaction_states(states)
        }),
        DescribeProducersRequest::KEY => respond(call, body, |request: DescribeProducersRequest| {
            use describe_producers_response::{PartitionResponse, TopicResponse};
            let refused = PartitionResponse::default().with_error_code(CODE).with_error_message(message());
            let topics = request.topics.into_iter().map(|topic| {
                let partitions = each_distinct(topic.partition_indexes, |index| {
                    refused.clone().with_partition_index(index)
                });
                TopicResponse::default().with_name(topic.name).with_partitions(partitions)
            });
            DescribeProducersResponse::default().with_topics(topics.collect())
        }),
        DeleteAclsRequest::KEY => respond(call, body, |request: DeleteAclsRequest| {
            let refused = delete_acls_response::DeleteAclsFilterResult::default()
                .with_error_code(CODE)
                .with_error_message(message());
            // Clients match results to filters by position.
            DeleteAclsResponse::default().with_filter_results(vec![refused; request.filters.len()])
        }),
        CreateTopicsRequest::KEY => respond(call, body, |request: CreateTopicsRequest| {
            let refused = create_topics_response::CreatableTopicResult::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let names = request.topics.into_iter().map(|topic| topic.name);
            CreateTopicsResponse::default()
                .with_topics(each_distinct(names, |name| refused.clone().with_name(name)))
        }),
        _ => close,
    }
}

/// Builds an error response with `response`. The request is decoded again, because its handler has consumed
/// it. The memory reserved for the first decoding also covers the second.
fn respond<R: ApiRequest>(call: &Call, mut body: Bytes, response: impl FnOnce(R) -> R::Response) -> Answer {
    let request = decode_request::<R>(call.head.api_version, &mut body)?;
    Ok(response_frame::<R>(call.head.api_version, call.head.correlation_id, &response(request))?)
}

/// Calls `entry` once for each distinct key, in request order, and returns the resulting response entries.
fn each_distinct<K: Clone + Eq + Hash, T>(
    keys: impl IntoIterator<Item = K>,
    entry: impl FnMut(K) -> T,
) -> Vec<T> {
    let mut seen = HashSet::new();
    keys.into_iter().filter(|key| seen.insert(key.clone())).map(entry).collect()
}
