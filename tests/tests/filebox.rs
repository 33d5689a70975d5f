//! Runs the reference app as docs/guides/example-app.md does, restarts its parts under writes, and checks its data.

use std::time::Duration;

use minipod_tests::cluster::Cluster;
use minipod_tests::filebox::{App, Fault, Load, Source, Summary, Write, Writer, documented_commands};
use minipod_tests::wait;

/// The number of acknowledged writes that show that the app serves.
const SOME_WRITES: usize = 10;

/// Runs the commands under a heading, and checks that each prints its comment. The worker needs a moment for that.
fn follow_the_manual(app: &App, heading: &str) {
    for line in documented_commands(heading).lines() {
        let line = line.replace("192.0.2.1", &app.address().ip().to_string());
        let (command, promise) = line.split_once(" # ").expect("a comment");
        wait::blocking(&line, || {
            let printed = app.run(command);
            if printed.trim() == promise { Ok(()) } else { Err(printed) }
        });
    }
}

/// Runs each script under writes, and checks the data after each. Returns all writes.
fn disrupt(app: &App, scripts: &[&str]) -> Vec<Write> {
    let writer = Writer::start(app.address(), &Load::default());
    writer.until_acknowledged(SOME_WRITES);
    for script in scripts {
        app.run(script);
        writer.until_acknowledged(SOME_WRITES);
        assert_eq!(app.check(&writer.writes()), [], "after {script}\n{}", app.describe());
    }

    let writes = writer.stop();
    println!("{:?}", Summary::new(&writes, Duration::from_secs(1)));
    writes
}

/// If the two volumes were saved, restored or reverted in turn, the database would have rows without files.
fn a_backup_under_writes_is_consistent(app: &App) {
    app.run("mkdir backups; minictl backup destination default --directory node:$PWD/backups");
    let writer = Writer::start(app.address(), &Load::default());
    writer.until_acknowledged(SOME_WRITES);

    // The restore of this file takes long enough for the database's to be ready first.
    let large_file = "import os; open('/uploads/video', 'wb').write(os.urandom(20 << 20))";
    app.run(&format!("minictl -n filebox exec deployment/backend -- python3 -c \"{large_file}\""));

    let before = writer.writes();
    let warnings = app.run("minictl -n filebox backup create 2>&1 >/dev/null");
    assert!(!warnings.contains("one instant"), "{warnings}");
    writer.until_acknowledged(SOME_WRITES);

    app.run("minictl -n filebox backup restore latest --overwrite");
    writer.until_acknowledged(SOME_WRITES);
    assert_eq!(app.check(&before), []);

    app.run("minictl -n filebox volume undo database");
    writer.until_acknowledged(SOME_WRITES);
    assert_eq!(app.check(&before), []);
}

fn run_sql(app: &App, statements: &str) {
    app.run(&format!("minictl compose exec db psql -U postgres -c \"{statements}\""));
}

/// Damages the data in each way, and requires that both checks report exactly that.
fn damage_is_found(app: &App, writes: &[Write]) {
    assert_eq!(app.check(writes), []);
    let mut names = writes.iter().filter(|write| write.is_acknowledged()).map(Write::name);
    let [lost_row, lost_file, changed_file, wrong_count] = std::array::from_fn(|_| names.next().expect("a write"));

    for (name, command) in [(&lost_file, "rm"), (&changed_file, "sed -i s/^/x/")] {
        app.run(&format!(
            "sha256=$(curl -fsS http://{}/documents/{name} | sha256sum | cut -c-64)
            minictl compose exec backend {command} /uploads/$sha256",
            app.address()
        ));
    }
    run_sql(app, &format!("DELETE FROM documents WHERE name = '{lost_row}'"));
    run_sql(app, &format!("UPDATE documents SET words = words + 1 WHERE name = '{wrong_count}'"));

    // PostgreSQL does not add new rows to an index that is not ready.
    let set_ready = "UPDATE pg_index SET indisready = NOT indisready WHERE indexrelid = 'documents_pkey'::regclass";
    run_sql(app, set_ready);
    run_sql(app, "INSERT INTO documents SELECT 'unindexed', sha256, words FROM documents WHERE name = 'first'");
    run_sql(app, set_ready);

    let mut faults = app.check(writes);
    let Some(Fault::DamagedDatabase(damage)) = faults.pop() else { panic!("no damaged index after {faults:?}") };
    assert!(damage.contains("documents_pkey"), "{damage}");

    let report = app.try_run(documented_commands("Check the data")).expect_err("the manual's check fails too");
    for line in [
        format!("\n{lost_file}: the file is missing\n"),
        format!("\n{changed_file}: the file has changed\n"),
        format!("\n{wrong_count}: the word count is wrong\n"),
        format!("\nthe database is damaged: {damage}\n"),
        ", faults: 4\n".to_owned(),
    ] {
        assert!(report.contains(&line), "{line:?} is not in {report}");
    }

    let expected = [
        Fault::LostRow(lost_row),
        Fault::LostFile(lost_file),
        Fault::ChangedFile(changed_file),
        Fault::WrongCount(wrong_count),
    ];
    assert_eq!(faults, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compose_project_keeps_its_writes_and_damage_is_found() {
    let cluster = Cluster::start(&[("node", "8Gi")]).await;
    let app = App::prepare(&cluster);
    app.start(Source::Compose);
    follow_the_manual(&app, "Store a document");
    follow_the_manual(&app, "Check the data");

    // A container that ignored its stop signal would be killed, and exit with 137.
    let stop_and_start = "minictl compose stop
        minictl compose ps --all | tee /dev/stderr | grep -c 'Exited (0)' | grep -x 5
        minictl compose start";
    let writes = disrupt(&app, &[stop_and_start]);

    damage_is_found(&app, &writes);
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manifests_keep_their_writes_through_restarts() {
    let cluster = Cluster::start(&[("node", "8Gi"), ("second", "8Gi")]).await;
    let app = App::prepare(&cluster);
    app.run("minictl cordon second");
    app.start(Source::Manifests);
    follow_the_manual(&app, "Store a document");
    app.run("minictl uncordon second; minictl -n filebox volume move uploads --to second");

    let restart_others =
        "for part in proxy backend worker; do minictl -n filebox rollout restart deployment/$part; done
        for part in proxy backend worker; do minictl -n filebox rollout status deployment/$part; done";
    // After SIGQUIT, PostgreSQL exits without a checkpoint, and must replay its log. Its clients must reconnect.
    let crash_database = "pod=$(minictl -n filebox get pods -l app=db -o name)
        minictl -n filebox exec $pod -- kill -QUIT 1 || true
        minictl -n filebox wait $pod '--for=jsonpath={.status.containerStatuses[0].restartCount}=1' --timeout=3m";
    // If the new pod started before the old one has stopped, two servers would write to one volume and lose rows.
    let restart_database = "minictl -n filebox rollout restart deployment/db
        minictl -n filebox rollout status deployment/db";
    let delete_database_pod = "minictl -n filebox delete pod -l app=db";
    let reinstall_and_undelete = "minictl -n filebox delete -f manifests.yaml
        if minictl -n filebox volume undo database upload; then exit 1; fi
        minictl -n filebox volume undo database uploads
        minictl -n filebox apply -f manifests.yaml";
    disrupt(&app, &[restart_others, crash_database, restart_database, delete_database_pod, reinstall_and_undelete]);
    a_backup_under_writes_is_consistent(&app);

    app.run(documented_commands("Remove it"));
    cluster.local.stop().expect("taken down");
}
