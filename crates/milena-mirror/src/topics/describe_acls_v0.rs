//! DescribeAcls version 0, the only version before Kafka 2.0. The `kafka-protocol` crate starts at version 1.

use anyhow::{Result, ensure};
use kafka_protocol::{
    messages::{
        DescribeAclsRequest, DescribeAclsResponse,
        describe_acls_response::{AclDescription, DescribeAclsResource},
    },
    protocol::{
        Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
        buf::{ByteBuf, ByteBufMut},
    },
};

const FIRST_VERSION: VersionRange = VersionRange { min: 0, max: 0 };
/// The encoded filter that matches all ACLs: any resource type, a null name, principal and host, and any
/// operation and permission.
const MATCH_ALL_FILTER: [u8; 9] = [1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 1];

/// A DescribeAcls v0 request for all ACLs.
#[derive(Debug)]
pub struct DescribeAllAclsV0;

/// A DescribeAcls v0 response, in the structure of later versions. All resource patterns are literal.
#[derive(Debug)]
pub struct DescribeAclsV0Response(pub DescribeAclsResponse);

impl Request for DescribeAllAclsV0 {
    const KEY: i16 = DescribeAclsRequest::KEY;
    type Response = DescribeAclsV0Response;
}

impl Message for DescribeAllAclsV0 {
    const VERSIONS: VersionRange = FIRST_VERSION;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl Message for DescribeAclsV0Response {
    const VERSIONS: VersionRange = FIRST_VERSION;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for DescribeAllAclsV0 {
    fn header_version(_: i16) -> i16 {
        1
    }
}

impl HeaderVersion for DescribeAclsV0Response {
    fn header_version(_: i16) -> i16 {
        0
    }
}

impl Encodable for DescribeAllAclsV0 {
    fn encode<B: ByteBufMut>(&self, out: &mut B, _: i16) -> Result<()> {
        out.put_slice(&MATCH_ALL_FILTER);
        Ok(())
    }

    fn compute_size(&self, _: i16) -> Result<usize> {
        Ok(MATCH_ALL_FILTER.len())
    }
}

impl Decodable for DescribeAllAclsV0 {
    fn decode<B: ByteBuf>(bytes: &mut B, _: i16) -> Result<DescribeAllAclsV0> {
        ensure!(
            *bytes.try_get_bytes(MATCH_ALL_FILTER.len())? == MATCH_ALL_FILTER,
            "only a filter that matches all ACLs is supported"
        );
        Ok(DescribeAllAclsV0)
    }
}

/// Required by the `Request` trait. A client never encodes a response.
impl Encodable for DescribeAclsV0Response {
    fn encode<B: ByteBufMut>(&self, out: &mut B, version: i16) -> Result<()> {
        self.0.encode(out, version)
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        self.0.compute_size(version)
    }
}

impl Decodable for DescribeAclsV0Response {
    fn decode<B: ByteBuf>(bytes: &mut B, _: i16) -> Result<DescribeAclsV0Response> {
        let mut response = DescribeAclsResponse::default()
            .with_throttle_time_ms(bytes.try_get_i32()?)
            .with_error_code(bytes.try_get_i16()?)
            .with_error_message(Some(string(bytes)?));
        for _ in 0..bytes.try_get_i32()? {
            let mut resource = DescribeAclsResource::default()
                .with_resource_type(bytes.try_get_i8()?)
                .with_resource_name(string(bytes)?);
            for _ in 0..bytes.try_get_i32()? {
                let rule = AclDescription::default()
                    .with_principal(string(bytes)?)
                    .with_host(string(bytes)?)
                    .with_operation(bytes.try_get_i8()?)
                    .with_permission_type(bytes.try_get_i8()?);
                resource.acls.push(rule);
            }
            response.resources.push(resource);
        }
        Ok(DescribeAclsV0Response(response))
    }
}

/// Reads a nullable string. Null becomes the empty string.
fn string(bytes: &mut impl ByteBuf) -> Result<StrBytes> {
    let length = usize::try_from(bytes.try_get_i16()?).unwrap_or(0);
    Ok(StrBytes::from_utf8(bytes.try_get_bytes(length)?)?)
}
