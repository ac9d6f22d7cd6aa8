use proptest::{collection::vec, prelude::*, sample::Index};

use super::*;

const HEADER: Header =
    Header { generation: Generation { disk_id: Uuid::from_u128(3), unclean_starts: 2 }, id: 4, sequence: 5 };

type WrittenRound = Vec<(u128, i64, u32, Vec<u8>)>;
type Written = Vec<WrittenRound>;

fn rounds() -> impl Strategy<Value = Written> {
    let bytes = (any::<u8>(), 0..3000_usize).prop_map(|(byte, len)| vec![byte; len]);
    vec(vec((any::<u128>(), any::<i64>(), any::<u32>(), bytes), 1..4), 1..5)
}

fn entries(rounds: &[WrittenRound]) -> Vec<Entry<'_>> {
    let all = rounds.iter().flatten();
    all.map(|it| Entry { token: Token(it.0), segment: it.1, position: it.2, bytes: &it.3 }).collect()
}

/// Returns a file, and the range of each round without its padding.
fn encode(id: u64, rounds: &Written) -> (Vec<u8>, Vec<std::ops::Range<usize>>) {
    let (mut file, mut ranges, mut builder) = (HEADER.encode(), Vec::new(), RoundBuilder::default());
    for (round, number) in rounds.chunks(1).zip(0..) {
        entries(round).iter().for_each(|entry| builder.add(entry));
        ranges.push(file.len()..file.len() + builder.0.len());
        file.extend(builder.finish(id, number));
        builder.clear();
    }
    (file, ranges)
}

fn parse(file: &[u8]) -> (Vec<Entry<'_>>, bool) {
    let rounds = Rounds::parse(file.get(BLOCK..).unwrap_or_default(), 1, 0);
    (rounds.entries, rounds.is_damaged)
}

#[test]
fn format_1_is_stable() {
    let file = encode(HEADER.id, &vec![vec![(6, 7, 8, b"batch".to_vec())]]).0;
    let words = |words: &[u32]| words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<u8>>();
    let header = [b"MLNAJRNL".to_vec(), words(&[1, 2, 0, 0, 0, 3, 0, 4, 0, 5, 0, 0, 0])].concat();
    let round = [words(&[37, 0, 4, 0, 0, 0, 0, 0, 6, 0, 7, 8, 5]), b"batch".to_vec()].concat();
    let mut expected = [header.clone(), words(&[crc32c(&header)])].concat();
    expected.resize(4096, 0);
    expected.extend([words(&[crc32c(&round)]), round].concat());
    expected.resize(8192, 0);
    assert_eq!(file, expected);
}

#[test]
fn header_is_empty_valid_invalid_or_newer() {
    let mut bytes = HEADER.encode();
    assert_eq!(Header::parse(&bytes), ParsedHeader::Valid(HEADER));
    assert_eq!([Header::parse(&[]), Header::parse(&[0; BLOCK])], [ParsedHeader::Empty; 2]);
    for at in 0..HEADER_LEN {
        bytes[at] ^= 1;
        assert_eq!(Header::parse(&bytes), ParsedHeader::Invalid, "byte {at}");
        bytes[at] ^= 1;
        assert_eq!(Header::parse(&bytes[..at.max(1)]), ParsedHeader::Invalid, "{at} bytes");
    }
    bytes[11] = 2;
    let crc = crc32c(&bytes[..60]);
    bytes[60..64].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(Header::parse(&bytes), ParsedHeader::NewerFormat(2));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn rounds_of_an_earlier_use_are_ignored(old in rounds(), new in rounds()) {
        let (mut file, old) = (encode(1, &new).0, encode(2, &old).0);
        file.extend(old.get(file.len()..).unwrap_or_default());
        prop_assert_eq!(parse(&file), (entries(&new), false));
    }

    #[test]
    fn parsing_skips_a_changed_round(mut rounds in rounds(), round: Index, byte: Index, flip in 1..=255_u8) {
        let (mut file, ranges) = encode(1, &rounds);
        let round = round.index(rounds.len());
        file[ranges[round].start + byte.index(ranges[round].len())] ^= flip;
        let is_damaged = round + 1 < rounds.len();
        rounds.remove(round);
        prop_assert_eq!(parse(&file), (entries(&rounds), is_damaged));
    }

    #[test]
    fn short_file_yields_its_complete_rounds(rounds in rounds(), len: Index) {
        let (file, ranges) = encode(1, &rounds);
        let len = len.index(file.len());
        let entries = entries(&rounds[..ranges.partition_point(|range| range.end <= len)]);
        prop_assert_eq!(parse(&file[..len]), (entries, false));
    }

    #[test]
    fn parts_of_a_file_yield_all_rounds(rounds in rounds(), blocks in 3..6_usize) {
        let file = encode(1, &rounds).0;
        let (mut position, mut next_number, mut found) = (BLOCK, 0, Vec::new());
        while position < file.len() {
            let part = Rounds::parse(&file[position..file.len().min(position + blocks * BLOCK)], 1, next_number);
            prop_assert!(!part.is_damaged);
            position += part.len;
            next_number = part.next_number;
            found.extend(part.entries);
        }
        prop_assert_eq!(found, entries(&rounds));
    }

    /// The checksum is valid, so the bytes reach the parser of entries.
    #[test]
    fn arbitrary_round_is_parsed_whole_or_not_at_all(body in vec(prop_oneof![30 => Just(0), 1 => any::<u8>()], 0..130)) {
        let mut builder = RoundBuilder::default();
        builder.0.extend(&body);
        let file = [&HEADER.encode(), builder.finish(1, 0)].concat();
        let parsed: usize = parse(&file).0.iter().map(|it| 32 + it.bytes.len()).sum();
        prop_assert!(parsed == 0 || parsed == body.len());
    }
}
