//! One client: a request is read and answered before the next one is read, so that answers leave in the order
//! of their requests. What the client sends meanwhile waits in the socket. Produce requests that wait for their
//! acknowledgement do so side by side.

use std::{io, pin::pin, sync::Arc, time::Duration};

use futures::FutureExt as _;
use milena_mirror_io::ProduceProxy;
use milena_net::{Connection, FairShare, Frame, FrameLimits, FrameReader};
use milena_node::{
    auth::{Requester, quotas::Timed},
    memory,
    metrics::{RequestStage, RequestTimer},
    peers,
    write::{idle, write_bytes, write_frame},
};
use milena_replicas::clock::now_ms;
use tokio::{
    sync::watch,
    time::{Instant, error::Elapsed, sleep, sleep_until, timeout},
};

use super::{invalid, login, pipeline::Pipeline};
use crate::{api, broker::Broker, reports};

/// How often it is asked whether a client whose request takes long is still there.
const STILL_THERE: Duration = Duration::from_secs(1);

/// A client, and what it waits for.
struct Client {
    connection: Connection,
    broker: Arc<Broker>,
    requester: Arc<Requester>,
    /// Produce requests that wait for their acknowledgement.
    pipeline: Pipeline,
    share: FairShare,
    /// Nothing is read from it before then: it has used more than its quotas allow.
    muted_until: Option<Instant>,
    /// Its way to the source of a KafkaMirror, once it has written to a mirrored topic.
    relay: Option<Box<ProduceProxy>>,
}

/// What a connection waits for.
enum Event {
    /// The oldest request that waited has its answer.
    Answer,
    /// A request, or why there is none.
    Frame(Result<io::Result<Option<Frame>>, Elapsed>),
    /// The broker stops.
    Stop,
    /// A request takes long.
    Long,
    /// The client has waited for what it used.
    Unmuted,
}

/// Serves one connection to its end.
///
/// # Errors
/// What ended it, where that was not the client's orderly close or this broker's stop.
pub async fn serve(
    connection: Connection,
    broker: Arc<Broker>,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let (open, budgets) = (broker.node.limits.connections.open(), memory::budgets());
    connection.prepare(&broker.node.config(), open)?;
    if let Some(bytes) =
        budgets.receive_buffer_bytes(open).filter(|_| broker.node.config().receive_buffer < 0)
    {
        connection.limit_receive_buffer(bytes);
    }
    let mut reader = FrameReader::default();
    // In memory of its own, which is free again once the client has logged in.
    let entering = Box::pin(login::enter(connection, &mut reader, &broker));
    let entered = tokio::select! {
        entered = entering => entered?,
        () = super::stopped(&mut stop) => return Ok(()),
    };
    let Some((connection, mut login)) = entered else { return Ok(()) };
    let _listed = broker.node.connected.add(connection.peer(), now_ms());
    let (pipeline, share) = Default::default();
    let requester = Requester::new(connection.peer().clone());
    let mut client =
        Client { connection, broker, requester, pipeline, share, muted_until: None, relay: None };
    // Nothing more is read: what waits is answered yet.
    let mut ends = false;
    while !ends || !client.pipeline.is_empty() {
        let config = client.broker.node.config();
        let bytes = config.max_frame_bytes.min(budgets.request_bytes());
        let may = FrameLimits { bytes, progress: config.request_progress };
        let next = reader.next(&mut client.connection, &client.broker.node.limits, may);
        let muted_until = client.muted_until;
        let reads = !ends && muted_until.is_none();
        let event = tokio::select! {
            biased;
            () = client.pipeline.ready() => Event::Answer,
            frame = timeout(config.max_idle, next), if reads && client.pipeline.has_room() => Event::Frame(frame),
            () = sleep_until(muted_until.unwrap_or_else(Instant::now)), if muted_until.is_some() => Event::Unmuted,
            () = super::stopped(&mut stop), if !ends => Event::Stop,
            () = sleep(STILL_THERE), if !client.pipeline.is_empty() => Event::Long,
        };
        match event {
            Event::Answer => client.answer_oldest().await?,
            Event::Frame(Ok(frame)) => match frame? {
                Some(frame) if peers::is_exchange(&frame.bytes) => {
                    // Brokers are few, however many clients there are.
                    client.connection.prepare(&config, 1)?;
                    return peers::serve_first_release(
                        client.connection,
                        frame.bytes,
                        client.broker.peers.clone(),
                        stop,
                    )
                    .await;
                }
                Some(frame) if login.begins_again(&frame.bytes) => {
                    client.answer_waiting().await?;
                    let Client { connection, broker, .. } = &mut client;
                    let entering = login::enter_again(connection, &mut reader, broker, &mut login, frame);
                    ends = !Box::pin(entering).await?;
                }
                Some(_) if login.has_ended() => {
                    client.broker.node.metrics.expired_connections.inc();
                    return client.answer_waiting().await;
                }
                Some(frame) => {
                    let bytes = frame.bytes.len();
                    client.serve_request(frame).await?;
                    client.share.count(bytes).await;
                    client.muted_until =
                        client.requester.spending.take_wait().map(|wait| Instant::now() + wait);
                }
                None => ends = true,
            },
            Event::Frame(Err(_)) if client.pipeline.is_empty() => return Err(idle(config.max_idle)),
            Event::Frame(Err(_)) => {}
            Event::Stop => return client.answer_waiting().await,
            Event::Long if client.connection.is_closed() => return Ok(()),
            Event::Long => {}
            Event::Unmuted => client.muted_until = None,
        }
    }
    if reader.is_mid_frame() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

impl Client {
    /// Answers a request, or has it wait while the next one is read.
    async fn serve_request(&mut self, frame: Frame) -> io::Result<()> {
        let mut timer = RequestTimer::start(&frame.bytes);
        if api::is_produce(&frame.bytes) {
            let metrics = &self.broker.node.metrics.requests;
            metrics.end_stage(&mut timer, RequestStage::Queue);
            let request =
                api::begin_produce(&self.broker.node, &self.requester, frame.bytes, self.pipeline.outcomes());
            let mut request = request.map_err(invalid)?;
            request.join_transaction(&self.broker.coordinators).await;
            if request.is_diverted() {
                Box::pin(self.divert(&mut request)).await?;
            }
            self.broker.node.metrics.requests.end_stage(&mut timer, RequestStage::Log);
            self.pipeline.push(request, timer, frame.memory);
            // Before the next one is read, and before others go on.
            while self.pipeline.ready().now_or_never().is_some() {
                self.answer_oldest().await?;
            }
            return Ok(());
        }
        self.answer_waiting().await?;
        if let Some(question) = peers::question_of_first_release(&self.broker.peers, &frame.bytes) {
            let answer = reports::answer(&self.broker, &question?);
            return write_bytes(&self.connection, &self.broker.node, &answer).await;
        }
        self.answer_request(frame, timer).await
    }

    /// Lets a KafkaMirror have its say on a request. Those before it are answered meanwhile.
    async fn divert(&mut self, request: &mut api::Appended) -> io::Result<()> {
        let (broker, mut relay) = (self.broker.clone(), self.relay.take().unwrap_or_default());
        {
            let mut diverted =
                pin!(request.divert(&mut relay, &broker.mirrors, &broker.coordinators, &broker.schemas));
            loop {
                tokio::select! {
                    biased;
                    () = &mut diverted => break,
                    () = self.pipeline.ready() => self.answer_oldest().await?,
                }
            }
        }
        self.relay = Some(relay);
        Ok(())
    }

    /// Answers the oldest Produce request.
    async fn answer_oldest(&mut self) -> io::Result<()> {
        let Some((answer, mut timer)) = self.pipeline.take_answer().map_err(invalid)? else { return Ok(()) };
        let metrics = &self.broker.node.metrics.requests;
        metrics.end_stage(&mut timer, RequestStage::Replication);
        write_bytes(&self.connection, &self.broker.node, answer).await?;
        metrics.end_request(timer);
        Ok(())
    }

    /// Answers all Produce requests that wait.
    async fn answer_waiting(&mut self) -> io::Result<()> {
        while !self.pipeline.is_empty() {
            tokio::select! {
                biased;
                () = self.pipeline.ready() => self.answer_oldest().await?,
                () = sleep(STILL_THERE) => self.connection.check_open()?,
            }
        }
        Ok(())
    }

    /// Answers one request.
    async fn answer_request(&mut self, frame: Frame, mut timer: RequestTimer) -> io::Result<()> {
        let _memory = frame.memory;
        if api::may_be_large(&frame.bytes) {
            // While answers that wait take all the memory there is for them, no other large one is made.
            self.broker.node.limits.responses.room().await;
        }
        let metrics = &self.broker.node.metrics.requests;
        metrics.end_stage(&mut timer, RequestStage::Queue);
        let mut answer = Timed::new(api::answer(&self.broker, &self.requester, frame.bytes));
        let (answer, worked) = loop {
            tokio::select! {
                biased;
                answer = &mut answer => break answer,
                () = sleep(STILL_THERE) => self.connection.check_open()?,
            }
        };
        metrics.add_stage(&mut timer, RequestStage::Log, worked);
        metrics.end_stage(&mut timer, RequestStage::Wait);
        write_frame(&self.connection, answer.map_err(invalid)?, &self.broker.node, &mut self.share).await?;
        metrics.end_request(timer);
        Ok(())
    }
}
