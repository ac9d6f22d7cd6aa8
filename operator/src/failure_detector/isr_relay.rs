//! Asks a broker for its ISR changes on the standing connection, and reports their outcomes. The same connection
//! carries the confirmations that let the operator remove a dead broker from ISRs (safety rule 7).

use std::io;
use std::time::Duration;

use milena_cluster_protocol::{
    isr_changes::{Confirmation, MAX_PER_FRAME, MAX_PROPOSALS_BYTES, Proposals, Report},
    read_frame,
};
use milena_crds::partition::Generation;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::state::Handle;

/// Maximum time that elections wait for a confirmation. A leader that misses it removes the dead broker itself.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(100);

/// Asks one broker process for confirmations. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Confirmer {
    /// The sequence number of the last request. It has a receiver only while a connection is open.
    requested: watch::Sender<u64>,
    received: watch::Sender<Option<Confirmation>>,
}

impl Confirmer {
    /// Asks the broker for its log generation. Returns None if the broker has no connection, or does not
    /// respond to this request in time.
    pub(crate) async fn confirm(&self) -> Option<Generation> {
        let mut received = self.received.subscribe();
        self.requested.send_modify(|sequence| *sequence += 1);
        let sequence = *self.requested.borrow();
        let is_response = |last: &Option<Confirmation>| last.is_some_and(|last| last.sequence == sequence);
        tokio::select! {
            biased;
            response = received.wait_for(is_response) => response.ok()?.map(|response| response.generation),
            () = self.requested.closed() => None,
            () = sleep(CONFIRM_TIMEOUT) => None,
        }
    }
}

/// Queues a broker's proposals and forwards the requests of `confirmer`, until the connection fails.
pub(crate) async fn serve(
    stream: impl AsyncRead + AsyncWrite,
    handle: &Handle,
    confirmer: &Confirmer,
) -> io::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (sender, mut outcomes) = mpsc::unbounded_channel();
    let (mut progress, mut requested) = (handle.progress.subscribe(), confirmer.requested.subscribe());
    let receive = async {
        loop {
            let frame = read_frame(&mut reader, MAX_PROPOSALS_BYTES).await?;
            let proposals = Proposals::decode(&frame).map_err(io::Error::other)?;
            if proposals.confirmation.is_some() {
                confirmer.received.send_replace(proposals.confirmation);
            }
            let state = &mut *handle.state();
            for proposal in proposals.changes {
                state.proposals.add(&state.controller, proposal, &sender);
            }
            handle.wake_partitions.notify_one();
        }
    };
    let respond = async {
        let mut report = Report::default();
        loop {
            writer.write_all(&std::mem::take(&mut report).encode()).await?;
            writer.flush().await?;
            tokio::select! {
                _ = outcomes.recv_many(&mut report.outcomes, MAX_PER_FRAME) => {}
                _ = progress.changed() => report.progress = !handle.state().proposals.is_stuck(&sender),
                _ = requested.changed() => report.confirm = Some(*requested.borrow_and_update()),
            }
        }
    };
    tokio::select! {
        ended = receive => ended,
        ended = respond => ended,
    }
}

#[cfg(test)]
mod tests {
    use milena_cluster_protocol::MAX_FRAME;
    use tokio::io::{DuplexStream, duplex};
    use tokio::time::Instant;

    use super::*;

    const GENERATION: Generation = Generation { disk: 7, unclean_starts: 1 };

    async fn read_request(broker: &mut DuplexStream) -> Option<u64> {
        Report::decode(&read_frame(broker, MAX_FRAME).await.unwrap()).unwrap().confirm
    }

    /// Returns the broker's end of a relay connection.
    async fn connect(confirmer: &Confirmer) -> DuplexStream {
        let ((operator, mut broker), confirmer) = (duplex(1024), confirmer.clone());
        let handle = Handle::new(("kafka".to_owned(), "demo".to_owned()));
        tokio::spawn(async move { serve(operator, &handle, &confirmer).await });
        assert_eq!(read_request(&mut broker).await, None);
        broker
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_response_to_the_current_request_counts() {
        let confirmer = Confirmer::default();
        let mut broker = connect(&confirmer).await;
        // The broker responds; is silent; responds to the previous request; responds again.
        for lag in [Some(0), None, Some(1), Some(0)] {
            let begun = Instant::now();
            let respond = async {
                let sequence = read_request(&mut broker).await.unwrap();
                if let Some(lag) = lag {
                    let message = Confirmation::message(sequence - lag, GENERATION);
                    broker.write_all(&message.encode()).await.unwrap();
                }
            };
            let (confirmed, ()) = tokio::join!(confirmer.confirm(), respond);
            let expected =
                if lag == Some(0) { (Some(GENERATION), Duration::ZERO) } else { (None, CONFIRM_TIMEOUT) };
            assert_eq!((confirmed, begun.elapsed()), expected, "{lag:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn broker_without_a_connection_is_not_awaited() {
        let (confirmer, begun) = (Confirmer::default(), Instant::now());
        assert_eq!(confirmer.confirm().await, None);
        let mut broker = connect(&confirmer).await;
        let exit = async move { read_request(&mut broker).await };
        assert_eq!(tokio::join!(confirmer.confirm(), exit), (None, Some(2)));
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}
