//! Runs every target on its seeds and on mutations of them, without libFuzzer.

use milena_archive::{catalog::History, manifest::Manifest};
use milena_test_support::mutate;

use crate::{bucket, targets::TARGETS};

#[test]
fn targets_survive_seeds_and_mutations() {
    for target in TARGETS {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{} has no seeds", target.name);
        for seed in &seeds {
            assert_eq!(target.limit(seed).len(), seed.len(), "a seed of {} is too long", target.name);
            target.once(seed);
        }
        mutate::cases(576, |random| {
            let seed = &seeds[random.below(seeds.len())];
            target.once(target.limit(&mutate::mutate(random, seed)));
        });
    }
}

/// Seeds must be valid, so that fuzzing gets past the first validation check.
#[test]
fn seeds_are_valid() {
    let of = |name: &str| {
        let target = TARGETS.iter().find(|target| target.name == name).unwrap();
        (target.seeds)()
    };
    assert!(of("request").len() > 200, "every version of every request");
    assert!(of("batch").len() > 15 && of("message_set").len() > 7, "every codec");
    let files = crate::files::split(&of("log")[0][1..]).len();
    assert!(files >= 10, "a log with {files} kinds of files");
    let files = crate::files::split(&of("directory")[0]).len();
    assert!(files >= 14, "a directory with {files} files");
    assert_eq!(Manifest::decode_head(&of("manifest")[0]).unwrap().segments.len(), 2);
    assert_eq!(History::decode_head(&of("history")[0]).unwrap().at(1).unwrap().segments.len(), 2);
    assert_eq!(milena_archive::pages::check_page(&of("page")[0]), Ok(()));
    assert_eq!(Manifest::decode_head(&of("page")[1]).unwrap().segment_count(), 3);
    History::decode_head(&of("page")[2]).unwrap();
    assert!(bucket::acquire(&of("ownership")[0]), "the token file proves ownership");
    assert!(bucket::read_catalog(&of("catalog")[0]) && bucket::read_claim(&of("catalog")[1]));
}
