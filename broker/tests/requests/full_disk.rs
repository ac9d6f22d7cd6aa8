//! Brokers whose disk has no bytes or no inodes left.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use milena_test_support::{
    platform::uses_fallbacks,
    skip::report_skipped,
    wire::{
        Process, TEST_TIMEOUT_MS, produce,
        three::{Three, name},
        until,
    },
};

use kafka_protocol::messages::{produce_request::*, *};
use milena_records::BatchBuilder;

use crate::{
    alter_configs::{SET, done},
    retention::{create, now_ms, record},
};

/// A 64 MiB in-memory file system.
struct Disk(PathBuf);

impl Disk {
    /// Returns `None` if this process lacks permission to mount.
    fn mount(path: &Path) -> Option<Disk> {
        let mut mount = Command::new("mount");
        let done = mount.args(["-t", "tmpfs", "-o", "size=64m,nr_inodes=1000", "tmpfs"]).arg(path).status();
        done.is_ok_and(|status| status.success()).then(|| Disk(path.to_owned()))
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    /// Gives the ballast files the space that Linux allocates for them. With the fallbacks, they hold only inodes.
    fn allocate_ballast(&self) {
        for path in (0..16).map(|number| self.0.join(format!(".ballast-{number}"))) {
            if let Ok(mut file) = File::options().write(true).open(path) {
                file.write_all(&[0; 16 << 10]).unwrap();
            }
        }
    }

    /// Uses up all free space.
    fn fill(&self) {
        if uses_fallbacks() && !self.filler().exists() {
            self.allocate_ballast();
        }
        let mut file = File::options().create(true).append(true).open(self.filler()).unwrap();
        while file.write_all(&[0; 4096]).is_ok() {}
    }

    fn use_up_inodes(&self) {
        (0..).find(|number| File::create(self.0.join(format!("filler.{number}"))).is_err());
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

/// The follower notifies its leader, which does not wait for `replica.lag.time.max.ms` (1 hour here).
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

/// Fills a standalone broker's disk in each way, and checks that `remedy` then frees a topic's only segment.
fn frees_a_full_disk(remedy: impl Fn(&mut Process)) {
    for fill in [Disk::fill, Disk::use_up_inodes] {
        let configs = ["log.retention.check.interval.ms=100", "log.segment.delete.delay.ms=0"];
        let mut broker = Process::start(configs.map(|config| ["--config", config]).as_flattened());
        let mut disk = None;
        broker.kill_change_restart(|data| disk = Disk::mount(data));
        let Some(disk) = disk else { return report_skipped("a file system cannot be mounted") };
        let topic = create(&mut broker.connect(), &name(), &[]);
        (0..10).for_each(|_| produce(&mut broker.connect(), topic, 0, record(now_ms(), 900_000)));
        let segment = disk.0.join(format!("{}-0/00000000000000000000.log", name().as_str()));
        assert!(segment.exists());
        until("the disk is full", || {
            fill(&disk);
            broker.metric("milena_full_log_directories") == 1
        });
        remedy(&mut broker);
        until("the segment is deleted", || !segment.exists());
    }
}

#[test]
fn shorter_retention_frees_a_full_disk() {
    frees_a_full_disk(|broker| done(&mut broker.connect(), 2, &name(), &[("retention.ms", SET, "1")]));
}

#[test]
fn shorter_default_retention_frees_a_full_disk_after_a_restart() {
    frees_a_full_disk(|broker| {
        broker.kill_and_restart();
        done(&mut broker.connect(), 4, "", &[("log.retention.ms", SET, "1")]);
    });
}

#[test]
fn deleting_records_frees_a_full_disk() {
    use delete_records_request::*;
    let partitions = vec![DeleteRecordsPartition::default().with_offset(-1)];
    let topics = vec![DeleteRecordsTopic::default().with_name(name()).with_partitions(partitions)];
    let request = DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(TEST_TIMEOUT_MS);
    frees_a_full_disk(|broker| {
        assert_eq!(broker.connect().ask(2, &request).topics[0].partitions[0].error_code, 0)
    });
}

#[test]
fn deleting_a_topic_frees_a_full_disk() {
    let request =
        DeleteTopicsRequest::default().with_topic_names(vec![name()]).with_timeout_ms(TEST_TIMEOUT_MS);
    frees_a_full_disk(|broker| assert_eq!(broker.connect().ask(5, &request).responses[0].error_code, 0));
}

#[test]
fn retention_of_many_small_logs_leaves_ballast_for_deleting_them() {
    let mut broker = Process::start(&["--config", "log.retention.check.interval.ms=100"]);
    let mut disk = None;
    broker.kill_change_restart(|data| disk = Disk::mount(data));
    let Some(disk) = disk else { return report_skipped("a file system cannot be mounted") };
    let mut client = broker.connect();
    let topic = milena_test_support::wire::create(&mut client, &name(), 12);
    (0..12).for_each(|partition| produce(&mut client, topic, partition, record(now_ms(), 100_000)));
    disk.use_up_inodes();
    done(&mut client, 2, &name(), &[("retention.ms", SET, "1")]);
    let has_rolled = |index| disk.0.join(format!("{}-{index}/{:020}.log", name().as_str(), 1)).exists();
    until("retention has run", || {
        (0..12).any(has_rolled) && broker.metric("milena_full_log_directories") == 1
    });
    let request =
        DeleteTopicsRequest::default().with_topic_names(vec![name()]).with_timeout_ms(TEST_TIMEOUT_MS);
    assert_eq!(client.ask(5, &request).responses[0].error_code, 0);
    until("inodes are free", || broker.metric("milena_full_log_directories") == 0);
}

#[test]
fn compaction_frees_a_full_disk() {
    let leave_less_than_the_result: fn(&Disk) = |disk| {
        disk.fill();
        let file = File::options().write(true).open(disk.filler()).unwrap();
        file.set_len(file.metadata().unwrap().len() - 800_000).unwrap();
    };
    for (fill, live_bytes) in
        [(leave_less_than_the_result, 300_000), (Disk::fill, 10), (Disk::use_up_inodes, 10)]
    {
        let configs = ["log.cleaner.backoff.ms=100", "log.segment.delete.delay.ms=3600000"];
        let mut broker = Process::start(configs.map(|config| ["--config", config]).as_flattened());
        let mut disk = None;
        broker.kill_change_restart(|data| disk = Disk::mount(data));
        let Some(disk) = disk else { return report_skipped("a file system cannot be mounted") };
        let mut client = broker.connect();
        let topic =
            create(&mut client, &name(), &[("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")]);
        for key in 0..20_u8 {
            let mut builder = BatchBuilder::new(0);
            builder.append(now_ms(), Some(&[key]), Some(&vec![0; live_bytes]), &[]).unwrap();
            builder.append(now_ms(), Some(b"same"), Some(&vec![0; 700_000]), &[]).unwrap();
            produce(&mut client, topic, 0, builder.build().unwrap());
        }
        fill(&disk);
        done(&mut client, 2, &name(), &[("cleanup.policy", SET, "compact")]);
        let segment = disk.0.join(format!("{}-0/{:020}.log", name().as_str(), 34));
        until("the last superseded record is removed", || {
            !fs::metadata(&segment).is_ok_and(|file| file.len() > 700_000)
        });
    }
}
