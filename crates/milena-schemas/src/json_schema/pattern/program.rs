//! Compiles a pattern's syntax tree to instructions for [`super::backtrack`]. Repetitions use counters, so the
//! size of a program is proportional to the size of its pattern.

use fancy_regex::{Assertion, Expr, LookAround};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::cost::{Size, list_groups, measure};

/// The meaning of `\R`.
const LINE_BREAK: &str = r"(?>\r\n|[\n-\r\x{85}\x{2028}\x{2029}])";

/// The index of an instruction.
pub type Address = usize;
/// The index of a position or a counter that is restored on backtracking.
pub type Register = usize;

#[derive(Debug)]
pub enum Instruction {
    /// Consumes `min` to `max` characters of a class, as many as possible.
    Characters {
        class: ClassUnicode,
        min: usize,
        max: usize,
    },
    Assert(Assertion),
    /// Continues with the next instruction, and at the address if that fails.
    Split(Address),
    Jump(Address),
    SavePosition(Register),
    RequirePosition(Register),
    /// Moves back by `min` to `max` characters, as few as possible.
    GoBack {
        min: usize,
        max: usize,
    },
    Reset(Register),
    /// Starts another repetition, or leaves the loop. `start` holds the position of the previous repetition.
    Repeat {
        count: Register,
        start: Register,
        min: usize,
        max: usize,
        is_greedy: bool,
        exit: Address,
    },
    /// Runs the following instructions up to their `Accept`, and never backtracks into them afterwards.
    Atomic {
        consumes: bool,
        is_negated: bool,
        exit: Address,
    },
    /// Consumes the text between the positions in `start` and the register after it.
    Backreference {
        start: Register,
        ignores_case: bool,
    },
    JumpIfUnset(Register, Address),
    Accept,
}

#[derive(Debug)]
pub struct Program {
    pub instructions: Vec<Instruction>,
    /// Number of registers. The first ones hold the start and the end of each capture group.
    pub registers: usize,
}

impl Program {
    /// Returns `None` for an invalid pattern, or for syntax that neither Java nor ECMA-262 has, such as recursion.
    pub fn compile(pattern: &Expr) -> Option<Self> {
        let groups = if pattern.has_descendant(is_reference) { list_groups(pattern).len() } else { 0 };
        let mut compiler =
            Compiler { instructions: Vec::new(), registers: 2 * groups, groups, last_group: 0 };
        compiler.compile(pattern)?;
        compiler.push(Instruction::Accept);
        Some(Self { instructions: compiler.instructions, registers: compiler.registers })
    }
}

struct Compiler {
    instructions: Vec<Instruction>,
    registers: usize,
    /// Number of capture groups, or 0 if nothing refers to them.
    groups: usize,
    last_group: usize,
}

impl Compiler {
    fn push(&mut self, instruction: Instruction) -> Address {
        self.instructions.push(instruction);
        self.instructions.len() - 1
    }

    /// Makes the instruction at `address` jump to the instruction that is pushed next.
    fn link(&mut self, address: Address) {
        use Instruction::{Atomic, Jump, JumpIfUnset, Repeat, Split};
        let next = self.instructions.len();
        if let Some(
            Split(exit) | Jump(exit) | JumpIfUnset(_, exit) | Repeat { exit, .. } | Atomic { exit, .. },
        ) = self.instructions.get_mut(address)
        {
            *exit = next;
        }
    }

    fn add_register(&mut self) -> Register {
        self.registers += 1;
        self.registers - 1
    }

    fn group_start(&self, group: usize) -> Option<Register> {
        (1..=self.groups).contains(&group).then(|| 2 * (group - 1))
    }

    fn compile(&mut self, expr: &Expr) -> Option<()> {
        match expr {
            _ if is_character(expr) => {
                _ = self.push(Instruction::Characters { class: to_class(expr)?, min: 1, max: 1 })
            }
            Expr::Empty | Expr::KeepOut => {}
            Expr::Assertion(assertion) => _ = self.push(Instruction::Assert(*assertion)),
            Expr::ContinueFromPreviousMatchEnd => _ = self.push(Instruction::Assert(Assertion::StartText)),
            Expr::GeneralNewline { .. } => self.compile(&Expr::parse_tree(LINE_BREAK).ok()?.expr)?,
            Expr::Concat(parts) => parts.iter().try_for_each(|part| self.compile(part))?,
            Expr::Alt(branches) => self.compile_branches(branches)?,
            Expr::Repeat { child, lo, hi, greedy } if lo <= hi => {
                self.compile_repeat(child, *lo, *hi, *greedy)?
            }
            Expr::AtomicGroup(body) => self.compile_atomic(body, None)?,
            // Not atomic, because the program must backtrack wherever `fancy-regex` does.
            Expr::LookAround(body, LookAround::LookBehind) => self.compile_look_behind(body)?,
            Expr::LookAround(body, kind) => self.compile_atomic(body, Some(*kind))?,
            Expr::Group(body) if self.groups == 0 => self.compile(body)?,
            Expr::Group(body) => {
                self.last_group += 1;
                let start = self.group_start(self.last_group)?;
                self.push(Instruction::SavePosition(start));
                self.compile(body)?;
                self.push(Instruction::SavePosition(start + 1));
            }
            Expr::Backref { group, casei } => {
                self.push(Instruction::Backreference {
                    start: self.group_start(*group)?,
                    ignores_case: *casei,
                });
            }
            // The translation from ECMA-262 wraps each backreference in a condition.
            Expr::Conditional { condition, true_branch, false_branch } => {
                let Expr::BackrefExistsCondition { group, .. } = **condition else { return None };
                let test = self.push(Instruction::JumpIfUnset(self.group_start(group)?, 0));
                self.compile(true_branch)?;
                let jump = self.push(Instruction::Jump(0));
                self.link(test);
                self.compile(false_branch)?;
                self.link(jump);
            }
            _ => return None,
        }
        Some(())
    }

    fn compile_branches(&mut self, branches: &[Expr]) -> Option<()> {
        let ((last, others), mut jumps) = (branches.split_last()?, Vec::new());
        for branch in others {
            let split = self.push(Instruction::Split(0));
            self.compile(branch)?;
            jumps.push(self.push(Instruction::Jump(0)));
            self.link(split);
        }
        self.compile(last)?;
        jumps.into_iter().for_each(|jump| self.link(jump));
        Some(())
    }

    fn compile_repeat(&mut self, body: &Expr, min: usize, max: usize, is_greedy: bool) -> Option<()> {
        if is_greedy && is_character(body) {
            self.push(Instruction::Characters { class: to_class(body)?, min, max });
            return Some(());
        }
        let (count, start) = (self.add_register(), self.add_register());
        self.push(Instruction::Reset(count));
        let head = self.push(Instruction::Repeat { count, start, min, max, is_greedy, exit: 0 });
        self.compile(body)?;
        self.push(Instruction::Jump(head));
        self.link(head);
        Some(())
    }

    /// Tries each possible start and matches forward from there, as Java does.
    fn compile_look_behind(&mut self, body: &Expr) -> Option<()> {
        let (end, Size { shortest, longest, .. }) = (self.add_register(), measure(body, usize::MAX));
        self.push(Instruction::SavePosition(end));
        self.push(Instruction::GoBack { min: shortest, max: longest });
        self.compile(body)?;
        self.push(Instruction::RequirePosition(end));
        Some(())
    }

    fn compile_atomic(&mut self, body: &Expr, look: Option<LookAround>) -> Option<()> {
        let is_negated = matches!(look, Some(LookAround::LookAheadNeg | LookAround::LookBehindNeg));
        let head = self.push(Instruction::Atomic { consumes: look.is_none(), is_negated, exit: 0 });
        if look == Some(LookAround::LookBehindNeg) {
            self.compile_look_behind(body)?;
        } else {
            self.compile(body)?;
        }
        self.push(Instruction::Accept);
        self.link(head);
        Some(())
    }
}

fn is_reference(expr: &Expr) -> bool {
    matches!(expr, Expr::Backref { .. } | Expr::BackrefExistsCondition { .. })
}

fn is_character(expr: &Expr) -> bool {
    matches!(expr, Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. })
}

/// Returns the characters that match an expression for which [`is_character`] holds.
fn to_class(expr: &Expr) -> Option<ClassUnicode> {
    let mut text = String::new();
    expr.to_str(&mut text, 0);
    match regex_syntax::parse(&text).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        HirKind::Class(Class::Bytes(class)) => class.to_unicode_class(),
        HirKind::Literal(literal) => {
            let character: char = str::from_utf8(&literal.0).ok()?.parse().ok()?;
            Some(ClassUnicode::new([ClassUnicodeRange::new(character, character)]))
        }
        _ => None,
    }
}
