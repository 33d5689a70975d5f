//! Compiles system call rules to a seccomp filter: a classic BPF program that reads a `struct seccomp_data`
//! (seccomp(2)).
//!
//! System calls are numbers, and most neighbouring numbers have the same rules. So the numbers form ranges, and the
//! filter is a binary tree of these ranges. It needs about eight comparisons for a call. The linear lists of other
//! compilers need hundreds.
//!
//! The compiler writes the program backwards, beginning with the last instruction. BPF can only jump forward, so a
//! jump's target already exists when the jump is written.

use std::collections::BTreeMap;

/// The maximum number of instructions that the kernel accepts (`BPF_MAXINSNS`).
const MAX_INSTRUCTIONS: usize = 4096;
/// The greatest distance for a conditional jump. BPF allows 255, but `branch` may insert an unconditional jump for each
/// of its two targets after it has checked a distance.
const MAX_JUMP: usize = 253;

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
const AND: u16 = (libc::BPF_ALU | libc::BPF_AND | libc::BPF_K) as u16;
const JUMP: u16 = (libc::BPF_JMP | libc::BPF_JA) as u16;
const IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const IF_GREATER: u16 = (libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K) as u16;
const IF_NOT_LESS: u16 = (libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K) as u16;

/// Offsets of the fields in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;

/// What the kernel does with a system call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// SIGSYS kills the process.
    KillProcess,
    /// SIGSYS kills the calling thread.
    KillThread,
    /// The thread gets SIGSYS, which the process can handle.
    Trap,
    /// The call is not executed, and fails with this errno.
    Errno(u16),
    /// A tracer decides. Without a tracer the call fails with ENOSYS.
    Trace(u16),
    /// The call is allowed and logged.
    Log,
    /// The call is allowed.
    Allow,
}

impl Action {
    fn value(self) -> u32 {
        match self {
            Self::KillProcess => libc::SECCOMP_RET_KILL_PROCESS,
            Self::KillThread => libc::SECCOMP_RET_KILL_THREAD,
            Self::Trap => libc::SECCOMP_RET_TRAP,
            Self::Errno(errno) => libc::SECCOMP_RET_ERRNO | u32::from(errno),
            Self::Trace(data) => libc::SECCOMP_RET_TRACE | u32::from(data),
            Self::Log => libc::SECCOMP_RET_LOG,
            Self::Allow => libc::SECCOMP_RET_ALLOW,
        }
    }
}

/// Comparisons of an argument, as an unsigned 64-bit integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Equal to the value.
    Equal,
    /// Not equal to the value.
    NotEqual,
    /// Less than the value.
    Less,
    /// At most the value.
    NotGreater,
    /// More than the value.
    Greater,
    /// At least the value.
    NotLess,
    /// Equal to the value after a bitwise AND with this mask.
    MaskedEqual(u64),
}

/// A condition on one argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condition {
    /// The argument index, 0 to 5.
    pub argument: u8,
    /// The comparison.
    pub comparison: Comparison,
    /// The value to compare with.
    pub value: u64,
}

/// An action for system calls whose arguments meet all conditions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The conditions on the arguments. A rule without conditions always applies.
    pub conditions: Vec<Condition>,
    /// The action.
    pub action: Action,
}

/// All rules for one architecture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// The kernel's number of the architecture (`AUDIT_ARCH_…` of linux/audit.h).
    pub architecture: u32,
    /// The rules for each system call number. The first matching rule wins.
    pub calls: BTreeMap<u32, Vec<Rule>>,
    /// The action if no rule applies.
    pub otherwise: Action,
    /// The highest number of a regular system call that this build knows.
    pub newest: u32,
    /// The action for system call numbers above `newest` that have no rules.
    pub unknown: Action,
}

/// The filter has too many instructions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the profile needs {0} instructions, the kernel takes {MAX_INSTRUCTIONS}")]
pub struct FilterTooLongError(pub usize);

/// Returns the filter as an array of `struct sock_filter`. `foreign` is the action for architectures without a table.
///
/// # Errors
/// When the filter is too long for the kernel.
pub fn compile(tables: &[Table], foreign: Action) -> Result<Vec<u8>, FilterTooLongError> {
    let mut code = Code::default();
    let entries: Vec<(u32, Label)> = tables.iter().map(|table| (table.architecture, code.table(table))).collect();
    let mut otherwise = code.return_label(foreign);
    for (architecture, entry) in entries.into_iter().rev() {
        otherwise = code.branch(IF_EQUAL, architecture, entry, otherwise);
    }
    code.push(LOAD, 0, 0, ARCHITECTURE);
    code.finish()
}

/// The position of an instruction, counted from the program's end. The last instruction has the position 1.
type Label = usize;

/// The program so far, its last instruction first. Every block of instructions ends with a jump or a return, so the
/// blocks can be in any order.
#[derive(Default)]
struct Code {
    backwards: Vec<[u8; 8]>,
    /// The newest return instruction for each action.
    returns: Vec<(Action, Label)>,
}

/// The system call numbers from `first` up to the next range. All have the same rules.
struct Range<'a> {
    first: u32,
    rules: &'a [Rule],
}

impl Code {
    fn push(&mut self, code: u16, yes: u8, no: u8, k: u32) -> Label {
        let ([c0, c1], [k0, k1, k2, k3]) = (code.to_ne_bytes(), k.to_ne_bytes());
        self.backwards.push([c0, c1, yes, no, k0, k1, k2, k3]);
        self.backwards.len()
    }

    /// The number of instructions between the next one to be written and the target.
    fn distance(&self, target: Label) -> usize {
        self.backwards.len() - target
    }

    /// The position of an instruction that returns this action. Reuses such an instruction if one is near enough for a
    /// conditional jump, and otherwise writes one.
    fn return_label(&mut self, action: Action) -> Label {
        let known = self.returns.iter().rposition(|(other, _)| *other == action);
        if let Some(index) = known {
            let label = self.returns[index].1;
            if self.distance(label) < MAX_JUMP / 2 {
                return label;
            }
            self.returns.remove(index);
        }

        let label = self.push(RETURN, 0, 0, action.value());
        self.returns.push((action, label));
        label
    }

    /// Returns the target if a conditional jump can reach it. Otherwise writes a jump to the target and returns the
    /// position of this jump.
    fn reachable(&mut self, target: Label) -> Label {
        let distance = self.distance(target);
        if distance <= MAX_JUMP {
            return target;
        }
        // The distance is never longer than the program, so it fits.
        self.push(JUMP, 0, 0, u32::try_from(distance).unwrap_or(u32::MAX))
    }

    /// Writes a comparison with `k` that jumps to `yes` or `no`, and returns its position.
    fn branch(&mut self, code: u16, k: u32, yes: Label, no: Label) -> Label {
        if yes == no {
            return yes;
        }
        let yes = self.reachable(yes);
        let no = self.reachable(no);
        let offset_to = |code: &Self, target| u8::try_from(code.distance(target)).unwrap_or(u8::MAX);
        let yes = offset_to(self, yes);
        let no = offset_to(self, no);
        self.push(code, yes, no, k)
    }

    fn table(&mut self, table: &Table) -> Label {
        let otherwise = [Rule { conditions: Vec::new(), action: table.otherwise }];
        let unknown = [Rule { conditions: Vec::new(), action: table.unknown }];
        let mut ranges: Vec<Range<'_>> = vec![Range { first: 0, rules: &otherwise }];
        for (&number, rules) in table.calls.range(..=table.newest) {
            begin_range(&mut ranges, number, rules);
            begin_range(&mut ranges, number + 1, &otherwise);
        }

        begin_range(&mut ranges, table.newest + 1, &unknown);
        // 32-bit ARM has some calls far above its regular table.
        for (&number, rules) in table.calls.range(table.newest + 1..) {
            begin_range(&mut ranges, number, rules);
            begin_range(&mut ranges, number + 1, &unknown);
        }

        let root = self.tree(&ranges, table.otherwise);
        // The `LOAD` below runs first and falls through to the instruction that was written last. If that is not the
        // tree's root, a jump has to lead there.
        let distance = self.distance(root);
        if distance > 0 {
            self.push(JUMP, 0, 0, u32::try_from(distance).unwrap_or(u32::MAX));
        }

        self.push(LOAD, 0, 0, NUMBER)
    }

    /// Writes a binary search for the range of the call's number, and returns the position of its first comparison.
    fn tree(&mut self, ranges: &[Range<'_>], otherwise: Action) -> Label {
        match ranges {
            [] => self.return_label(otherwise),
            [one] => self.rules(one.rules, otherwise),
            _ => {
                let (low, high) = ranges.split_at(ranges.len() / 2);
                let first = high[0].first;
                let high = self.tree(high, otherwise);
                let low = self.tree(low, otherwise);
                self.branch(IF_NOT_LESS, first, high, low)
            }
        }
    }

    /// Writes the checks of the rules in their order, and returns the position of the first check.
    fn rules(&mut self, rules: &[Rule], otherwise: Action) -> Label {
        let first_unconditional = rules.iter().position(|rule| rule.conditions.is_empty());
        let mut next = match first_unconditional {
            Some(index) => self.return_label(rules[index].action),
            None => self.return_label(otherwise),
        };

        for rule in rules[..first_unconditional.unwrap_or(rules.len())].iter().rev() {
            let on_mismatch = next;
            next = self.return_label(rule.action);
            for condition in rule.conditions.iter().rev() {
                next = self.condition(*condition, next, on_mismatch);
            }
        }

        next
    }

    /// Compares an argument in two halves, because BPF compares only 32 bits at a time.
    fn condition(&mut self, condition: Condition, yes: Label, no: Label) -> Label {
        if yes == no {
            return yes;
        }

        let Condition { argument, comparison, value } = condition;
        // All architectures with a table are little endian, so the lower half comes first.
        let low = ARGUMENTS + 8 * u32::from(argument);
        let high = low + 4;
        #[allow(clippy::cast_possible_truncation)]
        let halves = |value: u64| (value as u32, (value >> 32) as u32);
        let (low_value, high_value) = halves(value);

        match comparison {
            Comparison::NotEqual => self.condition(Condition { comparison: Comparison::Equal, ..condition }, no, yes),
            Comparison::Less => self.condition(Condition { comparison: Comparison::NotLess, ..condition }, no, yes),
            Comparison::NotGreater => {
                self.condition(Condition { comparison: Comparison::Greater, ..condition }, no, yes)
            }
            Comparison::Equal => {
                self.branch(IF_EQUAL, low_value, yes, no);
                let low_half = self.push(LOAD, 0, 0, low);
                self.branch(IF_EQUAL, high_value, low_half, no);
                self.push(LOAD, 0, 0, high)
            }
            Comparison::MaskedEqual(mask) => {
                let (low_mask, high_mask) = halves(mask);
                self.branch(IF_EQUAL, low_value, yes, no);
                self.push(AND, 0, 0, low_mask);
                let low_half = self.push(LOAD, 0, 0, low);
                self.branch(IF_EQUAL, high_value, low_half, no);
                self.push(AND, 0, 0, high_mask);
                self.push(LOAD, 0, 0, high)
            }
            Comparison::Greater | Comparison::NotLess => {
                let code = if comparison == Comparison::Greater { IF_GREATER } else { IF_NOT_LESS };
                self.branch(code, low_value, yes, no);
                let low_half = self.push(LOAD, 0, 0, low);
                let same = self.branch(IF_EQUAL, high_value, low_half, no);
                self.branch(IF_GREATER, high_value, yes, same);
                self.push(LOAD, 0, 0, high)
            }
        }
    }

    fn finish(self) -> Result<Vec<u8>, FilterTooLongError> {
        if self.backwards.len() > MAX_INSTRUCTIONS {
            return Err(FilterTooLongError(self.backwards.len()));
        }
        Ok(self.backwards.iter().rev().flatten().copied().collect())
    }
}

/// Adds a range that begins at `first`. If the last range begins there too, the new range replaces it. If the last
/// range has the same rules, it is extended and no range is added.
fn begin_range<'a>(ranges: &mut Vec<Range<'a>>, first: u32, rules: &'a [Rule]) {
    if ranges.last().is_some_and(|last| last.first == first) {
        ranges.pop();
    }
    if ranges.last().is_none_or(|last| last.rules != rules) {
        ranges.push(Range { first, rules });
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Runs a filter like the kernel, with the instructions that this compiler uses. Returns the value of the action,
    /// and the number of instructions that ran.
    pub fn run(filter: &[u8], architecture: u32, number: u32, arguments: [u64; 6]) -> (u32, usize) {
        let instructions: Vec<(u16, usize, usize, u32)> = filter
            .as_chunks::<8>()
            .0
            .iter()
            .map(|bytes| {
                let code = u16::from_ne_bytes([bytes[0], bytes[1]]);
                let k = u32::from_ne_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
                (code, bytes[2].into(), bytes[3].into(), k)
            })
            .collect();

        let load = |offset: u32| match offset {
            NUMBER => number,
            ARCHITECTURE => architecture,
            offset => {
                let argument = arguments[((offset - ARGUMENTS) / 8) as usize];
                if offset % 8 == 0 { argument as u32 } else { (argument >> 32) as u32 }
            }
        };

        let mut at = 0;
        let mut accumulator = 0;
        let mut steps = 0;
        loop {
            steps += 1;
            let (code, yes, no, k) = instructions[at];
            at += 1;
            let branch = |is: bool| if is { yes } else { no };
            match code {
                LOAD => accumulator = load(k),
                AND => accumulator &= k,
                JUMP => at += k as usize,
                IF_EQUAL => at += branch(accumulator == k),
                IF_GREATER => at += branch(accumulator > k),
                IF_NOT_LESS => at += branch(accumulator >= k),
                RETURN => return (k, steps),
                other => panic!("instruction {other:#x}"),
            }
        }
    }

    /// Evaluates the rules directly, without a filter.
    fn evaluate_rules(
        tables: &[Table],
        foreign: Action,
        architecture: u32,
        number: u32,
        arguments: [u64; 6],
    ) -> Action {
        let Some(table) = tables.iter().find(|table| table.architecture == architecture) else { return foreign };
        let holds = |condition: &Condition| {
            let argument = arguments[usize::from(condition.argument)];
            match condition.comparison {
                Comparison::Equal => argument == condition.value,
                Comparison::NotEqual => argument != condition.value,
                Comparison::Less => argument < condition.value,
                Comparison::NotGreater => argument <= condition.value,
                Comparison::Greater => argument > condition.value,
                Comparison::NotLess => argument >= condition.value,
                Comparison::MaskedEqual(mask) => argument & mask == condition.value,
            }
        };

        if number > table.newest {
            return table.unknown;
        }

        let rules = table.calls.get(&number).map_or(&[][..], Vec::as_slice);
        let rule = rules.iter().find(|rule| rule.conditions.iter().all(holds));
        rule.map_or(table.otherwise, |rule| rule.action)
    }

    fn random_table(random: &mut fastrand::Rng, architecture: u32) -> Table {
        let actions = [Action::Allow, Action::Errno(1), Action::Errno(38), Action::Log, Action::KillProcess];
        let values = [0, 1, 2, 0x7e02_0000, 0xffff_ffff, 1 << 32, (1 << 32) + 1, u64::MAX];
        let count = random.usize(0..400);
        let newest = random.u32(400..500);
        let action = |random: &mut fastrand::Rng| *random.choice(&actions).expect("some");
        let calls = (0..count)
            .map(|_| {
                let rules = (0..random.usize(1..4)).map(|_| {
                    let conditions = (0..random.usize(0..3)).map(|_| {
                        let value = *random.choice(&values).expect("some");
                        let mask = *random.choice(&values).expect("some");
                        let all = [
                            Comparison::Equal,
                            Comparison::NotEqual,
                            Comparison::Less,
                            Comparison::NotGreater,
                            Comparison::Greater,
                            Comparison::NotLess,
                        ];
                        let is = random.choice(all).unwrap_or(Comparison::MaskedEqual(mask));
                        let is = if random.u8(0..7) == 0 { Comparison::MaskedEqual(mask) } else { is };
                        Condition { argument: random.u8(0..6), comparison: is, value }
                    });
                    let conditions = conditions.collect();
                    Rule { conditions, action: actions[random.usize(0..actions.len())] }
                });
                let rules = rules.collect();
                (random.u32(0..=newest), rules)
            })
            .collect();
        Table { architecture, calls, otherwise: action(random), newest, unknown: Action::Errno(38) }
    }

    #[test]
    fn the_compiled_filter_matches_the_rules() {
        let mut random = fastrand::Rng::with_seed(7);
        let values =
            [0, 1, 2, 3, 0x7e02_0000, 0x0100_0000, 0xffff_ffff, 1 << 32, (1 << 32) + 1, (1 << 32) + 2, u64::MAX];
        let mut compared = 0;
        for round in 0..40 {
            let tables = [random_table(&mut random, 1), random_table(&mut random, 2)];
            // Some tables are too long for a filter.
            let Ok(filter) = compile(&tables, Action::KillProcess) else { continue };
            assert!(filter.len() <= MAX_INSTRUCTIONS * 8);

            for number in (0..520).chain([0x4000_0000, 0x4000_0001, u32::MAX]) {
                let architecture = random.u32(1..=3);
                let arguments = [0; 6].map(|_: u64| *random.choice(&values).expect("some"));
                let wanted = evaluate_rules(&tables, Action::KillProcess, architecture, number, arguments);
                let (given, _) = run(&filter, architecture, number, arguments);
                assert_eq!(given, wanted.value(), "round {round}: {architecture} {number} {arguments:x?}");
                compared += 1;
            }
        }

        assert!(compared > 10_000, "only {compared} calls were compared");
    }

    #[test]
    fn an_oversized_filter_is_an_error() {
        let condition = |value| Condition { argument: 0, comparison: Comparison::Greater, value };
        let rule = |value| Rule { conditions: vec![condition(value)], action: Action::Errno(1) };
        let calls = (0..2).map(|number| (number, (0..1000).map(rule).collect())).collect();
        let table = Table { architecture: 1, calls, otherwise: Action::Allow, newest: 400, unknown: Action::Errno(38) };
        let error = compile(&[table], Action::KillProcess).expect_err("too long");
        assert!(error.0 > MAX_INSTRUCTIONS && error.to_string().contains("4096"));
    }
}
