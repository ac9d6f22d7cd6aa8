//! Version 0 of AlterReplicaLogDirs and DescribeLogDirs. It has the same format as version 1, which only
//! changed when the broker applies throttling.

use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use kafka_protocol::protocol::buf::ByteBufMut;

use super::{Reader, WireError, Writer, decode_as_oldest, encode_as_oldest};
use crate::api::ApiRequest;

impl ApiRequest for AlterReplicaLogDirsRequest {
    const FIRST_VERSION: i16 = 0;

    fn decode_legacy(_version: i16, body: &mut Reader) -> Result<Self, WireError> {
        decode_as_oldest(body)
    }

    fn encode_legacy(
        _version: i16,
        response: &Self::Response,
        out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        encode_as_oldest::<Self>(response, out)
    }
}

impl ApiRequest for DescribeLogDirsRequest {
    const FIRST_VERSION: i16 = 0;
    const LATER_VERSIONS: i16 = 1;

    fn encode_later(
        _version: i16,
        response: &Self::Response,
        out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        out.flexible(|output| crate::newer_versions::describe_log_dirs(response, output))
    }

    fn decode_legacy(_version: i16, body: &mut Reader) -> Result<Self, WireError> {
        decode_as_oldest(body)
    }

    fn encode_legacy(
        _version: i16,
        response: &Self::Response,
        out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        encode_as_oldest::<Self>(response, out)
    }
}
