//! Reads seccomp profiles and selects the parts that apply to a container. The format is `linux.seccomp` of the OCI
//! runtime specification, with moby's additions.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

use super::architectures::{Processor, is_system_call};
use super::bpf::{Action, Comparison, Condition, FilterTooLongError, Rule, Table};
use crate::privileges::capability_bit;

/// A seccomp profile.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Profile {
    /// The action for system calls without an entry.
    pub default_action: String,
    /// The errno for `SCMP_ACT_ERRNO`. EPERM if absent.
    pub default_errno_ret: Option<u16>,
    /// The errno's symbolic name. Podman writes both.
    pub default_errno: String,
    /// The architectures that the profile is for, such as `SCMP_ARCH_X86_64`. If empty, all that the node supports.
    #[serde(deserialize_with = "list")]
    pub architectures: Vec<String>,
    /// Another form of `architectures`: the list depends on the node's architecture.
    #[serde(deserialize_with = "list")]
    pub arch_map: Vec<Family>,
    /// Flags for loading the filter.
    #[serde(deserialize_with = "list")]
    pub flags: Vec<String>,
    /// The entries for system calls. The first matching one wins.
    #[serde(deserialize_with = "list")]
    pub syscalls: Vec<Entry>,
}

/// An architecture, and others whose binaries it can also run.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Family {
    /// The node's architecture.
    pub architecture: String,
    /// The other architectures.
    #[serde(deserialize_with = "list")]
    pub sub_architectures: Vec<String>,
}

/// A rule for some system calls.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Entry {
    /// The name of a system call, in the legacy format.
    pub name: String,
    /// The names of the system calls. Names that exist only on other architectures have no effect.
    #[serde(deserialize_with = "list")]
    pub names: Vec<String>,
    /// The action.
    pub action: String,
    /// The errno for `SCMP_ACT_ERRNO`. EPERM if absent.
    pub errno_ret: Option<u16>,
    /// The errno's symbolic name. Podman writes both.
    pub errno: String,
    /// Conditions on the arguments. All must hold.
    #[serde(deserialize_with = "list")]
    pub args: Vec<Argument>,
    /// A comment by the profile's author. It is ignored.
    pub comment: String,
    /// The entry applies only if all of these conditions hold.
    pub includes: Requirements,
    /// The entry does not apply if any of these conditions holds.
    pub excludes: Requirements,
}

/// A condition on an argument.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Argument {
    /// The argument index, from 0.
    pub index: u8,
    /// The value to compare with. For `SCMP_CMP_MASKED_EQ`, the mask.
    pub value: u64,
    /// For `SCMP_CMP_MASKED_EQ`, the value of the masked argument.
    pub value_two: u64,
    /// The comparison, `SCMP_CMP_…`.
    pub op: String,
}

/// Conditions on the container and the node.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Requirements {
    /// Capabilities of the container. Each capability is a separate condition.
    #[serde(deserialize_with = "list")]
    pub caps: Vec<String>,
    /// The condition that the node has one of these architectures. The names are Go's (amd64, arm64).
    #[serde(deserialize_with = "list")]
    pub arches: Vec<String>,
    /// The condition that the kernel has at least this version, `major.minor`.
    pub min_kernel: Option<String>,
}

/// Reads a list that can be `null`. The profiles of Docker and Podman contain `null` for some empty lists, because Go
/// encodes a nil slice as `null`.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The properties of the container and the node that decide which entries apply.
#[derive(Debug, Clone, Copy)]
pub struct ProfileContext {
    /// The container's capabilities, bit n for capability n.
    pub capabilities: u64,
    /// Major and minor version of the kernel.
    pub kernel: (u32, u32),
    /// The node's CPU family.
    pub processor: &'static Processor,
}

/// A profile cannot be used. A container with this profile does not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    /// The profile is malformed.
    #[error("{0}")]
    Format(String),
    /// The profile is too long for the kernel.
    #[error(transparent)]
    TooLong(FilterTooLongError),
    /// A value that is unknown or not supported.
    #[error("{field} {value:?}: want {wanted}")]
    InvalidValue {
        /// The field.
        field: &'static str,
        /// The value.
        value: String,
        /// The valid values.
        wanted: &'static str,
    },
}

const EPERM: u16 = 1;
const ENOSYS: u16 = 38;

impl Profile {
    /// Parses a profile.
    ///
    /// # Errors
    /// When the profile is malformed. The error message includes the line and column.
    pub fn parse(text: &[u8]) -> Result<Self, ProfileError> {
        serde_json::from_slice(text).map_err(|error| ProfileError::Format(error.to_string()))
    }

    /// The rules that apply to a container, one table for each architecture.
    ///
    /// # Errors
    /// When the profile has an unknown value. Such a value is never ignored silently.
    pub fn tables(&self, context: ProfileContext) -> Result<Vec<Table>, ProfileError> {
        // Flags change how the filter is loaded. TSYNC makes no difference, because the loading process has a single
        // thread. The other flags are rejected: some of them trade safety for speed.
        let is_unsupported = |flag: &&String| !matches!(flag.as_str(), "SECCOMP_FILTER_FLAG_TSYNC");
        if let Some(flag) = self.flags.iter().find(is_unsupported) {
            return Err(invalid("flags", flag, "no flag but SECCOMP_FILTER_FLAG_TSYNC"));
        }

        must_have_number("defaultErrno", &self.default_errno, self.default_errno_ret)?;
        let otherwise = action("defaultAction", &self.default_action, self.default_errno_ret)?;
        let mut tables = Vec::new();
        for known in context.processor.architectures.iter().filter(|known| self.is_for(context.processor, known.name)) {
            // A system call that is newer than this build fails with ENOSYS. Applications then fall back to an older
            // call, which they would not do after EPERM.
            let unknown = if let Action::Errno(_) = otherwise { Action::Errno(ENOSYS) } else { otherwise };
            let mut calls: BTreeMap<u32, Vec<Rule>> = BTreeMap::new();
            for entry in &self.syscalls {
                if !entry.applies(context)? {
                    continue;
                }

                let rule = entry.rule()?;
                let is_restriction = !matches!(rule.action, Action::Allow | Action::Log);
                let must_know_names = otherwise == Action::Allow || (otherwise == Action::Log && is_restriction);
                for name in entry.names.iter().chain(Some(&entry.name).filter(|name| !name.is_empty())) {
                    match known.number(name) {
                        Some(number) => calls.entry(number).or_default().push(rule.clone()),
                        // If the default denies system calls, an unknown name does no harm. If the default allows them,
                        // a typo in a name would allow a call that the profile wants to restrict.
                        None if must_know_names && !is_system_call(name) => {
                            let wanted = "the name of a system call, the default lets all others through";
                            return Err(invalid("syscalls.names", name, wanted));
                        }
                        None => {}
                    }
                }
            }
            tables.push(Table { architecture: known.audit, calls, otherwise, newest: known.newest, unknown });
        }

        Ok(tables)
    }

    fn is_for(&self, processor: &Processor, architecture: &str) -> bool {
        let own_name = processor.architectures[0].name;
        // The native architecture is always included, because nothing could run without it.
        if architecture == own_name {
            return true;
        }
        if !self.arch_map.is_empty() {
            let own = self.arch_map.iter().find(|family| family.architecture == own_name);
            return own.is_some_and(|family| family.sub_architectures.iter().any(|sub| sub == architecture));
        }

        self.architectures.is_empty() || self.architectures.iter().any(|name| name == architecture)
    }
}

impl Entry {
    fn applies(&self, context: ProfileContext) -> Result<bool, ProfileError> {
        let has_capability = |name: &String| {
            let bit = capability_bit(name);
            let wanted = "the name of a capability such as CAP_SYS_ADMIN";
            let bit = bit.ok_or_else(|| invalid("caps", name, wanted))?;
            Ok(context.capabilities & bit != 0)
        };

        let new_enough = |version: &String| {
            let parts = version.split_once('.');
            let numbers = parts.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
            let min_version: (u32, u32) =
                numbers.ok_or_else(|| invalid("minKernel", version, "major.minor such as 4.8"))?;
            Ok::<bool, ProfileError>(context.kernel >= min_version)
        };

        let includes = &self.includes;
        let excludes = &self.excludes;
        for capability in &includes.caps {
            if !has_capability(capability)? {
                return Ok(false);
            }
        }

        for capability in &excludes.caps {
            if has_capability(capability)? {
                return Ok(false);
            }
        }

        let has_node_arch = |names: &[String]| names.iter().any(|name| name == context.processor.name);
        let right_kernel = includes.min_kernel.as_ref().map_or(Ok(true), new_enough)?;
        let wrong_kernel = excludes.min_kernel.as_ref().map_or(Ok(false), new_enough)?;
        Ok(right_kernel
            && !wrong_kernel
            && (includes.arches.is_empty() || has_node_arch(&includes.arches))
            && !has_node_arch(&excludes.arches))
    }

    fn rule(&self) -> Result<Rule, ProfileError> {
        must_have_number("syscalls.errno", &self.errno, self.errno_ret)?;
        let conditions = self.args.iter().map(condition).collect::<Result<_, _>>()?;
        Ok(Rule { conditions, action: action("syscalls.action", &self.action, self.errno_ret)? })
    }
}

fn condition(argument: &Argument) -> Result<Condition, ProfileError> {
    if argument.index > 5 {
        return Err(invalid("args.index", &argument.index.to_string(), "0 to 5"));
    }

    let plain = |comparison| Condition { argument: argument.index, comparison, value: argument.value };
    Ok(match argument.op.as_str() {
        "SCMP_CMP_NE" => plain(Comparison::NotEqual),
        "SCMP_CMP_LT" => plain(Comparison::Less),
        "SCMP_CMP_LE" => plain(Comparison::NotGreater),
        "SCMP_CMP_EQ" => plain(Comparison::Equal),
        "SCMP_CMP_GE" => plain(Comparison::NotLess),
        "SCMP_CMP_GT" => plain(Comparison::Greater),
        "SCMP_CMP_MASKED_EQ" => {
            Condition { value: argument.value_two, ..plain(Comparison::MaskedEqual(argument.value)) }
        }
        other => return Err(invalid("args.op", other, "SCMP_CMP_NE, LT, LE, EQ, GE, GT or MASKED_EQ")),
    })
}

/// Rejects an errno name (`EPERM`) without its number. Only the number is read, and the filter must not silently return
/// a different error from the one that the profile specifies.
fn must_have_number(field: &'static str, name: &str, number: Option<u16>) -> Result<(), ProfileError> {
    if name.is_empty() || number.is_some() {
        return Ok(());
    }
    Err(invalid(field, name, "its number beside it, as defaultErrnoRet or errnoRet"))
}

fn invalid(field: &'static str, value: &str, wanted: &'static str) -> ProfileError {
    ProfileError::InvalidValue { field, value: value.to_owned(), wanted }
}

fn action(field: &'static str, word: &str, number: Option<u16>) -> Result<Action, ProfileError> {
    Ok(match word {
        "SCMP_ACT_KILL" | "SCMP_ACT_KILL_THREAD" => Action::KillThread,
        "SCMP_ACT_KILL_PROCESS" => Action::KillProcess,
        "SCMP_ACT_TRAP" => Action::Trap,
        "SCMP_ACT_ERRNO" => Action::Errno(number.unwrap_or(EPERM)),
        "SCMP_ACT_TRACE" => Action::Trace(number.unwrap_or(EPERM)),
        "SCMP_ACT_LOG" => Action::Log,
        "SCMP_ACT_ALLOW" => Action::Allow,
        other => {
            let wanted = "SCMP_ACT_ALLOW, ERRNO, KILL, KILL_PROCESS, KILL_THREAD, TRAP, TRACE or LOG";
            return Err(invalid(field, other, wanted));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::super::architectures::AMD64;
    use super::*;

    const NONE: ProfileContext = ProfileContext { capabilities: 0, kernel: (6, 1), processor: &AMD64 };

    fn first(text: &str, context: ProfileContext) -> Result<Table, ProfileError> {
        let tables = Profile::parse(text.as_bytes())?.tables(context)?;
        Ok(tables.into_iter().next().expect("the node's own"))
    }

    fn rules(table: &Table, name: &str) -> Vec<Action> {
        let number = AMD64.architectures[0].number(name).expect("a system call");
        table.calls.get(&number).into_iter().flatten().map(|rule| rule.action).collect()
    }

    #[test]
    fn entries_apply_according_to_the_profile_context() {
        let text = r#"{
            "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": 1, "defaultErrno": "EPERM", "flags": null,
            "archMap": [{"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86", "SCMP_ARCH_X32"]},
                        {"architecture": "SCMP_ARCH_AARCH64", "subArchitectures": ["SCMP_ARCH_ARM"]},
                        {"architecture": "SCMP_ARCH_RISCV64", "subArchitectures": null}],
            "syscalls": [
                {"names": ["read", "no_such_call"], "action": "SCMP_ACT_ALLOW", "comment": "plain", "args": null},
                {"name": "write", "action": "SCMP_ACT_LOG"},
                {"names": ["chroot"], "action": "SCMP_ACT_ALLOW", "includes": {"caps": ["CAP_SYS_CHROOT"]}},
                {"names": ["chroot"], "action": "SCMP_ACT_ERRNO", "errnoRet": 38, "errno": "ENOSYS",
                 "excludes": {"caps": ["CAP_SYS_CHROOT"]}},
                {"names": ["ptrace"], "action": "SCMP_ACT_ALLOW", "includes": {"minKernel": "4.8"}},
                {"names": ["bpf"], "action": "SCMP_ACT_ALLOW", "includes": {"arches": ["s390x"]}},
                {"names": ["mount"], "action": "SCMP_ACT_ALLOW", "excludes": {"arches": ["amd64", "arm64"]}}
            ]}"#;
        let table = first(text, NONE).expect("a profile");
        let of = |name: &str| rules(&table, name);
        assert_eq!((of("read"), of("write")), (vec![Action::Allow], vec![Action::Log]));
        assert_eq!((of("chroot"), of("ptrace")), (vec![Action::Errno(38)], vec![Action::Allow]));
        assert_eq!((of("bpf"), of("mount")), (vec![], vec![]));
        assert_eq!((table.otherwise, table.unknown), (Action::Errno(1), Action::Errno(38)));

        let able =
            ProfileContext { capabilities: capability_bit("SYS_CHROOT").expect("known"), kernel: (4, 7), ..NONE };
        let table = first(text, able).expect("a profile");
        assert_eq!((rules(&table, "chroot"), rules(&table, "ptrace")), (vec![Action::Allow], vec![]));
        assert_eq!(Profile::parse(text.as_bytes()).expect("read").tables(NONE).expect("tables").len(), 2);
    }

    #[test]
    fn the_architecture_of_the_node_has_a_table_even_if_the_profile_omits_it() {
        let text = r#"{"defaultAction": "SCMP_ACT_ALLOW", "archMap": [{"architecture": "SCMP_ARCH_S390X"}]}"#;
        let table = first(text, NONE).expect("a table");
        assert_eq!(table.architecture, AMD64.architectures[0].audit);
    }

    #[test]
    fn unsupported_profile_content_is_rejected() {
        for (text, part) in [
            ("{", "EOF"),
            (r#"{"defaultAction": "SCMP_ACT_ALLOW", "listenerPath": "/x"}"#, "unknown field `listenerPath`"),
            (r#"{"defaultAction": "ALLOW"}"#, "defaultAction \"ALLOW\": want SCMP_ACT_ALLOW"),
            (r#"{"defaultAction": "SCMP_ACT_NOTIFY"}"#, "SCMP_ACT_NOTIFY"),
            (r#"{"defaultAction": "SCMP_ACT_ERRNO", "defaultErrno": "ENOSYS"}"#, "\"ENOSYS\": want its number"),
            (r#"{"defaultAction": "SCMP_ACT_ALLOW", "flags": ["SECCOMP_FILTER_FLAG_SPEC_ALLOW"]}"#, "flags"),
            (
                r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mout"], "action": "SCMP_ACT_ERRNO"}]}"#,
                "syscalls.names \"mout\"",
            ),
            (
                r#"{"defaultAction": "SCMP_ACT_LOG", "syscalls": [{"names": ["mout"], "action": "SCMP_ACT_ERRNO"}]}"#,
                "syscalls.names \"mout\"",
            ),
            (
                r#"{"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [{"names": ["read"], "action": "SCMP_ACT_ALLOW",
                    "args": [{"index": 6, "value": 1, "op": "SCMP_CMP_EQ"}]}]}"#,
                "args.index \"6\": want 0 to 5",
            ),
            (
                r#"{"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [{"names": ["read"], "action": "SCMP_ACT_ALLOW",
                    "args": [{"index": 0, "value": 1, "op": "="}]}]}"#,
                "args.op \"=\"",
            ),
            (
                r#"{"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [{"names": ["read"], "action": "SCMP_ACT_ALLOW",
                    "includes": {"caps": ["CAP_FLY"]}}]}"#,
                "caps \"CAP_FLY\"",
            ),
        ] {
            let error = first(text, NONE).expect_err(part).to_string();
            assert!(error.contains(part), "{part}: {error}");
        }
    }
}
