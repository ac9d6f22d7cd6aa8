//! Background jobs that are blocked by a busy log do not block other work.

use std::{
    sync::{Arc, mpsc::channel},
    thread,
    time::Duration,
};

use milena_replicas::testing::{TEST_TIMEOUT, leads_in};
use tokio::runtime::Handle;

use super::housekeeping::Housekeeping;
use crate::testing;

#[tokio::test(flavor = "multi_thread")]
async fn retention_expiration_and_checkpoints_do_not_block_the_metadata_loop() {
    let folder = tempfile::tempdir().unwrap();
    let broker = testing::broker(folder.path());
    let replica = Arc::new(leads_in(broker.node.dirs.opened()[0].path(), 4));
    testing::host(&broker.peers, &replica);
    let ((done, returned), runtime) = (channel(), Handle::current());
    let housekeeping = replica.with_log(|_| {
        thread::spawn(move || {
            let (_entered, mut housekeeping) = (runtime.enter(), Housekeeping::default());
            (0..3).for_each(|_| housekeeping.run_due(&broker.node, Duration::from_secs(3_600)));
            let _ = done.send(housekeeping);
        });
        returned.recv_timeout(TEST_TIMEOUT).expect("the loop waits for the log")
    });
    housekeeping.unwrap().wait_for_all();
}
