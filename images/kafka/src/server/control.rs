//! The control socket, through which Kafka's scripts talk to the container's main process. Requests and
//! responses are single lines.

use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::{mpsc, oneshot},
};

use super::Event;
use crate::{CliResult, state};

const SOCKET: &str = "orders";
/// Maximum line length in bytes.
const MAX_LINE_BYTES: u64 = 16 << 10;

/// A request from a script on the control socket, which awaits its response.
pub(crate) struct ControlRequest {
    /// The request line: `stop`, `address`, `zookeeper`, or `advertise LISTENERS`.
    pub text: String,
    reply: oneshot::Sender<Result<String, String>>,
}

impl ControlRequest {
    /// Sends the response if the requester is still waiting.
    pub(crate) fn respond(self, reply: Result<String, String>) {
        let _ = self.reply.send(reply);
    }
}

/// Reads a line without its terminator. Returns an empty string if there is no complete line.
pub(crate) async fn read_line(stream: &mut BufReader<impl AsyncRead + Unpin>) -> String {
    let mut line = String::new();
    let _ = stream.take(MAX_LINE_BYTES).read_line(&mut line).await;
    line.strip_suffix('\n').unwrap_or_default().to_owned()
}

/// Starts accepting control requests. Failure is ignored, so that everything else works if `/tmp` is
/// read-only.
pub(crate) fn listen(events: mpsc::UnboundedSender<Event>) {
    let Some(listener) = state::new_path(SOCKET).ok().and_then(|path| UnixListener::bind(path).ok()) else {
        return;
    };
    let handle = async move |stream: UnixStream| {
        let (mut stream, (reply, receiver)) = (BufReader::new(stream), oneshot::channel());
        events
            .send(Event::ControlRequest(ControlRequest { text: read_line(&mut stream).await, reply }))
            .ok()?;
        let line = receiver.await.ok()?.map_or_else(|why| format!("-{why}\n"), |text| format!("+{text}\n"));
        stream.write_all(line.as_bytes()).await.ok()
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handle = handle.clone();
            tokio::spawn(async move { handle(stream).await });
        }
    });
}

/// Returns whether the main process is accepting control requests.
pub(crate) async fn is_listening() -> bool {
    UnixStream::connect(state::path(SOCKET)).await.is_ok()
}

/// Sends a control request and waits until it completes.
pub(crate) async fn send(order: &str) -> CliResult<String> {
    let absent = |_| "no broker runs in this container";
    let mut stream = BufReader::new(UnixStream::connect(state::path(SOCKET)).await.map_err(absent)?);
    stream.write_all(format!("{}\n", order.replace('\n', " ")).as_bytes()).await.map_err(absent)?;
    match read_line(&mut stream).await.split_at_checked(1) {
        Some(("+", response)) => Ok(response.to_owned()),
        Some((_, why)) => Err(why.into()),
        None => Err("this container's broker has exited".into()),
    }
}
