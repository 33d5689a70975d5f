//! Tests `minictl backup recover` as described in docs/guides/restore.md. A fresh machine takes the name of a dead one,
//! and a second one has survived.

use std::fs;

use crate::machine::{Machine, Network};
use crate::switch_off;
use crate::unpacked::{self, installed};

const PAGE: &str = include_str!("../../../docs/guides/restore.md");
const LOAD: &str = "minictl image load images/busybox.oci.tar";
/// An image that is loaded only onto specific nodes is not backed up.
const OWN_IMAGE: &str = "--name minipod.local/own --node one --node two";

#[test]
fn one_command_recovers_a_cluster() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let old = installed(&network, "one", 1);
    let mut two = installed(&network, "two", 2);
    let [complete, partial] = back_up(&old, &mut two);
    old.run("systemctl stop minipod-apiserver");
    let new = installed(&network, "one", 3);
    for path in ["/mnt/backups", "/root/password.txt"] {
        fs::rename(old.path(&path.replace("backups", "old")), new.path(path)).expect("moved");
    }
    drop(old);

    let recover = PAGE.lines().find(|line| line.starts_with("$ minictl backup recover")).expect("the command");
    let recover = recover.trim_start_matches("$ ");
    let fetched = new.run(&format!("{} 2>&1", recover.replace("recover", "fetch store.db")));
    assert!(fetched.contains(&format!("backup {complete} of")) && fetched.contains(&partial), "{fetched}");
    let refusal = new.try_run(recover).expect_err("nobody can answer");
    assert!(refusal.contains("the old cluster may still run"), "{refusal}");
    new.run(&format!(
        "{recover} --yes --wait-for two >said 2>&1 &
         until grep -qs 'waiting for node two' said; do kill -0 $! || {{ cat said; exit 1; }}; sleep 0.2; done; kill $!"
    ));
    new.run("grep 'image minipod.local/busybox:latest restored' said");

    // One volume fits only on machine `two`, and its data there is lost.
    two.boot();
    two.run("systemctl stop minipod-nodeagent; rm -r /var/lib/minipod/claims/default_erased_*");
    two.run(&format!("minictl join {}", new.run("minictl token create")));
    let failure = new.try_run(&format!("{recover} --yes --wait-for two")).expect_err("an image is missing");
    assert!(failure.contains("the image minipod.local/own is missing on node one"), "{failure}");
    assert!(failure.contains("error: the cluster runs, but"), "{failure}");
    new.run(&format!("{LOAD} {OWN_IMAGE}; minictl wait pod/dead --for=condition=Ready --timeout=2m"));
    let output = Vec::from_iter(new.run(&format!("{recover} --yes")).split_whitespace()).join(" ");
    for (claim, row, content) in [
        ("dead", format!("restored one {partial}"), "second\n"),
        ("erased", format!("restored two {complete}"), "first\n"),
        ("alive", "kept two -".to_owned(), "second\n"),
    ] {
        assert!(output.contains(&format!("default {claim} {row}")), "{output}");
        assert_eq!(new.run(&format!("minictl exec {claim} -- cat /data/note")), content, "{claim}");
    }
    new.run("minictl backup create --cluster; grep MINIPOD_IPV6 /etc/minipod/apiserver.env");
}

/// Has a schedule that retains one backup create two, the second while `two` is off. In the backed-up datastores, the
/// schedule is still due. Returns both backup names.
fn back_up(one: &Machine, two: &mut Machine) -> [String; 2] {
    one.run("minictl init; mkdir /mnt/old");
    two.run(&format!("minictl join {}", one.run("minictl token create")));
    one.run(&format!("{LOAD} {OWN_IMAGE}; {LOAD}"));
    one.run("minictl label node one disk=first; minictl label node two disk=second");
    for (name, disk, image) in
        [("dead", "first", "own"), ("alive", "second", "busybox"), ("erased", "second", "busybox")]
    {
        one.run(&format!(
            "minictl apply -f - <<END
{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}},
  spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}}}
---
{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{nodeSelector: {{disk: {disk}}},
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}],
  containers: [{{name: app, image: minipod.local/{image}, imagePullPolicy: Never,
    command: [sh, -c, 'trap exit TERM; sleep 1d & wait'], volumeMounts: [{{name: data, mountPath: /data}}]}}]}}}}
END"
        ));
    }

    let write = "for pod in dead alive erased; do minictl exec $pod -- sh -c 'echo NOTE >/data/note'; done";
    one.run("minictl wait pod/dead pod/alive pod/erased --for=condition=Ready --timeout=2m");
    one.run(&write.replace("NOTE", "first"));
    one.run(
        "minictl backup destination nas --directory one:/mnt/old; minictl backup password --cluster >password.txt
         minictl backup create nightly --cluster --schedule '0 3 1 1 *' --keep 1",
    );

    let complete = run_schedule(one, "Succeeded", "lastBackup");
    one.run(&write.replace("NOTE", "second"));
    switch_off(two, "poweroff");
    [complete, run_schedule(one, "Failed", "unfinished")]
}

/// Makes the backup plan due, waits for a phase, and returns a field of its status.
fn run_schedule(machine: &Machine, phase: &str, field: &str) -> String {
    let plan = "clusterbackupplan/nightly";
    machine.until(&format!("minictl get {plan} -o jsonpath={{.status.dueAt}} | grep ."));
    let name = machine.run(&format!(
        "minictl get {plan} -o json | sed -E \"/dueAt/s/[0-9-]+T[0-9:]+Z/$(date -u +%FT%TZ)/\" |
           tools/kubectl --kubeconfig /var/lib/minipod/store/pki/admin.conf replace -f - \
             --raw /apis/minipod.dev/v1/clusterbackupplans/nightly/status >&2
         minictl wait {plan} --for=jsonpath={{.status.phase}}={phase} --timeout=2m >&2
         minictl get {plan} -o jsonpath={{.status.{field}}}"
    ));
    name.trim().to_owned()
}

const PROJECT: &str = r#"services:
  app:
    image: minipod.local/busybox
    command: [sh, -c, "trap exit TERM; sleep 1d & wait"]
    environment: [WORD]
    deploy: {update_config: {monitor: 1s}}
    volumes: ["./data:/data"]
    secrets: [key]
secrets: {key: {file: key}}
x-minipod:
  backup: {destination: nas, schedule: "0 3 1 1 *"}
"#;

mod long {
    use super::*;

    #[test]
    fn one_command_recovers_a_compose_project_from_its_own_backups() {
        let downloads = unpacked::downloads();
        let network = Network::new(downloads.path());
        let old = installed(&network, "old", 1);
        old.run(&format!("minictl init; {LOAD}; mkdir -p /mnt/old /srv/shop/data"));
        old.write("/srv/shop/compose.yaml", PROJECT);
        old.run(
            "minictl backup destination nas --directory old:/mnt/old; minictl backup password --cluster >password.txt
             cd /srv/shop; echo WORD=one >.env; echo sesame >key; echo rows >data/rows
             minictl compose up; minictl backup create -n shop; systemctl stop minipod-apiserver",
        );

        let new = installed(&network, "new", 2);
        for path in ["/mnt/backups", "/root/password.txt"] {
            fs::rename(old.path(&path.replace("backups", "old")), new.path(path)).expect("moved");
        }
        drop(old);

        let recover = "minictl backup recover --directory /mnt/backups --yes --password-file";
        new.try_run(&format!("echo wrong >wrong.txt; {recover} wrong.txt")).expect_err("a wrong password");
        new.run("test ! -e /var/lib/minipod/store/pki && test ! -e /srv/shop");

        // Only a cluster backup has loaded images.
        let failure = new.try_run(&format!("{recover} password.txt --timeout 30s")).expect_err("an image is missing");
        assert!(failure.contains("the project is in /srv/shop"), "{failure}");
        new.run(&format!("{LOAD}; {recover} password.txt; minictl backup create --to nas -n shop"));

        let edit = "cd /srv/shop; sed -i s/one/two/ .env; minictl compose up >&2";
        let seen = new
            .run(&format!("{edit}; minictl compose exec -T app sh -c 'echo $WORD; cat /data/rows /run/secrets/key'"));
        assert_eq!(seen, "two\nrows\nsesame\n");
    }

    /// Runs `$1` until it prints a line that no earlier run has printed, apart from numbers. It then kills minictl and
    /// the main process of the unit `$2`, if one is named, and prints that line. Without such a line, it prints nothing.
    const KILL_AT_NEXT_STEP: &str = r#"kill_at_next_step() {
        echo >>seen
        exec 3< <(exec $1 2>&1); command=$!
        while read -r line <&3 && grep -qxF -- "${line//[0-9]/}" seen; do :; done
        [ -n "$line" ] || return 0

        kill -KILL $command 2>/dev/null || true
        if [ -n "$2" ] && systemctl is-active --quiet $2; then
            systemctl kill --kill-whom=main --signal=KILL $2
            systemctl restart $2
            until minictl get nodes >/dev/null 2>&1; do sleep 0.5; done
        fi
        echo "${line//[0-9]/}" | tee -a seen
    }"#;

    #[test]
    fn a_recovery_survives_kills_and_refuses_foreign_backups() {
        let downloads = unpacked::downloads();
        let network = Network::new(downloads.path());
        let old = installed(&network, "old", 1);
        old.write("/srv/shop/compose.yaml", &PROJECT.replace("minipod.local/busybox", "nginx"));
        old.run(
            "minictl init; mkdir -p /mnt/{backups,foreign,photos} /srv/shop/data; echo sunset >/mnt/photos/config
             minictl backup destination nas --directory old:/mnt/backups
             minictl backup password --cluster >/mnt/password.txt
             cd /srv/shop; echo WORD=one >.env; echo sesame >key; echo rows >data/rows
             minictl compose up; minictl backup create -n shop
             minictl backup destination other --directory old:/mnt/foreign; minictl backup create -n shop --to other
             systemctl stop minipod-apiserver",
        );
        let saved = crate::machine::temporary();
        fs::rename(old.path("/mnt"), saved.path().join("mnt")).expect("moved");
        drop(old);

        let recover = "minictl backup recover --yes --password-file /mnt/password.txt --directory";
        for victim in ["", "minipod-apiserver", "minipod-nodeagent"] {
            let new = installed(&network, "new", 2);
            let mut copy = std::process::Command::new("cp");
            assert!(copy.arg("-a").arg(saved.path().join("mnt")).arg(new.path("/")).status().expect("cp").success());

            for (directory, reason) in [("foreign", "the password is wrong"), ("photos", "has no backups")] {
                let refusal = new.try_run(&format!("{recover} /mnt/{directory}")).expect_err(directory);
                assert!(refusal.contains(reason), "{refusal}");
                new.run("test ! -e /var/lib/minipod/store/pki && test ! -e /srv/shop");
            }

            let round = format!("{KILL_AT_NEXT_STEP}; kill_at_next_step '{recover} /mnt/backups' '{victim}'");
            let rounds = std::iter::repeat_with(|| new.run(&round));
            let steps: String = rounds.take_while(|step| !step.is_empty()).collect();
            eprintln!("killed minictl and {victim:?} after:\n{steps}");
            assert!(steps.contains("deployment/app"), "{steps}");

            new.run(&format!("{recover} /mnt/backups"));
            let read = "read rows </data/rows; read key </run/secrets/key; echo $WORD $rows $key";
            let seen =
                new.run(&format!("cd /srv/shop; minictl compose up >&2; minictl compose exec -T app sh -c '{read}'"));
            assert_eq!(seen, "one rows sesame\n");
        }
    }
}
