//! Decodes requests by API key, for the fuzz targets in `tests/fuzz`.

use bytes::Bytes;

use crate::api::{ApiRequest, for_each_request, last_version};
use crate::messages::*;
use crate::{DecodeError, decode_request};

/// Decodes a request body of any API, and re-encodes it if the schema has that version. Returns `None` if the
/// API has no codec.
pub fn decode(api_key: i16, api_version: i16, body: Bytes) -> Option<Result<(), DecodeError>> {
    ROWS.iter().find(|row| row.key == api_key).map(|row| (row.decode)(api_version, body))
}

/// Returns a default-valued request for each API and version, as (API key, version, body).
pub fn examples() -> impl Iterator<Item = (i16, i16, Vec<u8>)> {
    ROWS.iter().flat_map(|row| {
        (0..=row.last).filter_map(|version| Some((row.key, version, (row.example)(version)?)))
    })
}

struct Row {
    key: i16,
    last: i16,
    decode: fn(i16, Bytes) -> Result<(), DecodeError>,
    example: fn(i16) -> Option<Vec<u8>>,
}

const fn row<R: ApiRequest + Default>() -> Row {
    Row { key: R::KEY, last: last_version::<R>(), decode: decode_as::<R>, example: example::<R> }
}

fn decode_as<R: ApiRequest>(version: i16, mut body: Bytes) -> Result<(), DecodeError> {
    let request: R = decode_request(version, &mut body)?;
    if version >= R::VERSIONS.min {
        // Encoding may fail if a field is set that this version lacks. It only must not panic.
        let _ = request.encode(&mut Vec::new(), version);
    }
    Ok(())
}

fn example<R: ApiRequest + Default>(version: i16) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    R::default().encode(&mut bytes, version).ok()?;
    Some(bytes)
}

macro_rules! rows {
    ($($request:ident $shape:path $(, $own:ident)?;)*) => {
        const ROWS: &[Row] = &[$(row::<$request>(),)*];
    };
}
for_each_request!(rows);
