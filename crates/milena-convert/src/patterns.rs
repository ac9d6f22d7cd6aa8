//! Converts MirrorMaker regular expressions to mirror patterns, whose only wildcard is `*`.

use std::{iter::Peekable, str::Chars};

use crate::tree::Field;

/// Maximum number of patterns that one regular expression may expand to.
const MAX_PATTERNS: usize = 100;
const MAX_NESTING: usize = 8;

/// Converts an include list and an exclude list to patterns. Returns `None` if they match every name.
pub(crate) fn convert(taken: Field<'_>, left_out: Field<'_>) -> Option<Vec<String>> {
    let mut patterns = if taken.is_given() { of_list(taken) } else { vec!["*".to_owned()] };
    let exceptions = of_list(left_out);
    // Add the exclusions only if something is included. A mirror reads a list with only exclusions as "all
    // other names".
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
            None => field.leave_out_part(
                expression,
                "mirror patterns support only the wildcard *: list the matching names instead",
            ),
        }
    }
    patterns
}

/// Expands the expression up to the next `)` or the end. Returns `None` for unsupported syntax.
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
            // `.*` and `.+` become the wildcard `*`. A lone dot becomes a literal dot, because users rarely
            // escape the dots in a name.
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

/// Expands a character class. Ranges and negation are not supported.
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
