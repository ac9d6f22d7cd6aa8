//! A follower with a full disk notifies its leader, which removes it from the ISR without waiting for
//! `replica.lag.time.max.ms` (1 hour here).

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use milena_test_support::{
    skip::report_skipped,
    wire::{
        TEST_TIMEOUT_MS,
        three::{Three, name},
    },
};

use kafka_protocol::messages::{produce_request::*, *};
use milena_records::BatchBuilder;

/// A 64 MiB in-memory file system.
struct Disk(PathBuf);

impl Disk {
    /// Returns `None` if this process lacks permission to mount.
    fn mount(path: &Path) -> Option<Disk> {
        let mut mount = Command::new("mount");
        let done = mount.args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"]).arg(path).status();
        done.is_ok_and(|status| status.success()).then(|| Disk(path.to_owned()))
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    /// Uses up all free space.
    fn fill(&self) {
        let mut file = File::create(self.filler()).unwrap();
        while file.write_all(&[0; 4096]).is_ok() {}
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Produces 256 KiB with `acks=all` and returns the error code.
fn write(three: &Three) -> i16 {
    let mut builder = BatchBuilder::new(0);
    builder.append(1_000, None, Some(&[b'x'; 256 * 1024]), &[]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(builder.build().unwrap()));
    let topic = TopicProduceData::default().with_name(name()).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    let mut client = three.connect(three.leader(0)).unwrap();
    client.ask(9, &request).responses[0].partition_responses[0].error_code
}

#[test]
fn follower_with_a_full_disk_leaves_and_rejoins_the_isr() {
    let three = Three::start();
    three.create(1);
    let in_sync = |count| move |p: &metadata_response::MetadataResponsePartition| p.isr_nodes.len() == count;
    three.until("all replicas are in sync", in_sync(3));
    // Do not pick broker 0, because its data directory also stores the cluster's resources and this test
    // wipes the follower's directory.
    let follower = [1, 2].into_iter().find(|broker| *broker != three.leader(0)).unwrap();
    let id = follower.to_string();
    three.done(&["stop", &id]);
    let path = three.process.data.path().join(format!("broker.{follower}"));
    fs::remove_dir_all(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let Some(disk) = Disk::mount(&path) else {
        return report_skipped("a file system cannot be mounted");
    };
    three.done(&["start", &id]);
    three.until("all replicas are in sync", in_sync(3));
    disk.fill();
    // Write repeatedly, because the first writes may still fit in the space preallocated for the segment.
    for _ in 0..40 {
        assert_eq!(write(&three), 0);
    }
    three.until("the broker is out of the ISR", |p| {
        p.isr_nodes.len() == 2 && !p.isr_nodes.contains(&BrokerId(follower))
    });
    fs::remove_file(disk.filler()).unwrap();
    three.until("all replicas are in sync", in_sync(3));
    three.done(&["stop", &id]);
}
