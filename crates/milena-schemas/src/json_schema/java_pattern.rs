//! Finds syntax errors that `java.util.regex.Pattern` rejects. Java deserializers cannot load a schema with such a pattern.
//!
//! Rust's regex parsers cannot decide this: they reject valid Java patterns such as `\Q.\E`, and accept invalid ones such as
//! `(?P<name>a)`. Names of Unicode properties are not checked.

use std::iter::Peekable;
use std::str::Chars;

type Input<'a> = Peekable<Chars<'a>>;

/// Returns a description of the first syntax error in `pattern`.
pub(crate) fn check(pattern: &str) -> Result<(), &'static str> {
    let input = &mut pattern.chars().peekable();
    let (mut open_groups, mut is_repeatable) = (0_usize, false);
    while let Some(character) = input.next() {
        match character {
            '\\' => _ = read_escape(input)?,
            '[' => read_class(input)?,
            '(' => {
                open_groups += 1;
                if input.next_if_eq(&'?').is_some() {
                    // Stop checking if the pattern sets the flag `x`. It allows comments in the pattern, and
                    // their text could look like syntax errors.
                    if take_while(input, |flag| "idmsuxUc-".contains(*flag)).contains('x') {
                        return Ok(());
                    }
                    if !input.peek().is_some_and(|next| ":=!<>)".contains(*next)) {
                        return Err("unknown group type");
                    }
                }
            }
            ')' => open_groups = open_groups.checked_sub(1).ok_or("unmatched ')'")?,
            '*' | '+' | '?' if !is_repeatable => return Err("nothing to repeat"),
            '{' => read_counts(input)?,
            _ => {}
        }
        if "*+?{".contains(character) {
            input.next_if(|modifier| "?+".contains(*modifier));
        }
        is_repeatable = !"*+?{(|".contains(character);
    }
    if open_groups == 0 { Ok(()) } else { Err("unclosed group") }
}

fn take_while(input: &mut Input<'_>, accept: impl Fn(&char) -> bool) -> String {
    std::iter::from_fn(|| input.next_if(&accept)).collect()
}

/// Reads the rest of `{min}`, `{min,}` or `{min,max}`.
fn read_counts(input: &mut Input<'_>) -> Result<(), &'static str> {
    let min = take_while(input, char::is_ascii_digit).parse::<i32>().ok();
    let max = input.next_if_eq(&',').and_then(|_| take_while(input, char::is_ascii_digit).parse().ok());
    match (min, input.next()) {
        (Some(min), Some('}')) if max.is_none_or(|max| min <= max) => Ok(()),
        _ => Err("invalid repetition; write a literal brace as \\{"),
    }
}

/// Reads what follows a backslash. Returns the character if the escape is a literal one.
fn read_escape(input: &mut Input<'_>) -> Result<Option<char>, &'static str> {
    match input.next().ok_or("trailing backslash")? {
        'Q' => while input.next().is_some_and(|next| next != '\\' || input.next_if_eq(&'E').is_none()) {},
        'p' | 'P' | 'x' | 'N' if input.peek() == Some(&'{') => {
            _ = input.find(|next| *next == '}').ok_or("unclosed '{'")?
        }
        'b' if input.clone().take(3).eq("{g}".chars()) => _ = input.nth(2),
        kind @ ('u' | 'x') => {
            let digits = if kind == 'u' { 4 } else { 2 };
            if input.take(digits).filter(char::is_ascii_hexdigit).count() < digits {
                return Err("invalid hexadecimal escape");
            }
        }
        'c' => _ = input.next(),
        '0' => _ = take_while(input, char::is_ascii_digit),
        letter if "CEFIJKLMOTUYgijlmoqy".contains(letter) => return Err("unknown escape sequence"),
        other => return Ok(Some(other).filter(|other| !other.is_ascii_alphanumeric())),
    }
    Ok(None)
}

/// Reads the rest of a character class, which may contain other classes.
fn read_class(input: &mut Input<'_>) -> Result<(), &'static str> {
    let (mut depth, mut is_first, mut previous) = (1_usize, true, None);
    while depth > 0 {
        if is_first {
            input.next_if_eq(&'^');
        }
        let character = input.next().ok_or("unclosed character class")?;
        previous = match character {
            '[' | ']' if character == '[' || !is_first => {
                depth = if character == '[' { depth + 1 } else { depth - 1 };
                None
            }
            '\\' => read_escape(input)?,
            '-' if previous.is_some() => match input.next_if(|last| !"[]\\".contains(*last)) {
                Some(last) if Some(last) < previous => return Err("character range is out of order"),
                _ => None,
            },
            literal => Some(literal),
        };
        is_first = character == '[';
    }
    Ok(())
}
