//! System call numbers for seccomp filters, by architecture. Every build has the tables of all supported architectures,
//! so that tests on one check the other too.

/// The system calls of one instruction set.
#[derive(Debug)]
pub struct Architecture {
    /// The architecture's name in seccomp profiles.
    pub name: &'static str,
    /// `AUDIT_ARCH_…` of linux/audit.h.
    pub audit: u32,
    /// The highest number in the kernel's regular table.
    pub newest: u32,
    regular: fn(&str) -> Option<u32>,
    /// Names that profiles use and that the `syscalls` crate lacks.
    more: &'static [(&'static str, u32)],
}

impl Architecture {
    /// The number of a system call, if this architecture has it.
    pub fn number(&self, name: &str) -> Option<u32> {
        let more = || self.more.iter().find(|(known, _)| *known == name).map(|(_, number)| *number);
        (self.regular)(name).or_else(more)
    }
}

/// A CPU family that nodes can have.
#[derive(Debug)]
pub struct Processor {
    /// The `GOARCH` name, which profiles use in `includes` and `excludes`.
    pub name: &'static str,
    /// The native architecture, followed by its 32-bit compatibility architecture.
    pub architectures: [Architecture; 2],
}

macro_rules! architecture {
    ($name:literal, $audit:literal, $module:ident, $more:expr) => {
        Architecture {
            name: $name,
            audit: $audit,
            newest: syscalls::$module::Sysno::last().id().cast_unsigned(),
            regular: |name| u32::try_from(name.parse::<syscalls::$module::Sysno>().ok()?.id()).ok(),
            more: $more,
        }
    };
}

/// The `syscalls` crate names this system call `fstatat`. arm64 has no other call for `stat`.
const OF_AARCH64: &[(&str, u32)] = &[("newfstatat", 79)];
/// An alias, and the private calls of arch/arm/include/uapi/asm/unistd.h. No process starts without `set_tls`.
const OF_ARM: &[(&str, u32)] = &[
    ("sync_file_range2", 341),
    ("breakpoint", 0xf_0001),
    ("cacheflush", 0xf_0002),
    ("usr26", 0xf_0003),
    ("usr32", 0xf_0004),
    ("set_tls", 0xf_0005),
    ("get_tls", 0xf_0006),
];

/// Nodes with x86-64.
pub static AMD64: Processor = Processor {
    name: "amd64",
    architectures: [
        architecture!("SCMP_ARCH_X86_64", 0xc000_003e, x86_64, &[]),
        architecture!("SCMP_ARCH_X86", 0x4000_0003, x86, &[]),
    ],
};

/// Nodes with 64-bit ARM.
pub static ARM64: Processor = Processor {
    name: "arm64",
    architectures: [
        architecture!("SCMP_ARCH_AARCH64", 0xc000_00b7, aarch64, OF_AARCH64),
        architecture!("SCMP_ARCH_ARM", 0x4000_0028, arm, OF_ARM),
    ],
};

/// This node's CPU family.
#[cfg(target_arch = "x86_64")]
pub static NODE: &Processor = &AMD64;
/// This node's CPU family.
#[cfg(target_arch = "aarch64")]
pub static NODE: &Processor = &ARM64;

/// Whether any supported architecture has this system call. One profile may serve a mixed-architecture cluster.
pub fn is_system_call(name: &str) -> bool {
    [&AMD64, &ARM64].iter().flat_map(|processor| &processor.architectures).any(|known| known.number(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::super::bpf::{self, Action, tests::run};
    use super::super::default;
    use super::super::profile::{Profile, ProfileContext};
    use super::*;

    const REFUSED: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();
    const UNKNOWN: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

    fn filter(profile: &Profile, processor: &'static Processor) -> Vec<u8> {
        let tables =
            profile.tables(ProfileContext { capabilities: 0, kernel: (6, 1), processor }).expect("a valid profile");
        bpf::compile(&tables, Action::KillProcess).expect("a filter")
    }

    fn filter_action(filter: &[u8], architecture: &Architecture, number: u32) -> u32 {
        run(filter, architecture.audit, number, [0; 6]).0
    }

    #[test]
    fn the_default_profile_on_arm64_refuses_only_calls_that_it_refuses_on_amd64() {
        let on_arm64 = filter(&default::profile(), &ARM64);
        let on_amd64 = filter(&default::profile(), &AMD64);
        let is_refused_on_amd64 = |name: &str| {
            let refuses =
                |known: &Architecture| known.number(name).map(|it| filter_action(&on_amd64, known, it) == REFUSED);
            AMD64.architectures.iter().find_map(refuses) == Some(true)
        };

        let refused: Vec<&str> = syscalls::aarch64::Sysno::iter()
            .filter(|call| filter_action(&on_arm64, &ARM64.architectures[0], call.id().cast_unsigned()) == REFUSED)
            .map(|call| call.name())
            .collect();
        assert!(refused.contains(&"mount"), "{refused:?}");
        assert_eq!(refused.into_iter().filter(|name| !is_refused_on_amd64(name)).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn the_default_profile_lets_32_bit_arm_programs_start() {
        let filter = filter(&default::profile(), &ARM64);
        let arm = &ARM64.architectures[1];
        let read = 3;
        let mount = 21;
        let set_tls = 0xf_0005;
        let cacheflush = 0xf_0002;
        let usr26 = 0xf_0003;

        for (number, wanted) in [
            (read, libc::SECCOMP_RET_ALLOW),
            (mount, REFUSED),
            (arm.newest + 1, UNKNOWN),
            (set_tls, libc::SECCOMP_RET_ALLOW),
            (cacheflush, libc::SECCOMP_RET_ALLOW),
            (usr26, UNKNOWN),
            (u32::MAX, UNKNOWN),
        ] {
            assert_eq!(filter_action(&filter, arm, number), wanted, "system call {number:#x}");
        }
    }

    #[test]
    fn one_profile_works_on_amd64_and_arm64() {
        let text = r#"{"defaultAction": "SCMP_ACT_ALLOW",
            "syscalls": [{"names": ["iopl", "cacheflush", "newfstatat"], "action": "SCMP_ACT_ERRNO"}]}"#;
        let profile = Profile::parse(text.as_bytes()).expect("a profile");
        assert_eq!(filter_action(&filter(&profile, &AMD64), &AMD64.architectures[0], 262), REFUSED);
        assert_eq!(filter_action(&filter(&profile, &ARM64), &ARM64.architectures[0], 79), REFUSED);
        assert_eq!(filter_action(&filter(&profile, &ARM64), &ARM64.architectures[1], 0xf_0002), REFUSED);
    }
}
