//! Confluent's streaming mode: a chunked request stays open, and each record gets a delivery report.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::poll_fn};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::{sync::mpsc, time::timeout};

use crate::{
    Access, ReportStream, RestError,
    body::RecordStream,
    memory::{Permits, Reservation},
    produce::{Mode, produce},
    report::{Outcome, format_lines},
    request::NOT_AN_OBJECT,
    sessions::Session,
};

/// Maximum time for which the status line waits for more of the request.
const STATUS_DELAY: Duration = Duration::from_secs(1);
/// Time after which a stream ends if the client does not read its delivery reports.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Authenticates and authorizes a request again.
pub(crate) type Reauthorize = Box<dyn Fn() -> BoxFuture<'static, Result<Access, RestError>> + Send + Sync>;

struct ProduceStream {
    session: Arc<Session>,
    topic: String,
    reauthorize: Reauthorize,
    input: RecordStream,
}

/// The outcomes of records that were produced together.
struct Group {
    outcomes: Vec<Outcome>,
    memory: Reservation,
    /// Whether an error has ended the stream.
    is_last: bool,
}

/// Starts a stream, and returns the body of its response.
///
/// Many HTTP clients send chunks without meaning to stream, and check only the status. A request that ends at
/// once therefore gets an error status if its only record fails, or if the cluster is unavailable.
pub(crate) async fn start(
    session: Arc<Session>,
    topic: &str,
    body: Incoming,
    reauthorize: Reauthorize,
) -> Result<ReportStream, RestError> {
    let input = RecordStream::new(body, session.max_bytes);
    let mut stream = ProduceStream { session, topic: topic.to_owned(), reauthorize, input };
    let first = match timeout(STATUS_DELAY, stream.input.has_more()).await.ok().transpose()? {
        Some(true) => stream.produce_group().await,
        Some(false) => return Err(RestError::bad_request(NOT_AN_OBJECT)),
        None => Group { outcomes: Vec::new(), memory: stream.session.reservation(), is_last: false },
    };
    if let Some(error) = first.overall_error()
        && (first.is_last || timeout(STATUS_DELAY, stream.input.has_more()).await == Ok(Ok(false)))
    {
        return Err(error.clone());
    }
    // Queue the reports, because some clients send all their records before they read. Permits bound the queue.
    let (queue, mut queued) = mpsc::unbounded_channel();
    let (sender, mut receiver) = mpsc::channel(1);
    let forward = async move {
        while let Some((lines, _memory)) = queued.recv().await {
            sender.send_timeout(Ok(Frame::data(lines)), SEND_TIMEOUT).await.ok()?;
        }
        Some(())
    };
    tokio::spawn(futures::future::join(stream.run(first, queue), forward));
    Ok(StreamBody::new(poll_fn(move |context| receiver.poll_recv(context))).boxed_unsync())
}

impl Group {
    fn overall_error(&self) -> Option<&RestError> {
        let mut errors = self.outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        errors.find(|error| self.outcomes.len() == 1 || error.status.is_server_error())
    }
}

impl ProduceStream {
    async fn run(mut self, mut group: Group, queue: mpsc::UnboundedSender<(Bytes, Option<Permits>)>) {
        loop {
            let lines = format_lines(group.outcomes);
            let memory = group.memory.into_response(lines.len()).await.ok();
            let is_last = group.is_last || memory.is_none();
            if queue.send((lines.into(), memory)).is_err()
                || is_last
                || self.input.has_more().await != Ok(true)
            {
                return;
            }
            group = self.produce_group().await;
        }
    }

    async fn produce_group(&mut self) -> Group {
        let (mut records, mut memory) = (Vec::new(), self.session.reservation());
        let read_error = self.input.read_group(&mut records, &mut memory).await.err();
        let records = Vec::from_iter(records.iter().map(String::as_str));
        // A stream can outlive its credentials and permissions.
        let access = (self.reauthorize)().await;
        let is_last = read_error.is_some() || access.is_err();
        let produced = match access {
            Ok(access) => {
                produce(&self.session, &access, &self.topic, &records, Mode::Stream, &mut memory).await
            }
            Err(error) => Err(error),
        };
        let mut outcomes =
            produced.unwrap_or_else(|error| records.iter().map(|_| Err(error.clone())).collect());
        outcomes.extend(read_error.map(Err));
        Group { outcomes, memory, is_last }
    }
}
