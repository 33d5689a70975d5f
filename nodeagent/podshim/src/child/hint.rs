//! Explains why the kernel cannot execute a container's command. The errno alone is often unclear: for a script without
//! a shebang line, users only see "Exec format error".

use std::ffi::{CStr, CString, OsStr};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::unistd::{AccessFlags, SysconfVar, access, sysconf};

/// The hint for an executable that exists while its loader or interpreter does not. The kernel reports that as a
/// missing file.
const NO_INTERPRETER: &str = "the file is there, but not its loader, or not the interpreter that its first line names \
                              (a carriage return at the end belongs to the name)";
/// The maximum size of an argument or environment variable, in pages (`MAX_ARG_STRLEN` of execve(2)).
const MAX_TEXT_PAGES: usize = 32;
/// CPU architectures: the machine number in ELF files (elf.h), and the name that `uname -m` prints.
const MACHINES: [(u16, &str); 7] =
    [(3, "i686"), (21, "ppc64le"), (22, "s390x"), (40, "arm"), (62, "x86_64"), (183, "aarch64"), (243, "riscv64")];

/// Explains why `file` could not be executed, if the cause is known.
pub fn explain(errno: Errno, file: &CStr, (argv, env): (&[CString], &[CString])) -> Option<String> {
    let path = Path::new(OsStr::from_bytes(file.to_bytes()));
    match errno {
        Errno::ENOENT if exists(file) => Some(NO_INTERPRETER.to_owned()),
        Errno::ENOEXEC => {
            let mut head = Vec::new();
            // Reading fails if this process may execute the file but not read it.
            std::fs::File::open(path).ok()?.take(20).read_to_end(&mut head).ok()?;
            not_a_program(&head, std::env::consts::ARCH)
        }
        Errno::EACCES => {
            let meta = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
            let mode = meta.permissions().mode() & 0o7777;
            (mode & 0o111 == 0).then(|| {
                format!(
                    "its mode is {mode:04o}, which lets nobody run it (of a ConfigMap's file: set defaultMode: 0755)"
                )
            })
        }
        Errno::E2BIG => {
            let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten();
            let page_bytes = page_bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(4096);
            Some(too_long(argv, env, MAX_TEXT_PAGES * page_bytes))
        }
        _ => None,
    }
}

/// Whether the file exists.
pub fn exists(file: &CStr) -> bool {
    access(file, AccessFlags::F_OK).is_ok()
}

/// An explanation based on the file's first bytes and the node's CPU architecture.
fn not_a_program(head: &[u8], node_machine: &str) -> Option<String> {
    let script = "a script's first line names its interpreter, as in #!/bin/sh";
    match head {
        [] => Some("the file is empty".to_owned()),
        [0x7f, b'E', b'L', b'F', ..] => {
            let number = u16::from_le_bytes([*head.get(18)?, *head.get(19)?]);
            let machine = MACHINES.iter().find(|(known, _)| *known == number).map(|(_, name)| *name)?;
            (machine != node_machine).then(|| format!("it is a program for {machine}, and this node is {node_machine}"))
        }
        [0xef, 0xbb, 0xbf, b'#', b'!', ..] => {
            Some("a byte order mark stands before #!: save the script without one".to_owned())
        }
        [b'#', b'!', ..] => None,
        _ => Some(format!("the file does not begin with #!: {script}")),
    }
}

/// Explains E2BIG: reports the argument or environment variable that is longer than `max_bytes`, with its size. If none
/// is that long, reports the total size of all arguments and variables.
fn too_long(argv: &[CString], env: &[CString], max_bytes: usize) -> String {
    let bytes = |text: &CString| text.as_bytes_with_nul().len();
    let limit = format!("the kernel takes at most {} KiB for one", max_bytes >> 10);
    if let Some(pair) = env.iter().find(|pair| bytes(pair) > max_bytes) {
        let name = pair.to_bytes().split(|byte| *byte == b'=').next().unwrap_or_default();
        let value_bytes = bytes(pair).saturating_sub(name.len() + 2);
        let name = String::from_utf8_lossy(name);
        return format!("the environment variable {name} has {value_bytes} bytes, and {limit}");
    }

    if let Some((number, text)) = argv.iter().enumerate().find(|(_, text)| bytes(text) > max_bytes) {
        return format!("argument {number} has {} bytes, and {limit}", bytes(text) - 1);
    }

    let all: usize = argv.iter().chain(env).map(bytes).sum();
    format!(
        "{} arguments and {} environment variables have {all} bytes together, and the kernel takes at most a quarter of the \
         stack's limit (RLIMIT_STACK)",
        argv.len(),
        env.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_a_non_executable_file_gives_its_type() {
        let elf = |machine: u8| {
            let mut head = b"\x7fELF".to_vec();
            head.resize(18, 0);
            head.extend([machine, 0]);
            head
        };

        for (head, wanted) in [
            (b"echo plain runs\n".to_vec(), Some("#!/bin/sh")),
            (b"\n#!/bin/sh\n".to_vec(), Some("#!/bin/sh")),
            (b"\xef\xbb\xbf#!/bin/sh\n".to_vec(), Some("byte order mark")),
            (b"#!/bin/sh\n".to_vec(), None),
            (Vec::new(), Some("empty")),
            (elf(183), Some("for aarch64, and this node is x86_64")),
            (elf(62), None),
            (elf(250), None),
            (b"\x7fELF".to_vec(), None),
        ] {
            let message = not_a_program(&head, "x86_64");
            let is_right = match (&message, wanted) {
                (Some(message), Some(wanted)) => message.contains(wanted),
                (message, wanted) => message.is_none() && wanted.is_none(),
            };
            assert!(is_right, "{head:?}: {message:?}");
        }
    }

    #[test]
    fn an_oversized_exec_input_is_reported_with_its_size() {
        let texts = |texts: &[&str]| -> Vec<CString> {
            texts.iter().map(|text| CString::new(*text).expect("no NUL")).collect()
        };
        let long = "x".repeat(2048);
        for (argv, env, wanted) in [
            (
                &["a"][..],
                &["A=b", &*format!("BIG={long}")][..],
                "variable BIG has 2048 bytes, and the kernel takes at most 1 KiB",
            ),
            (&["a", &*long], &["A=b"], "argument 1 has 2048 bytes"),
            (&["a", "b"], &["A=b"], "2 arguments and 1 environment variables have 8 bytes together"),
        ] {
            let message = too_long(&texts(argv), &texts(env), 1024);
            assert!(message.contains(wanted), "{message}");
        }
    }
}
