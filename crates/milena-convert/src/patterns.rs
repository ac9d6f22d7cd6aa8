//! MirrorMaker's regular expressions as a mirror's patterns, which know `*` alone.

use std::{iter::Peekable, str::Chars};

use crate::tree::Field;

/// Most patterns that one expression may stand for.
const MAX_PATTERNS: usize = 100;
const MAX_NESTING: usize = 8;

/// The patterns for lists of expressions that take names and that leave names out; none where all names are taken.
pub fn convert(taken: Field<'_>, left_out: Field<'_>) -> Option<Vec<String>> {
    let mut patterns = if taken.is_given() { of_list(taken) } else { vec!["*".to_owned()] };
    let exceptions = of_list(left_out);
    // Exceptions alone would take all other names.
    if !patterns.is_empty() {
        patterns.extend(exceptions.into_iter().map(|pattern| format!("!{pattern}")));
    }
    (patterns != ["*"]).then_some(patterns)
}

fn of_list(field: Field<'_>) -> Vec<String> {
    let mut patterns = Vec::new();
    for expression in field.text().unwrap_or_default().split(',').map(str::trim).filter(|one| !one.is_empty())
    {
        let mut letters = expression.chars().peekable();
        match alternatives(&mut letters, 0).filter(|_| letters.next().is_none()) {
            Some(found) => patterns.extend(found.into_iter().filter(|pattern| !pattern.is_empty())),
            None => field.leave_part(
                expression,
                "a mirror's patterns have * for any text and nothing else: list what it stands for",
            ),
        }
    }
    patterns
}

/// What stands before the next `)`, or the end.
fn alternatives(letters: &mut Peekable<Chars<'_>>, depth: usize) -> Option<Vec<String>> {
    let (mut done, mut begun) = (Vec::new(), vec![String::new()]);
    while let Some(letter) = letters.next_if(|letter| *letter != ')') {
        let mut ends = match letter {
            '|' => {
                done.append(&mut begun);
                vec![String::new()].clone_into(&mut begun);
                continue;
            }
            '^' | '$' => continue,
            '(' if depth < MAX_NESTING => {
                if letters.next_if_eq(&'?').is_some() {
                    letters.next_if_eq(&':')?;
                }
                let inner = alternatives(letters, depth + 1)?;
                letters.next().map(|_| inner)?
            }
            '[' => class(letters)?,
            // A dot that is not repeated is nearly always meant as one.
            '.' => vec![
                if letters.next_if(|next| matches!(next, '*' | '+')).is_some() { "*" } else { "." }
                    .to_owned(),
            ],
            '\\' => vec![letters.next_if(|next| matches!(next, '.' | '-' | '_'))?.to_string()],
            '(' | '*' | '+' | '?' | '{' | '}' | ']' | '!' => return None,
            other => vec![other.to_string()],
        };
        ends.extend(letters.next_if_eq(&'?').map(|_| String::new()));
        if done.len() + begun.len() * ends.len() > MAX_PATTERNS {
            return None;
        }
        begun = begun.iter().flat_map(|begin| ends.iter().map(move |end| format!("{begin}{end}"))).collect();
    }
    done.append(&mut begun);
    Some(done)
}

/// The letters between brackets, where they are named one by one.
fn class(letters: &mut Peekable<Chars<'_>>) -> Option<Vec<String>> {
    let mut all = Vec::new();
    loop {
        match letters.next()? {
            ']' => return Some(all).filter(|all| !all.is_empty()),
            '\\' => all.push(letters.next_if(|next| !next.is_alphanumeric() && *next != '*')?.to_string()),
            '-' if !all.is_empty() && letters.peek() != Some(&']') => return None,
            '^' | '*' | '[' | '!' => return None,
            other => all.push(other.to_string()),
        }
    }
}
