//! Checks that streaming decompression yields the same records as decompressing the whole batch.

use std::ops::ControlFlow;

use proptest::prelude::*;

use crate::{Batch, BatchBuilder, Compression, Header, NO_TIMESTAMP, RecordHead};

const LIMIT: usize = 4 << 20;

fn heads(batch: &Batch<'_>) -> Vec<RecordHead> {
    let mut heads = Vec::new();
    batch
        .each_record(LIMIT, |head| {
            heads.push(head);
            ControlFlow::Continue(())
        })
        .unwrap();
    heads
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn records_across_pieces_are_read(
        records in prop::collection::vec((any::<bool>(), 0_usize..60_000, 0_usize..300, any::<i32>()), 1..30),
    ) {
        // The decompressor returns its output in pieces. Make the batch large enough for many, so that their
        // boundaries fall inside records.
        let filler: Vec<u8> = (0_u32..60_000).map(|at| at.wrapping_mul(2_654_435_761).to_le_bytes()[3]).collect();
        for codec in Compression::ALL {
            let mut batch = BatchBuilder::new(5).compression(codec);
            for (has_key, value, header, time) in &records {
                let headers = [Header { key: &filler[..*header], value: None }, Header { key: b"", value: Some(b"x") }];
                let key = has_key.then_some(&filler[..*header]);
                batch.append(i64::from(*time), key, Some(&filler[..*value]), &headers).unwrap();
            }
            let bytes = batch.build().unwrap();
            let batch = Batch::parse(&bytes).unwrap();
            let whole = batch.records(LIMIT).unwrap();
            let expected: Vec<RecordHead> = whole
                .iter()
                .map(Result::unwrap)
                .map(|record| RecordHead {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    has_key: record.key.is_some(),
                })
                .collect();
            prop_assert_eq!(&heads(&batch), &expected);
            let newest = expected.iter().map(|head| head.timestamp).max().unwrap();
            prop_assert_eq!(batch.newest_timestamp(), newest.max(NO_TIMESTAMP));
        }
    }
}

#[test]
fn visitor_can_stop_early() {
    for codec in Compression::ALL {
        let mut seen = 0;
        let bytes = super::produced(codec);
        Batch::parse(&bytes)
            .unwrap()
            .each_record(LIMIT, |head| {
                seen += 1;
                if head.offset == 1 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
            .unwrap();
        assert_eq!(seen, 2, "{codec}");
    }
}
