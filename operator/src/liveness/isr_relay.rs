//! Asks a broker for its ISR changes on the standing connection, and reports their outcomes.

use std::io;

use milena_internal::isr_changes::{MAX_PER_FRAME, MAX_PROPOSALS_BYTES, Proposals, Report};
use milena_internal::read_frame;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

use crate::state::Handle;

/// Queues a broker's proposals until the connection fails.
pub async fn serve(stream: impl AsyncRead + AsyncWrite, handle: &Handle) -> io::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (sender, mut outcomes) = mpsc::unbounded_channel();
    let mut progress = handle.progress.subscribe();
    let receive = async {
        loop {
            let frame = read_frame(&mut reader, MAX_PROPOSALS_BYTES).await?;
            let proposals = Proposals::decode(&frame).map_err(io::Error::other)?;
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
            }
        }
    };
    tokio::select! {
        ended = receive => ended,
        ended = respond => ended,
    }
}
