//! Transactional offset commits, which take effect when the transaction commits.

use super::Coordinator;
use crate::Guard;
use crate::groups::effects::{Completion, Outbox, Submission, TransactionPart};
use crate::groups::offsets::CommitRequest;
use crate::groups::{Effects, Error, Response};
use crate::transactions::{Marker, Producer};

impl<R> Coordinator<R> {
    /// Handles TxnOffsetCommit. The response is a [`Response::Commit`], sent once the offsets are in the log.
    pub fn commit_in_transaction(
        &mut self,
        request: CommitRequest,
        producer: Producer,
        guard: Guard,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let admitted =
            self.check_fence(&request, true, now_ms).and_then(|()| self.admit_commit(&request, true, now_ms));
        if let Err(error) = admitted {
            // Before TxnOffsetCommit v6, producers do not understand STALE_MEMBER_EPOCH, so return
            // ILLEGAL_GENERATION instead.
            let is_unknown = error == Error::StaleMemberEpoch && !request.knows_group_id_not_found;
            let error = if is_unknown { Error::IllegalGeneration } else { error };
            return effects.replies.push((token, Response::Commit(Err(error))));
        }
        self.prepare_commit(&request, now_ms, effects);
        let group_id = request.group_id.clone();
        self.run(&group_id, now_ms, effects, |slot, cx| {
            slot.commit(request, token, cx);
            cx.out
                .writes
                .iter_mut()
                .for_each(|write| write.part = Some(TransactionPart::Offsets(producer, guard)));
        });
    }

    /// Writes a transaction marker. The response is a [`Response::EndTransaction`], sent once the marker is
    /// in the log.
    pub fn end_transaction(&mut self, marker: Marker, token: R, now_ms: i64, effects: &mut Effects<R>) {
        let mut out = Outbox::default();
        out.writes.push_back(Submission {
            group_id: "".into(),
            records: Vec::new(),
            completion: Completion::Reply(token, Response::EndTransaction(Ok(()))),
            part: Some(TransactionPart::End(marker)),
        });
        self.submit(out, now_ms, effects);
    }

    /// Applies or discards the pending offsets of a transaction.
    pub(super) fn decide(&mut self, producer_id: i64, is_committed: bool) {
        for key in self.undecided.end_transaction(producer_id) {
            // If the group was deleted during the transaction, its pending offsets are already gone.
            let Some(slot) = self.groups.get_mut(&key.group_id) else { continue };
            self.undecided.decide(producer_id, is_committed, &key, &mut slot.offsets);
            self.reschedule(&key.group_id);
        }
    }
}
