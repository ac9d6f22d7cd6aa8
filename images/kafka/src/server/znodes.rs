//! A minimal ZooKeeper client with the four requests that containers need. A client library would add about
//! 30 crates.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};

use super::sockets::{Lines, RESPONSE_TIMEOUT, connect};
use crate::plan::{listeners::Listener, quorum::Rendezvous};

/// Password sent for new sessions. ZooKeeper ignores it, but this image's ZooKeeper stub uses it to recognize
/// other containers of this image.
pub(crate) const CONTAINER_SESSION_PASSWORD: &[u8; 16] = b"milena-container";

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;
/// The version reported for a node that does not exist.
const NO_VERSION: i32 = -1;
/// ZooKeeper's `jute.maxbuffer`.
const MAX_FRAME_BYTES: usize = 1 << 20;
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// Interval at which a broker checks its registration node, which also keeps its session alive.
const REGISTRATION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A ZooKeeper session, which expires a few seconds after it is dropped. Its methods return `None` if the
/// session is no longer usable.
pub(crate) struct Session(Lines);

fn put_buffer(frame: &mut Vec<u8>, bytes: &[u8]) -> Option<()> {
    frame.put_i32(i32::try_from(bytes.len()).ok()?);
    frame.put_slice(bytes);
    Some(())
}

/// Decodes a node's version and data from a `GET_DATA` response.
fn decode_node(mut response: Bytes) -> Option<(i32, String)> {
    let length = usize::try_from(response.try_get_i32().ok()?).unwrap_or(0);
    let (text, stat) = response.split_at_checked(length)?;
    // The version follows two zxids and two timestamps.
    let version = stat.get(32..)?.try_get_i32().ok()?;
    Some((version, String::from_utf8_lossy(text).into_owned()))
}

impl Session {
    /// Opens a session. Returns `None` if the peer is not a ZooKeeper server or is not ready.
    pub(crate) async fn begin(stream: Lines) -> Option<Session> {
        // A ZooKeeper connect request: protocol version and last zxid (both 0), session timeout, session ID
        // (0 for a new session), and password.
        let mut request = vec![0; 12];
        request.put_i32(SESSION_TIMEOUT_MS);
        request.put_i64(0);
        put_buffer(&mut request, CONTAINER_SESSION_PASSWORD)?;
        let mut session = Session(stream);
        let granted = session.exchange(&request).await?.get(4..)?.try_get_i32().ok()?;
        (granted > 0).then_some(session)
    }

    async fn exchange(&mut self, request: &[u8]) -> Option<Bytes> {
        let mut frame = Vec::new();
        put_buffer(&mut frame, request)?;
        let exchange = async {
            self.0.write_all(&frame).await.ok()?;
            let length = usize::try_from(self.0.read_i32().await.ok()?).ok()?;
            let mut response = (length <= MAX_FRAME_BYTES).then(|| vec![0; length])?;
            self.0.read_exact(&mut response).await.ok()?;
            Some(Bytes::from(response))
        };
        timeout(RESPONSE_TIMEOUT, exchange).await.ok()?
    }

    /// Sends a request and returns the error code and body. No watches are set, so the next frame is always
    /// the response.
    async fn request(&mut self, kind: i32, path: &str, rest: &[u8]) -> Option<(i32, Bytes)> {
        let mut request = Vec::new();
        request.put_i32(1);
        request.put_i32(kind);
        put_buffer(&mut request, path.as_bytes())?;
        request.put_slice(rest);
        let mut response = self.exchange(&request).await?;
        let (_number, _transaction) = (response.try_get_i32().ok()?, response.try_get_i64().ok()?);
        Some((response.try_get_i32().ok()?, response))
    }

    /// Returns a node's version and data.
    pub(crate) async fn read(&mut self, path: &str) -> Option<(i32, String)> {
        match self.request(GET_DATA, path, &[0]).await? {
            (0, response) => decode_node(response),
            (NO_NODE, _) => Some((NO_VERSION, String::new())),
            _ => None,
        }
    }

    /// Returns the names of a node's children.
    pub(crate) async fn children(&mut self, path: &str) -> Option<Vec<String>> {
        let (0, mut response) = self.request(GET_CHILDREN, path, &[0]).await? else { return None };
        let names = (0..response.try_get_i32().ok()?).map(|_| {
            let length = usize::try_from(response.try_get_i32().ok()?).ok()?;
            (length <= response.len())
                .then(|| String::from_utf8_lossy(&response.split_to(length)).into_owned())
        });
        names.collect()
    }

    /// Creates a node with an open ACL. Returns `false` if it already exists.
    async fn create(&mut self, path: &str, text: &str, is_ephemeral: bool) -> Option<bool> {
        let mut rest = Vec::new();
        put_buffer(&mut rest, text.as_bytes())?;
        rest.put_i32(1);
        rest.put_i32(0b1_1111);
        put_buffer(&mut rest, b"world")?;
        put_buffer(&mut rest, b"anyone")?;
        rest.put_i32(is_ephemeral.into());
        let (code, _) = self.request(CREATE, path, &rest).await?;
        [0, NODE_EXISTS].contains(&code).then_some(code == 0)
    }

    /// Writes `text` to a znode if the znode's version is still `version`. Returns whether it was written.
    pub(crate) async fn replace(&mut self, path: &str, version: i32, text: &str) -> Option<bool> {
        if version == NO_VERSION {
            return self.create(path, text, false).await;
        }
        let mut rest = Vec::new();
        put_buffer(&mut rest, text.as_bytes())?;
        rest.put_i32(version);
        let (code, _) = self.request(SET_DATA, path, &rest).await?;
        [0, BAD_VERSION, NO_NODE].contains(&code).then_some(code == 0)
    }
}

/// Keeps a broker registered under `/brokers/ids`, where start scripts count brokers and legacy tools
/// discover them.
pub(crate) fn register_broker(point: &Rendezvous, id: i32, listeners: &[Listener]) {
    let (Some(chroot), Some(first)) = (point.chroot.clone(), listeners.first()) else { return };
    let endpoints: Vec<_> =
        listeners.iter().map(|one| format!("{}://{}", one.name, one.advertised)).collect();
    let protocols: serde_json::Map<_, _> =
        listeners.iter().map(|one| (one.name.clone(), one.protocol.into())).collect();
    let node = json!({
        "version": 4,
        "host": first.advertised.host,
        "port": first.advertised.port,
        "endpoints": endpoints,
        "listener_security_protocol_map": protocols,
        "jmx_port": -1,
        "timestamp": jiff::Timestamp::now().as_millisecond().to_string(),
    });
    let address = point.address.clone();
    tokio::spawn(async move {
        loop {
            if let Some(stream) = connect(&address).await {
                keep_registered(stream, &chroot, id, &node.to_string()).await;
            }
            sleep(REGISTRATION_CHECK_INTERVAL).await;
        }
    });
}

/// Maintains the broker's znode under `/brokers/ids` until the ZooKeeper session fails.
async fn keep_registered(stream: Lines, chroot: &str, id: i32, node: &str) -> Option<()> {
    let (mut session, path) = (Session::begin(stream).await?, format!("{chroot}/brokers/ids/{id}"));
    loop {
        // Do not register if a real Kafka cluster uses this ZooKeeper, because its controller would assign
        // partitions that this broker never learns about.
        let is_kafkas = session.read(&format!("{chroot}/cluster/id")).await?.0 != NO_VERSION;
        if !is_kafkas && session.read(&path).await?.0 == NO_VERSION {
            for (end, _) in path.match_indices('/').skip(1) {
                session.create(path.get(..end)?, "", false).await?;
            }
            session.create(&path, node, true).await?;
        }
        sleep(REGISTRATION_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(36), ..ProptestConfig::default() })]

        #[test]
        fn truncated_node_is_rejected(text in "[a-z:0-9]{0,20}", version: i32, cut in 0..80usize) {
            let mut response = Vec::new();
            put_buffer(&mut response, text.as_bytes()).unwrap();
            response.put_bytes(7, 32);
            response.put_i32(version);
            let is_whole = cut >= response.len();
            response.truncate(cut);
            prop_assert_eq!(decode_node(response.into()), is_whole.then_some((version, text)));
        }
    }
}
