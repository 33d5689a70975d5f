//! The steps of `cargo xtask test`: groups of jobs that a user can select, and those of the default run.

/// A part of `cargo xtask test` that can run alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Format,
    Lints,
    Unit,
    Crates,
    Node,
    Clusters,
    Demo,
    Compose,
    Chaos,
    MoreChaos,
    Heavy,
    Vm,
    ClustersOnEtcd,
    ComposeOnEtcd,
    Rustdoc,
    Long,
}

/// All steps, with their names on the command line.
pub const STEPS: [(&str, Step); 16] = [
    ("format", Step::Format),
    ("lints", Step::Lints),
    ("unit", Step::Unit),
    ("crates", Step::Crates),
    ("node", Step::Node),
    ("clusters", Step::Clusters),
    ("demo", Step::Demo),
    ("compose", Step::Compose),
    ("chaos", Step::Chaos),
    ("more-chaos", Step::MoreChaos),
    ("heavy", Step::Heavy),
    ("vm", Step::Vm),
    ("clusters-etcd", Step::ClustersOnEtcd),
    ("compose-etcd", Step::ComposeOnEtcd),
    ("rustdoc", Step::Rustdoc),
    ("long", Step::Long),
];

/// The steps of `cargo xtask test` without arguments.
pub fn of_default_run() -> Vec<Step> {
    STEPS.iter().map(|(_, step)| *step).filter(|step| step.runs_by_default()).collect()
}

/// Looks up a step by its command-line name.
pub fn named(word: &str) -> Option<Step> {
    // The lints include the fuzz targets.
    let word = if word == "fuzz-targets" { "lints" } else { word };
    STEPS.iter().find(|(name, _)| *name == word).map(|(_, step)| *step)
}

impl Step {
    pub fn name(self) -> &'static str {
        STEPS.iter().find(|(_, step)| *step == self).map_or("", |(name, _)| name)
    }

    /// The other steps run only with `--all`, or by their names.
    pub fn runs_by_default(self) -> bool {
        use Step::{ClustersOnEtcd, ComposeOnEtcd, Heavy, Long, MoreChaos, Rustdoc};
        !matches!(self, MoreChaos | Heavy | ClustersOnEtcd | ComposeOnEtcd | Rustdoc | Long)
    }

    /// Whether the step only reads the sources, and needs no compiled binary.
    pub fn only_reads(self) -> bool {
        matches!(self, Self::Format | Self::Lints | Self::Rustdoc)
    }
}
