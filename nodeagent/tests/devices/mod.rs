//! Tests the node agent's device plugin support: pods get their devices despite restarts and failures.

mod plugin;

use std::fs;
use std::os::unix::fs::{FileTypeExt, symlink};

use minipod_nodeagent::devices::api::{ContainerResponse, DeviceSpec, Mount};
use minipod_podshim::cleanup;
use minipod_proto::v1::{EnvVar, Pod};
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use self::plugin::{Fault, Plugin, RESOURCE};
use crate::support::{Node, container, kill_9, on_a_node, scripts};

/// Prints the plugin's environment variable, and the devices that the container can read.
const SHOW: &str = "echo $IDS: $(for d in a b c; do head -c1 /dev/things/$d >/dev/null 2>&1 && echo $d; done)";
const GPUS: &str = "NVIDIA_VISIBLE_DEVICES";

fn device_files(ids: &[String]) -> ContainerResponse {
    let file = |id| DeviceSpec {
        container_path: format!("/dev/things/{id}"),
        host_path: "/dev/zero".into(),
        permissions: "rw".into(),
    };
    let envs = [("IDS".to_owned(), ids.concat())].into();
    ContainerResponse { envs, devices: ids.iter().map(file).collect(), ..ContainerResponse::default() }
}

/// Gives each container a limit of `count` devices.
fn wanting(count: u32, mut pod: Pod) -> Pod {
    let spec = pod.spec_mut();
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        container.resources.get_or_insert_default().limits.insert(RESOURCE.into(), count.to_string());
    }
    pod
}

fn app(uid: &str, count: u32, script: &str) -> Pod {
    wanting(count, scripts(uid, "Always", 0, &[("a:app", &format!("{script}; exec sleep 1000"))]))
}

async fn shown(node: &Node, uid: &str, attempt: u32) -> String {
    let line = || Some(node.log(uid, "app", attempt).lines().next()?.to_owned());
    node.api.wait_for("the pod's output", line, || format!("{:#?}", node.api.status(uid))).await
}

/// Waits until the node reports the device counts `wanted`, given as `ALLOCATABLE/CAPACITY`.
async fn until_offered(node: &Node, wanted: &str) {
    let offered = || {
        let status = node.api.latest_node_status()?;
        Some(format!("{}/{}", status.allocatable.get(RESOURCE)?, status.capacity.get(RESOURCE)?))
    };
    node.api.wait_for(wanted, || offered().filter(|it| it == wanted), || format!("{:?}", offered())).await;
}

async fn wait_event_message(node: &Node, uid: &str, text: &str) {
    let event_messages = || node.api.event_messages(uid, "Failed").concat();
    node.api.wait_for(text, || event_messages().find(text), event_messages).await;
}

#[test]
fn allocations_survive_restarts_of_container_plugin_agent_and_machine() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let plugin = Plugin::new(&node, false, device_files);
        plugin.set_healthy("bc");
        plugin.start();
        node.start(&[]);
        until_offered(&node, "2/3").await;
        let [first, second, third] = ["uid-holder", "uid-waiter", "uid-heir"];
        let containers = [("i:init", SHOW), ("a:app", &format!("{SHOW}; exec sleep 1000"))];
        node.api.put(wanting(2, scripts(first, "Always", 0, &containers))).await;
        assert_eq!(shown(&node, first, 0).await, "bc: b c");
        assert_eq!(node.log(first, "init", 0), "bc: b c\n");
        node.wait_running(first).await;

        // A container restarts without its plugin, and a new pod waits for it.
        plugin.stop();
        until_offered(&node, "0/3").await;
        node.end(Signal::SIGKILL);
        node.start(&[]);
        until_offered(&node, "0/0").await;
        kill_9(node.pid(first, "app"));
        assert_eq!(shown(&node, first, 1).await, "bc: b c");
        node.api.put(app(second, 2, SHOW)).await;
        wait_event_message(&node, second, "resource example.com/thing: its device plugin does not run").await;
        plugin.set_healthy("abc");
        plugin.start();
        wait_event_message(&node, second, "wants 2 of these devices, and the node has 1").await;
        node.api.delete(second, 0).await;
        node.wait_finished(second).await;
        node.wait(first, "the restart", |status| container(status, "app").restart_count == 1).await;
        assert_eq!(plugin.calls("Allocate"), 2);

        // After a reboot the agent requests the same devices again.
        node.end(Signal::SIGKILL);
        cleanup::clean_up(&node.run_dir().join("pods").join(first), &node.cgroup_root, first).expect("killed");
        fs::remove_dir_all(node.run_dir().join("pods")).expect("removed");
        node.start(&[]);
        assert_eq!(shown(&node, first, 2).await, "bc: b c");
        assert_eq!(plugin.calls("Allocate"), 4);

        // A corrupt checkpoint does not free a running pod's devices. The pod's termination does.
        node.end(Signal::SIGKILL);
        for name in ["devices.json", "devices.json.copy"] {
            fs::write(node.data_dir().join(name), "{").expect("damaged");
        }
        node.start(&[]);
        node.api.put(app(third, 3, SHOW)).await;
        wait_event_message(&node, third, "wants 3 of these devices, and the node has 1").await;
        node.api.delete(first, 0).await;
        assert_eq!(shown(&node, third, 0).await, "abc: a b c");
    });
}

#[test]
fn a_plugin_may_fail_hang_or_end_at_each_call() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let plugin = Plugin::new(&node, true, device_files);
        node.flags.push("--device-plugin-timeout-ms=1000".into());
        node.start(&[]);
        for fault in [Fault::Fail, Fault::Hang, Fault::End] {
            for method in ["GetDevicePluginOptions", "ListAndWatch"] {
                let before = plugin.calls(method);
                plugin.set_fault(method, Some(fault));
                plugin.start();
                node.api.wait_for(method, || (plugin.calls(method) > before).then_some(()), String::new).await;
            }

            plugin.set_fault("", None);
            plugin.start();
            until_offered(&node, "3/3").await;
            for method in ["GetPreferredAllocation", "Allocate", "PreStartContainer"] {
                let uid = format!("uid-{fault:?}-{method}").to_lowercase();
                plugin.set_fault(method, Some(fault));
                node.api.put(app(&uid, 2, SHOW)).await;
                let message = match fault {
                    Fault::Fail => format!("{method} of the device plugin failed: \"broken\""),
                    Fault::Hang => format!("has not responded to {method} within 1s"),
                    Fault::End => format!("{method} of the device plugin failed"),
                };
                wait_event_message(&node, &uid, &message).await;
                assert_eq!(node.log(&uid, "app", 0), "");

                plugin.set_fault(method, None);
                plugin.start();
                assert_eq!(shown(&node, &uid, 0).await, "bc: b c", "{uid}");

                node.api.delete(&uid, 0).await;
                node.wait_finished(&uid).await;
            }
        }
    });
}

/// The node's fake devices. The plugin grants access to the directory `dri`, and read-only access to `ro`.
const FAKE_DEVICES_DIR: &str = "/var/lib/kubelet/stand-ins";

fn directory_and_mounts(_: &[String]) -> ContainerResponse {
    let device = |name: &str, target: &str, permissions: &str| DeviceSpec {
        host_path: format!("{FAKE_DEVICES_DIR}/{name}"),
        container_path: target.into(),
        permissions: permissions.into(),
    };

    let mount = |host_path, target: &str| Mount { host_path, container_path: target.into(), read_only: true };
    ContainerResponse {
        devices: vec![device("dri", "/dev/dri", "rw"), device("ro", "", "r")],
        mounts: vec![
            mount(format!("{FAKE_DEVICES_DIR}/dri/by-path/pci"), "/dev/dri/by-path/pci"),
            mount(FAKE_DEVICES_DIR.into(), "all"),
            mount(format!("{FAKE_DEVICES_DIR}/missing"), "/all/dri/sub"),
            mount("/dev/urandom".into(), "/dev/random"),
        ],
        ..ContainerResponse::default()
    }
}

#[test]
fn a_granted_device_opens_on_each_path_and_no_other_does() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let plugin = Plugin::new(&node, false, directory_and_mounts);
        let dir = node.data_dir().join(&FAKE_DEVICES_DIR[1..]);
        for name in ["dri/by-path", "dri/sub"] {
            fs::create_dir_all(dir.join(name)).expect("a directory");
        }
        for (name, minor) in [("dri/render", 5), ("dri/sub/card", 7), ("ro", 3), ("other", 8)] {
            mknod(&dir.join(name), SFlag::S_IFCHR, Mode::S_IRWXU, makedev(1, minor)).expect("a device file");
        }
        symlink("../render", dir.join("dri/by-path/pci")).expect("a link");
        plugin.start();
        node.start(&[]);
        until_offered(&node, "3/3").await;
        let script = format!(
            "exec 2>/dev/null; echo $(for d in /dev/dri/render /dev/dri/sub/card /dev/dri/by-path/pci /dev/random \
             /all/dri/by-path/pci {FAKE_DEVICES_DIR}/ro /all/ro /all/other; do \
             (: <>$d && echo rw) || (: <$d && echo r) || echo no; done; ls /all/dri/sub)"
        );
        node.api.put(app("uid-paths", 1, &script)).await;
        assert_eq!(shown(&node, "uid-paths", 0).await, "rw rw rw rw rw r r no");

        let mut privileged = app("uid-all-devices", 1, "true");
        privileged.spec_mut().containers[0].security_context.get_or_insert_default().privileged = Some(true);
        node.api.put(privileged).await;
        for uid in ["uid-paths", "uid-all-devices"] {
            node.wait_running(uid).await;
            for dir in ["dev", "dev/dri"].map(|dir| format!("/proc/{}/root/{dir}", node.pid(uid, "app"))) {
                for entry in fs::read_dir(dir).expect("a directory").flatten() {
                    let kinds = [entry.file_type(), entry.metadata().map(|it| it.file_type())];
                    let [listed, real] = kinds.map(|it| it.map(|it| (it.is_char_device(), it.is_block_device())).ok());
                    assert_eq!(listed, real, "{entry:?} of {uid}");
                }
            }
        }
    });
}

const NVIDIA_SPEC: &str = r#"
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
  - {name: a, containerEdits: {env: [IDS=a], deviceNodes: [{path: /dev/things/a, hostPath: /dev/zero}]}}
  - {name: all, containerEdits: {env: [IDS=all], deviceNodes: [{path: /dev/things/b, type: c, major: 1, minor: 5}]}}
containerEdits:
  additionalGids: [44]
  mounts: [{hostPath: DIR/driver, containerPath: /opt/driver.1, options: [ro, nosuid, nodev, bind]}]
  hooks:
    - hookName: createContainer
      path: /bin/sh
      args:
        - sh
        - -ec
        - |
          value() { sed -n "s/.*\"$1\":\"\([^\"]*\).*/\1/p"; }
          bundle=$(value bundle)
          root=$(value path < $bundle/config.json)
          ln -s driver.1 ${root:?}/opt/driver
"#;

#[test]
fn only_the_plugin_selects_cdi_devices() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        let dir = node.data_dir();
        fs::write(dir.join("nvidia.yaml"), NVIDIA_SPEC.replace("DIR", &dir.to_string_lossy())).expect("a spec");
        fs::write(dir.join("driver"), "driver").expect("a file");
        node.flags.push(format!("--cdi-spec-dirs={}", dir.display()));

        let plugin = Plugin::new(&node, false, |ids| ContainerResponse {
            envs: [(GPUS.to_owned(), ids.join(","))].into(),
            ..ContainerResponse::default()
        });
        plugin.start();
        node.start(&[]);
        until_offered(&node, "3/3").await;

        let script = format!("{SHOW} $(cat /opt/driver 2>/dev/null) $(id -G | grep -ow 44)");
        for (uid, count, is_privileged, wanted) in [
            ("uid-no-gpu", 0, false, ":"),
            ("uid-one-gpu", 1, false, "a: a driver 44"),
            ("uid-gpu-plugin", 0, true, "all: b driver 44"),
        ] {
            let mut pod = app(uid, count, &script);
            pod.metadata.get_or_insert_default().annotations.insert("cdi.k8s.io/a".into(), "nvidia.com/gpu=all".into());
            pod.spec_mut().additions.get_or_insert_default().runtime_handler = "nvidia".into();
            let app = &mut pod.spec_mut().containers[0];
            app.env.push(EnvVar { name: GPUS.into(), value: "all".into(), ..EnvVar::default() });
            app.security_context.get_or_insert_default().privileged = Some(is_privileged);
            node.api.put(pod).await;
            assert_eq!(shown(&node, uid, 0).await, wanted);
        }

        node.api.put(app("uid-unknown-gpu", 1, SHOW)).await;
        wait_event_message(&node, "uid-unknown-gpu", "CDI device \"nvidia.com/gpu=b\": no spec in").await;
    });
}
