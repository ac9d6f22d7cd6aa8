//! Runs a [`Program`] by backtracking. Every instruction, and every character that it reads, uses fuel.

use fancy_regex::Assertion;
use regex_syntax::hir::ClassUnicode;

use super::program::{Address, Instruction, Program, Register};

/// Fuel for one step of the work budget.
const FUEL_PER_STEP: usize = 16;
/// The value of a register that has not been written.
const UNSET: usize = usize::MAX;

/// Returns whether the program matches anywhere in `text`, and the steps that the search took. Returns `None`
/// if it needs more than `max_steps`, or too much memory.
pub fn search(program: &Program, text: &str, max_steps: usize) -> Option<(bool, usize)> {
    let fuel = max_steps.saturating_mul(FUEL_PER_STEP);
    let mut machine = Machine {
        instructions: &program.instructions,
        text,
        fuel: fuel.checked_sub(program.registers)?,
        registers: vec![UNSET; program.registers],
        choices: Vec::new(),
        undo_log: Vec::new(),
        max_entries: crate::memory_limit() / 2 / size_of::<Choice>(),
    };
    let is_anchored = matches!(program.instructions.first(), Some(Instruction::Assert(Assertion::StartText)));
    let found = machine.run(0, 0, if is_anchored { 0 } else { text.len() }).is_some();
    (machine.fuel > 0).then(|| (found, (fuel - machine.fuel).div_ceil(FUEL_PER_STEP)))
}

/// Alternatives to try after a failure: to continue at `address` from each position between `first` and `last`.
struct Choice {
    address: Address,
    first: usize,
    last: usize,
    undo_length: usize,
}

/// The state of one search. Positions are byte offsets in `text`.
struct Machine<'a> {
    instructions: &'a [Instruction],
    text: &'a str,
    /// Remaining fuel. Once it is 0, the result of the search is meaningless.
    fuel: usize,
    registers: Vec<usize>,
    choices: Vec<Choice>,
    /// The previous values of the registers that were written.
    undo_log: Vec<(Register, usize)>,
    /// Maximum combined length of `choices` and `undo_log`.
    max_entries: usize,
}

impl Machine<'_> {
    /// Returns the end of the first match that starts between `first` and `last`. The parser's nesting limit
    /// bounds the recursion.
    fn run(&mut self, address: Address, first: usize, last: usize) -> Option<usize> {
        let (outer_choices, undo_length) = (self.choices.len(), self.undo_log.len());
        self.offer(address, first, last);
        while self.choices.len() > outer_choices && self.fuel > 0 {
            let (address, position) = self.take_choice()?;
            if let Some(end) = self.advance(address, position) {
                self.choices.truncate(outer_choices);
                return Some(end);
            }
        }
        self.undo(undo_length);
        None
    }

    /// Executes instructions until one accepts or fails.
    fn advance(&mut self, mut next: Address, mut at: usize) -> Option<usize> {
        let (instructions, text) = (self.instructions, self.text);
        loop {
            self.burn(1)?;
            let instruction = instructions.get(next)?;
            next += 1;
            match *instruction {
                Instruction::Characters { ref class, min, max } => {
                    let members = text.get(at..)?.chars().take_while(|one| contains(class, *one));
                    let (shortest, longest) = self.read(members, min, max)?;
                    if shortest < longest {
                        self.offer(next, self.before(at + longest)?, at + shortest);
                    }
                    at += longest;
                }
                Instruction::GoBack { min, max } => {
                    let (shortest, longest) = self.read(text.get(..at)?.chars().rev(), min, max)?;
                    if shortest < longest {
                        self.offer(next, self.before(at - shortest)?, at - longest);
                    }
                    at -= shortest;
                }
                Instruction::Assert(assertion) => self.check(assertion, at)?,
                Instruction::Split(other) => self.offer(other, at, at),
                Instruction::Jump(target) => next = target,
                Instruction::JumpIfUnset(register, target) if self.get(register)? == UNSET => next = target,
                Instruction::JumpIfUnset(..) => {}
                Instruction::SavePosition(register) => self.set(register, at)?,
                Instruction::RequirePosition(register) => (self.get(register)? == at).then_some(())?,
                Instruction::Reset(register) => self.set(register, 0)?,
                Instruction::Repeat { count, start, min, max, is_greedy, exit } => {
                    let done = self.get(count)?;
                    // An unlimited loop would never end after an empty repetition.
                    if done == max || (max == usize::MAX && done > min && self.get(start)? == at) {
                        next = exit;
                        continue;
                    }
                    self.set(count, done + 1)?;
                    if done >= min {
                        self.set(start, at)?;
                        self.offer(if is_greedy { exit } else { next }, at, at);
                        next = if is_greedy { next } else { exit };
                    }
                }
                Instruction::Atomic { consumes, is_negated, exit } => {
                    match self.run(next, at, at) {
                        end if end.is_some() == is_negated => return None,
                        Some(end) if consumes => at = end,
                        _ => {}
                    }
                    next = exit;
                }
                Instruction::Backreference { start, ignores_case } => {
                    at = self.match_again(
                        text.get(self.get(start)?..self.get(start + 1)?)?,
                        ignores_case,
                        at,
                    )?;
                }
                Instruction::Accept => return Some(at),
            }
        }
    }

    fn burn(&mut self, fuel: usize) -> Option<()> {
        let is_full = self.choices.len() + self.undo_log.len() > self.max_entries;
        self.fuel = if is_full { 0 } else { self.fuel.saturating_sub(fuel) };
        (self.fuel > 0).then_some(())
    }

    /// Reads up to `max` characters. Returns the bytes of the first `min` of them, and of all of them.
    fn read(
        &mut self,
        characters: impl Iterator<Item = char>,
        min: usize,
        max: usize,
    ) -> Option<(usize, usize)> {
        let (mut count, mut shortest, mut longest) = (0, 0, 0);
        for character in characters.take(max) {
            count += 1;
            longest += character.len_utf8();
            if count == min {
                shortest = longest;
            }
        }
        self.burn(count)?;
        (count >= min).then_some((shortest, longest))
    }

    /// Returns the position after another occurrence of `captured`.
    fn match_again(&mut self, captured: &str, ignores_case: bool, at: usize) -> Option<usize> {
        let mut rest = self.text.get(at..)?.chars();
        for expected in captured.chars() {
            self.burn(1)?;
            let found = rest.next()?;
            if found != expected && !(ignores_case && found.to_lowercase().eq(expected.to_lowercase())) {
                return None;
            }
        }
        Some(self.text.len() - rest.as_str().len())
    }

    fn check(&mut self, assertion: Assertion, at: usize) -> Option<()> {
        let (head, tail) = self.text.split_at_checked(at)?;
        let (left, right) = (head.chars().next_back(), tail.chars().next());
        let is_word = |side: Option<char>| side.is_some_and(regex_syntax::is_word_character);
        let is_break = |one: char, crlf: bool| one == '\n' || (crlf && one == '\r');
        let is_line_edge = |side: Option<char>, crlf: bool| {
            side.is_none_or(|one| is_break(one, crlf)) && !(crlf && (left, right) == (Some('\r'), Some('\n')))
        };
        let holds = match assertion {
            Assertion::StartText => left.is_none(),
            Assertion::EndText => right.is_none(),
            Assertion::EndTextIgnoreTrailingNewlines { crlf } => {
                self.read(tail.chars().take_while(|one| is_break(*one, crlf)), 0, usize::MAX)?.1 == tail.len()
            }
            Assertion::StartLine { crlf } | Assertion::StartLineOniguruma { crlf } => {
                is_line_edge(left, crlf)
            }
            Assertion::EndLine { crlf } => is_line_edge(right, crlf),
            Assertion::WordBoundary => is_word(left) != is_word(right),
            Assertion::NotWordBoundary => is_word(left) == is_word(right),
            Assertion::LeftWordBoundary => !is_word(left) && is_word(right),
            Assertion::RightWordBoundary => is_word(left) && !is_word(right),
            Assertion::LeftWordHalfBoundary => !is_word(left),
            Assertion::RightWordHalfBoundary => !is_word(right),
        };
        holds.then_some(())
    }

    fn offer(&mut self, address: Address, first: usize, last: usize) {
        self.choices.push(Choice { address, first, last, undo_length: self.undo_log.len() });
    }

    /// Removes the newest alternative, and restores its registers.
    fn take_choice(&mut self) -> Option<(Address, usize)> {
        let Choice { address, first, last, undo_length } = self.choices.pop()?;
        self.undo(undo_length);
        if first != last {
            let second = if first < last { self.after(first) } else { self.before(first) };
            self.offer(address, second?, last);
        }
        Some((address, first))
    }

    fn before(&self, at: usize) -> Option<usize> {
        Some(at - self.text.get(..at)?.chars().next_back()?.len_utf8())
    }

    fn after(&self, at: usize) -> Option<usize> {
        Some(at + self.text.get(at..)?.chars().next()?.len_utf8())
    }

    fn get(&self, register: Register) -> Option<usize> {
        self.registers.get(register).copied()
    }

    fn set(&mut self, register: Register, value: usize) -> Option<()> {
        self.undo_log.push((register, std::mem::replace(self.registers.get_mut(register)?, value)));
        Some(())
    }

    fn undo(&mut self, length: usize) {
        while self.undo_log.len() > length
            && let Some((register, value)) = self.undo_log.pop()
            && let Some(slot) = self.registers.get_mut(register)
        {
            *slot = value;
        }
    }
}

fn contains(class: &ClassUnicode, character: char) -> bool {
    let ranges = class.ranges();
    ranges
        .get(ranges.partition_point(|range| range.end() < character))
        .is_some_and(|range| range.start() <= character)
}
