//! Tests of host devices and OCI hooks in unprivileged containers.

use std::fs;
use std::os::unix::fs::MetadataExt;

use minipod_podshim::protocol::{Capabilities, ContainerSpec, Device, DeviceNumber, Hook, IdRange, SandboxSpec};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use crate::support::Pod;

/// CHOWN, DAC_OVERRIDE, FOWNER and MKNOD, which containers have by default.
const FILE_CAPABILITIES: u64 = 1 | 1 << 1 | 1 << 3 | 1 << 27;

fn device(host_path: &str, container_path: &str, permissions: &str) -> Device {
    Device {
        host_path: host_path.into(),
        container_path: container_path.into(),
        permissions: permissions.into(),
        ..Device::default()
    }
}

#[test]
fn a_container_opens_its_devices_as_permitted() {
    for users in [None, Some(IdRange { first: 0x7200_0000, count: 65_536 })] {
        let mut pod = Pod::with(SandboxSpec { users, ..SandboxSpec::default() });
        let zero = format!("{}/zero", pod.dir.path().display());
        mknod(zero.as_str(), SFlag::S_IFCHR, Mode::S_IRUSR | Mode::S_IWUSR, makedev(1, 5)).expect("a device file");
        let script = "exec 2>/dev/null; stat -c '%F %t:%T %a %u:%g' /dev/a/rw /disk; mknod /dev/made c 1 5
            for d in /dev/a/rw /dev/ro /dev/made; do
                chown 0:0 $d; chmod 666 $d; head -c1 $d >/dev/null && echo reads $d
                test -c $d && echo >$d && echo writes $d
            done";
        // The major number 60 is for local use, so no driver has it.
        let number = Some(DeviceNumber { is_block: true, major: 60, minor: 1 });
        let disk = Device { number, mode: Some(0o660), gid: Some(6), ..device("", "/disk", "") };
        let devices = vec![device(&zero, "/dev/a/rw", "rwm"), device(&zero, "/dev/ro", "r"), disk];
        let caps = Capabilities {
            bounding: FILE_CAPABILITIES,
            permitted: FILE_CAPABILITIES,
            effective: FILE_CAPABILITIES,
            ..Capabilities::default()
        };
        let (_, output) = pod.run_spec(ContainerSpec { devices, capabilities: Some(caps), ..pod.spec("a", script) });
        let files = "character special file 1:5 600 0:0\nblock special file 3c:1 660 0:6";
        assert_eq!(output, format!("{files}\nreads /dev/a/rw\nwrites /dev/a/rw\nreads /dev/ro\n"), "{users:?}");
        assert_eq!(fs::metadata(&zero).expect("the node's file").mode() & 0o777, 0o600);

        let devices = vec![device("/", "/dev/a", "rw")];
        let refused = pod.try_start(ContainerSpec { devices, ..pod.spec("b", "true") }).expect_err("no device");
        assert_eq!(refused.detail, "it is not a device file");
    }
}

#[test]
fn hooks_prepare_the_root_or_fail_the_start() {
    let mut pod = Pod::new();
    let with_hook = |spec: ContainerSpec, script: &str, timeout_ms| {
        let env = vec![format!("ROOT={}", spec.root.as_ref().expect("a root").target)];
        let args = ["sh", "-c", script].map(String::from).into();
        ContainerSpec {
            hooks: vec![Hook { path: "/bin/sh".into(), args, env, input: "state\n".into(), timeout_ms }],
            ..spec
        }
    };
    let (_, output) = pod.run_spec(with_hook(pod.spec("a", "cat /dev/note"), "cat >${ROOT:?}/dev/note", None));
    assert_eq!(output, "state\n");

    let refused = pod.try_start(with_hook(pod.spec("b", "true"), "echo no >&2; exit 3", None)).expect_err("it fails");
    assert_eq!(refused.detail, "exit status: 3; its output: \"no\"");
    let refused = pod.try_start(with_hook(pod.spec("c", "true"), "sleep 1000", Some(50))).expect_err("it hangs");
    assert!(refused.detail.starts_with("it has not ended after 50ms"), "{refused:?}");
}
