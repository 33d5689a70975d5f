//! Follows a directory through `minictl volume import` and `export`, as an administrator and as a tenant.

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

const SETUP: &str = r#"set -e
minictl create namespace team
minictl label namespace team pod-security.kubernetes.io/enforce=baseline
minictl create rolebinding edit -n team --clusterrole edit --user anna
minictl create rolebinding view -n team --clusterrole view --user victor
mkdir -p source/empty foreign; echo theirs >foreign/file; ln -s source link
cd source
head -c 1M /dev/urandom >large; echo one >rows; echo old >old; ln rows hard; ln -s /etc/passwd outward
truncate -s 1G sparse; touch setuid; python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("socket")'
chown -hR 999:998 .; chmod 700 .; chmod 4755 setuid"#;

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {terminationGracePeriodSeconds: 0,
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}], containers: [{name: app,
  image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '1000'],
  volumeMounts: [{name: data, mountPath: /data}]}]}}";

/// Stands for Docker. It has one volume, and the containers in `containers.json`.
const ENGINE: &str = r#"#!/bin/sh
case "$1 $2" in
  "volume ls" | "container ls") echo one ;;
  "volume inspect") echo '[{"Name": "shop_db", "Driver": "local", "Mountpoint": "'$PWD/volume'"}]' ;;
  "container inspect") cat containers.json ;;
  *) exit 1 ;;
esac
"#;

const PROJECT: &str = "{name: shop, volumes: {db: {}}, services: {db: {image: minipod.local/busybox,
  command: [sleep, '1000'], stop_grace_period: 0s, volumes: ['db:/db', './files:/files']}}}";

fn listing(shell: &Shell, directory: &str) -> String {
    shell.output_of(&format!(
        "cd {directory}; find . ! -type d -printf '%p %y %U:%G %m %s %n %T@ %l\\n' -o -printf '%p %U:%G %m\\n' | sort; \
         cat large rows | md5sum; du -k sparse"
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_and_exports_are_repeatable_and_lose_nothing() {
    let cluster = Cluster::start(&[("a", "8Gi"), ("b", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("pod.yaml", POD);
    shell.output_of(SETUP);
    let volume = |words: &str| shell.output_of(&format!("minictl volume {words} 2>&1"));
    let assert_refused = |words: &str, reason: &str| {
        let failure = shell.run(&format!("minictl volume {words}")).expect_err(words);
        assert!(failure.contains(reason), "{failure}");
    };

    // No pod starts on an early pass, and the later passes send only the changes.
    volume("import data --from source --node b --live");
    shell.output_of("minictl apply -f pod.yaml");
    cluster.until_unschedulable("app", "waits for its").await;
    assert_refused("export data --to early", "no complete data");
    shell.output_of("minictl delete pod app; rm source/old; echo two >>source/rows");
    assert!(volume("import data --from source").contains("to node b: 7 files with 1.0MiB, of which 8B were sent"));
    shell.output_of("echo three >>source/rows");
    assert!(volume("import data --from source").contains("of which 14B were sent"));

    let original = listing(&shell, "source");
    volume("export data --to a:$PWD/copy");
    assert_eq!(listing(&shell, "copy"), original);

    // An empty or another directory at the same path is another source.
    shell.output_of("mv source away; mkdir source");
    assert_refused("import data --from source", "--replace");
    shell.output_of("touch source/other");
    assert_refused("import data --from source", "--replace");
    volume("import other --from a:$PWD/source");
    shell.output_of("rm source/other");
    assert_refused("import other --from a:$PWD/source", "--replace");
    shell.output_of("minictl delete pvc other; rmdir source; mv away source");

    // What a pod has written is replaced only on request, and comes back.
    shell.output_of("minictl apply -f pod.yaml; minictl wait pod/app --for=condition=Ready");
    shell.output_of("minictl exec app -- sh -c 'echo four >>/data/rows'");
    assert_refused("import data --from source --replace", "pod app uses PVC data");
    assert_refused("export data --to copy", "pod app uses PVC data");
    shell.output_of("minictl delete pod app");
    assert_refused("import data --from source", "--replace");
    assert!(volume("import data --from a:$PWD/source --replace").contains("minictl volume undo data"));
    volume("export data --to a:$PWD/copy");
    assert_eq!(listing(&shell, "copy"), original);
    volume("undo data");

    assert_refused("export data --to foreign", "has other data");
    volume("export data --to foreign --replace");
    assert_eq!(shell.output_of("tail -qn 1 foreign/rows foreign.replaced-*/file"), "four\ntheirs\n");
    assert_eq!(listing(&shell, "source"), original);

    assert_refused("import other --from a:$PWD/link", "symbolic link");
    assert_refused("import data --from a:$PWD/link", "symbolic link");
    assert_eq!(shell.output_of("minictl get pvc -o 'jsonpath={.items[*].metadata.name}'").trim(), "data");
    assert_refused("export data --to a:$PWD/link/empty", "symbolic link");

    // A tenant reaches no path of a node, and creates no setuid file.
    assert_refused("--as anna -n team import own --from a:$PWD/source", "may not mount");
    assert!(volume("--as anna -n team import own --from source").contains("were left out (entries: 1)"));
    assert_refused("--as anna -n team export own --to a:$PWD/stolen", "may not mount");
    assert_refused("--as anna export data --to stolen", "anna");
    assert_refused("--as victor -n team export own --to stolen", "victor");
    volume("--as anna -n team export own --to own");
    assert_eq!(shell.output_of("stat -c %u:%a own own/setuid"), "999:700\n999:755\n");

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn compose_imports_dockers_volumes_and_shares_no_data_with_its_containers() {
    let cluster = Cluster::start(&[("a", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("engine", ENGINE);
    shell.save("compose.yaml", PROJECT);
    shell.output_of("chmod +x engine; mkdir volume files; echo early >volume/rows");

    let compose = |words: &str| shell.run(&format!("MINIPOD_ENGINE=$PWD/engine minictl compose {words} 2>&1"));
    let assert_says = |words: &str, succeeds: bool, wanted: &str| {
        let result = compose(words);
        let (Ok(printed) | Err(printed)) = &result;
        assert!(result.is_ok() == succeeds && printed.contains(wanted), "{words}: {result:?}");
        printed.clone()
    };
    let run_container = |directory: &str| {
        let source = shell.output_of(&format!("realpath {directory}"));
        let mounts = [serde_json::json!({"Source": source.trim(), "RW": true})];
        let container = serde_json::json!([{"Name": "/old", "State": {"Running": true}, "Mounts": mounts}]);
        shell.save("containers.json", &container.to_string());
    };

    run_container("volume");
    assert_says("up --dry-run", true, "the volume db starts empty, although Docker has its data in shop_db");
    assert_says("up --dry-run --import-volumes", true, "will refuse as long as Docker still runs old");
    let refusal = assert_says("up --import-volumes", false, "Docker still runs old with the volume shop_db");
    let early_pass = refusal.lines().find_map(|line| line.split_once("ahead: ")).expect(&refusal).1;
    shell.output_of(&format!("{early_pass} --engine $PWD/engine"));

    shell.output_of("echo [] >containers.json; echo late >>volume/rows");
    assert_says("up", false, "the PVC db lacks its data");
    assert_says("up --import-volumes", true, "shop_db imported into the PVC db");
    assert_says("exec -T db sh -c 'touch /files/new; cat /db/rows'", true, "early\nlate\n");
    shell.output_of("test -e files/new");
    assert_says("up --import-volumes", true, "the volume db exists already");

    // The user has gone back to Docker.
    assert_says("stop", true, "stopped");
    run_container("files");
    for command in ["up", "start", "restart"] {
        assert_says(command, false, "Docker still runs old");
    }
    assert_says("start --share-with-docker", true, "started");

    let labels = serde_json::json!({"Labels": {"com.docker.compose.project": "shop"}});
    let mounts = serde_json::json!([{"Name": "shop_db", "RW": true}]);
    let own = serde_json::json!([{"Name": "/own", "State": {"Running": true}, "Config": labels, "Mounts": mounts}]);
    shell.save("containers.json", &own.to_string());
    assert_says("up", true, "Docker runs own of this project");

    let typo = shell.run("minictl volume export db -n shop --to docker:shop-db --replace --engine $PWD/engine");
    assert!(typo.as_ref().is_err_and(|error| error.contains("no Docker volume")), "{typo:?}");

    cluster.local.stop().expect("taken down");
}
