use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::*;

/// Returns a random pattern. Each `_` in a form stands for a smaller pattern.
fn random_pattern(random: &mut StdRng, depth: usize) -> String {
    let atoms =
        r"a b é . [ab] [^a] a* .+ [bé]{1,2} a+? ^ $ \b \B \R \Z (?i:A) (?m:^) (?m:$) (?<=a|bé) (?<!ab*)";
    let forms = "__ ___ (?:_|_) (?:_)* (?:_._)+? (?:_){2} (?:_){0,2} (?=_) (?!_) (?>_)";
    let choices: Vec<_> = if depth == 0 { atoms } else { forms }.split(' ').collect();
    let form = choices.choose(random).unwrap();
    form.chars().map(|one| if one == '_' { random_pattern(random, depth - 1) } else { one.into() }).collect()
}

#[test]
fn programs_agree_with_the_library() {
    let (random, mut compared) = (&mut StdRng::seed_from_u64(1), 0);
    for round in 0..300 {
        let mut pattern = random_pattern(random, 1 + round % 3);
        if round % 4 == 0 {
            pattern = format!(r"^(a|.b)?{pattern}(?(1)\1|b)");
        }
        let Ok(regex) = Regex::new(&pattern) else { continue };
        let program = Program::compile(&Expr::parse_tree(&pattern).unwrap().expr).expect(&pattern);
        for length in (0..7).cycle().take(35) {
            let text: String =
                (0..length).map(|_| ['a', 'a', 'b', 'é', '\n'].choose(random).unwrap()).collect();
            let (found, _) = backtrack::search(&program, &text, 1_000_000).expect(&pattern);
            assert_eq!(found, regex.is_match(&text).unwrap(), "{pattern} in {text:?}");
            compared += 1;
        }
    }
    assert!(compared > 5000, "{compared}");
}

#[test]
fn work_without_backtracking_is_charged() {
    let text = "a".repeat(5000) + "z";
    for pattern in [
        "^(?:(?=.*z)a)*",
        r"^(a{999})(?:(?=\1)a)*",
        "^(?:a(?<=^a*))*",
        "^(?:(?=a)a?){999999}|a{999}b",
        "a[ab]{999}c",
    ] {
        let small_budget = || {
            let mut budget = Budget::new();
            budget.spend(budget.left() - 5000).unwrap();
            budget
        };
        let matcher = Matcher::compile(pattern, Purpose::Names, &mut Budget::new()).unwrap().expect(pattern);
        assert!(matcher.is_found_in(&text, &mut small_budget()).is_err(), "{pattern}");
        assert!(matcher.charge_name(&text, &mut small_budget()).is_err(), "{pattern}");
    }
}
