//! Responses to requests that need more memory than one request may use.

use std::{collections::HashSet, hash::Hash};

use bytes::Bytes;
use kafka_protocol::{ResponseError, protocol::Request as _};
use milena_node::memory::MemoryError;
use milena_protocol::{ApiRequest, decode_request, messages::*, response_frame};
use uuid::Uuid;

use super::{Call, CallResult, strings::text};

/// The error code for a request that needs too much memory. Clients do not retry after it.
const CODE: i16 = ResponseError::MessageTooLarge.code();
/// First version of DescribeGroups with an error message.
const DESCRIBE_GROUPS_MESSAGE: i16 = 6;
/// First version of OffsetFetch with a top-level error code.
const OFFSET_FETCH_ERROR: i16 = 2;
/// First version of OffsetFetch with several groups.
const OFFSET_FETCH_BATCHED: i16 = 8;
/// First version of Metadata in which a response may have a null topic name.
const METADATA_NULL_NAME: i16 = 12;

/// Rejects a request that needs too much memory.
///
/// An API gets an error response if it can exceed the budget after its request was decoded: its handler
/// reserves memory, or it lists state whose size clients choose. The response has a top-level error, or one
/// error for each distinct entry of the request.
///
/// The responses of the other APIs are covered by the estimate for decoding the request, or are much smaller
/// than the partitions that they describe. If one is too large anyway, the connection is closed. It is also
/// closed if the memory is only busy for now, so that the client retries.
pub fn refuse(call: &Call, mut body: Bytes, error: MemoryError) -> CallResult {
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
        OffsetFetchRequest::KEY if version >= OFFSET_FETCH_ERROR => {
            encode::<OffsetFetchRequest>(call, &OffsetFetchResponse::default().with_error_code(CODE))
        }
        OffsetFetchRequest::KEY => respond(call, body, |request: OffsetFetchRequest| {
            use offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
            let refused =
                OffsetFetchResponsePartition::default().with_committed_offset(-1).with_error_code(CODE);
            let topics = request.topics.into_iter().flatten().map(|topic| {
                let partitions = each_distinct(topic.partition_indexes, |index| {
                    refused.clone().with_partition_index(index)
                });
                OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions)
            });
            OffsetFetchResponse::default().with_topics(topics.collect())
        }),
        DescribeConfigsRequest::KEY => respond(call, body, |request: DescribeConfigsRequest| {
            let refused = describe_configs_response::DescribeConfigsResult::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let resources = request
                .resources
                .into_iter()
                .map(|requested| (requested.resource_type, requested.resource_name));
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
        DeleteTopicsRequest::KEY => respond(call, body, |request: DeleteTopicsRequest| {
            let refused = delete_topics_response::DeletableTopicResult::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let by_name = request.topic_names.into_iter().map(|name| (Some(name), Uuid::nil()));
            let topics = by_name.chain(request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
            let result = |(name, id)| refused.clone().with_name(name).with_topic_id(id);
            DeleteTopicsResponse::default().with_responses(each_distinct(topics, result))
        }),
        CreatePartitionsRequest::KEY => respond(call, body, |request: CreatePartitionsRequest| {
            let refused = create_partitions_response::CreatePartitionsTopicResult::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let names = request.topics.into_iter().map(|topic| topic.name);
            CreatePartitionsResponse::default()
                .with_results(each_distinct(names, |name| refused.clone().with_name(name)))
        }),
        AlterConfigsRequest::KEY => respond(call, body, |request: AlterConfigsRequest| {
            let refused = alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(CODE)
                .with_error_message(message());
            let resources = request
                .resources
                .into_iter()
                .map(|requested| (requested.resource_type, requested.resource_name));
            let result = |(kind, name)| refused.clone().with_resource_type(kind).with_resource_name(name);
            AlterConfigsResponse::default().with_responses(each_distinct(resources, result))
        }),
        IncrementalAlterConfigsRequest::KEY => {
            respond(call, body, |request: IncrementalAlterConfigsRequest| {
                let refused = incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_error_code(CODE)
                    .with_error_message(message());
                let resources = request
                    .resources
                    .into_iter()
                    .map(|requested| (requested.resource_type, requested.resource_name));
                let result = |(kind, name)| refused.clone().with_resource_type(kind).with_resource_name(name);
                IncrementalAlterConfigsResponse::default().with_responses(each_distinct(resources, result))
            })
        }
        WriteTxnMarkersRequest::KEY => respond(call, body, refuse_markers),
        ReadShareGroupStateRequest::KEY => respond(call, body, |request: ReadShareGroupStateRequest| {
            use read_share_group_state_response::{PartitionResult, ReadStateResult};
            let refused = |partition: i32| PartitionResult {
                partition,
                error_code: CODE,
                error_message: message(),
                ..Default::default()
            };
            let results = request.topics.into_iter().map(|topic| ReadStateResult {
                topic_id: topic.topic_id,
                partitions: topic.partitions.iter().map(|requested| refused(requested.partition)).collect(),
            });
            ReadShareGroupStateResponse { results: results.collect() }
        }),
        MetadataRequest::KEY => {
            // A request for all topics has no entry that could carry the error.
            let request = decode_request::<MetadataRequest>(version, &mut body)?;
            let Some(topics) = request.topics.filter(|topics| !topics.is_empty()) else { return close };
            let refused = metadata_response::MetadataResponseTopic::default().with_error_code(CODE);
            let no_name = (version < METADATA_NULL_NAME).then(TopicName::default);
            let topics =
                topics.into_iter().map(|topic| (topic.name.or_else(|| no_name.clone()), topic.topic_id));
            let topics =
                each_distinct(topics, |(name, id)| refused.clone().with_name(name).with_topic_id(id));
            // As in Kafka, an error response lists no brokers, so Java clients keep their cached metadata.
            encode::<MetadataRequest>(call, &MetadataResponse::default().with_topics(topics))
        }
        AlterPartitionReassignmentsRequest::KEY => encode::<AlterPartitionReassignmentsRequest>(
            call,
            &AlterPartitionReassignmentsResponse::default()
                .with_error_code(CODE)
                .with_error_message(message()),
        ),
        DescribeQuorumRequest::KEY => encode::<DescribeQuorumRequest>(
            call,
            &DescribeQuorumResponse::default().with_error_code(CODE).with_error_message(message()),
        ),
        JoinGroupRequest::KEY => {
            encode::<JoinGroupRequest>(call, &JoinGroupResponse::default().with_error_code(CODE))
        }
        ListGroupsRequest::KEY => {
            encode::<ListGroupsRequest>(call, &ListGroupsResponse::default().with_error_code(CODE))
        }
        ListTransactionsRequest::KEY => encode::<ListTransactionsRequest>(
            call,
            &ListTransactionsResponse::default().with_error_code(CODE),
        ),
        DescribeAclsRequest::KEY => encode::<DescribeAclsRequest>(
            call,
            &DescribeAclsResponse::default().with_error_code(CODE).with_error_message(message()),
        ),
        DescribeClientQuotasRequest::KEY => {
            let refused = DescribeClientQuotasResponse::default().with_error_code(CODE).with_entries(None);
            encode::<DescribeClientQuotasRequest>(call, &refused.with_error_message(message()))
        }
        DescribeUserScramCredentialsRequest::KEY => encode::<DescribeUserScramCredentialsRequest>(
            call,
            &DescribeUserScramCredentialsResponse::default()
                .with_error_code(CODE)
                .with_error_message(message()),
        ),
        _ => close,
    }
}

fn refuse_markers(request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    use write_txn_markers_response::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    };
    let refused = WritableTxnMarkerPartitionResult::default().with_error_code(CODE);
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| {
            let partitions =
                each_distinct(topic.partition_indexes, |index| refused.clone().with_partition_index(index));
            WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(partitions)
        });
        WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

/// Builds an error response with `response`. The request is decoded again, because its handler has consumed
/// it. The memory reserved for the first decoding also covers the second.
fn respond<R: ApiRequest>(
    call: &Call,
    mut body: Bytes,
    response: impl FnOnce(R) -> R::Response,
) -> CallResult {
    let request = decode_request::<R>(call.head.api_version, &mut body)?;
    encode::<R>(call, &response(request))
}

fn encode<R: ApiRequest>(call: &Call, response: &R::Response) -> CallResult {
    Ok(response_frame::<R>(call.head.api_version, call.head.correlation_id, response)?)
}

/// Calls `entry` once for each distinct key, in request order, and returns the resulting response entries.
fn each_distinct<K: Clone + Eq + Hash, T>(
    keys: impl IntoIterator<Item = K>,
    entry: impl FnMut(K) -> T,
) -> Vec<T> {
    let mut seen = HashSet::new();
    keys.into_iter().filter(|key| seen.insert(key.clone())).map(entry).collect()
}
