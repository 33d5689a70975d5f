//! Decides whether the linker script still fits the code.
//!
//! The script records how much code the profiled binary had, and how much of it the patterns matched. It also defines
//! symbols from which a later binary shows both sizes. New code changes the first, and renamed code the second.

/// The symbols at the start of the code, after the ordered functions, and at the end of the code.
pub const START_SYMBOL: &str = "minipod_code_start";
pub const ORDERED_END_SYMBOL: &str = "minipod_ordered_code_end";
pub const END_SYMBOL: &str = "minipod_code_end";

const COMMENT_START: &str = "/* Bytes of code in the profiled binary, in all and ordered:";
/// The script is stale when a size differs by more than this.
const TOLERANCE_PERCENT: u64 = 5;

/// The size of a binary's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CodeSize {
    pub total_bytes: u64,
    /// The part that the script's patterns match.
    pub ordered_bytes: u64,
}

impl CodeSize {
    /// The line of the script that records this size.
    pub fn comment(self) -> String {
        format!("{COMMENT_START} {} {} */", self.total_bytes, self.ordered_bytes)
    }

    /// The size that a script records.
    pub fn of_script(script: &str) -> Option<CodeSize> {
        let mut numbers = script.lines().find_map(|line| line.strip_prefix(COMMENT_START))?.split_whitespace();
        Some(CodeSize { total_bytes: numbers.next()?.parse().ok()?, ordered_bytes: numbers.next()?.parse().ok()? })
    }

    /// Reads the output of `nm`. `None` if the binary was linked without the script.
    pub fn of_symbols(symbols: &str) -> Option<CodeSize> {
        let start = address_of(symbols, START_SYMBOL)?;
        Some(CodeSize {
            total_bytes: address_of(symbols, END_SYMBOL)? - start,
            ordered_bytes: address_of(symbols, ORDERED_END_SYMBOL)? - start,
        })
    }

    /// Why a script that was made for `profiled` is stale for a binary of this size, if it is.
    pub fn drift_from(self, profiled: CodeSize) -> Option<String> {
        let sizes = [
            ("its patterns match", self.ordered_bytes, profiled.ordered_bytes),
            ("the binary has", self.total_bytes, profiled.total_bytes),
        ];
        let (what, now, before) =
            sizes.into_iter().find(|(_, now, before)| now.abs_diff(*before) * 100 > before * TOLERANCE_PERCENT)?;

        Some(format!("{what} {:.1} MB of code instead of {:.1}", now as f64 / 1e6, before as f64 / 1e6))
    }
}

fn address_of(symbols: &str, name: &str) -> Option<u64> {
    let line = symbols.lines().find(|line| line.rsplit(' ').next() == Some(name))?;
    u64::from_str_radix(line.split(' ').next()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_symbols_show_both_sizes() {
        let symbols = "0009000 T minipod_code_end\n0001000 T minipod_code_start\n0003000 T minipod_ordered_code_end\n";

        assert_eq!(CodeSize::of_symbols(symbols), Some(CodeSize { total_bytes: 0x8000, ordered_bytes: 0x2000 }));
        assert_eq!(CodeSize::of_symbols("0001000 T main\n"), None);
    }

    #[test]
    fn a_script_is_stale_after_much_new_or_renamed_code() {
        let profiled = CodeSize { total_bytes: 60_000_000, ordered_bytes: 10_000_000 };

        for (total_bytes, ordered_bytes, drift) in [
            (63_000_000, 9_500_000, None),
            (64_000_000, 10_000_000, Some("the binary has 64.0 MB of code instead of 60.0")),
            (60_000_000, 9_400_000, Some("its patterns match 9.4 MB of code instead of 10.0")),
            (60_000_000, 12_000_000, Some("its patterns match 12.0 MB of code instead of 10.0")),
        ] {
            assert_eq!(CodeSize { total_bytes, ordered_bytes }.drift_from(profiled).as_deref(), drift);
        }
    }
}
