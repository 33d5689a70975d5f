//! Puts the reference app, under writes, through seeded sequences of everything that replaces or deletes a pod or a
//! volume. After each step, it must have every acknowledged write, and rows that match its files.
//!
//! `MINIPOD_FILEBOX_SEEDS=3..6` chooses the seeds, and `MINIPOD_FILEBOX_STEPS=Rollout,Restore` the steps.

use minipod_tests::cluster::Cluster;
use minipod_tests::filebox::{App, DEPLOYMENTS, Load, Source, Write, Writer};

const NODES: [&str; 2] = ["node", "second"];
/// The number of acknowledged writes that show that the app serves.
const SOME_WRITES: usize = 10;

#[derive(Debug, Clone, Copy)]
enum Step {
    Rollout,
    DeletePod,
    ForceDeletePod,
    Evict,
    Drain,
    Scale,
    Sleep,
    LoseNode,
    CrashAgent,
    UninstallAndUndelete,
    Restore,
}

const STEPS: [Step; 11] = [
    Step::Rollout,
    Step::DeletePod,
    Step::ForceDeletePod,
    Step::Evict,
    Step::Drain,
    Step::Scale,
    Step::Sleep,
    Step::LoseNode,
    Step::CrashAgent,
    Step::UninstallAndUndelete,
    Step::Restore,
];

struct Run {
    cluster: Cluster,
    app: App,
    random: fastrand::Rng,
    /// `None` only within a step.
    writer: Option<Writer>,
    /// The writes of former writers that the app must have.
    earlier: Vec<Write>,
}

impl Run {
    async fn start(seed: u64) -> Run {
        let cluster = Cluster::start(&NODES.map(|name| (name, "8Gi"))).await;
        let app = App::prepare(&cluster);
        // A backup that saves the PVCs in turn takes them by name. Only with the files first would rows lack theirs.
        app.run("sed -i -E 's/(name|claimName): uploads/\\1: attachments/' manifests.yaml");
        app.start(Source::Manifests);
        app.run("mkdir backups; minictl backup destination default --directory node:$PWD/backups");

        let writer = Some(Writer::start(app.address(), &Load::default()));
        Run { cluster, app, random: fastrand::Rng::with_seed(seed), writer, earlier: Vec::new() }
    }

    fn minictl(&self, script: &str) {
        self.app.run(&format!("m() {{ minictl -n filebox \"$@\"; }}\n{script}"));
    }

    fn writer(&self) -> &Writer {
        self.writer.as_ref().expect("a writer")
    }

    fn perform(&mut self, step: Step) {
        // The database has the most to lose.
        let part = if self.random.u8(..4) > 0 { "db" } else { DEPLOYMENTS[self.random.usize(..DEPLOYMENTS.len())] };
        let node = NODES[self.random.usize(..NODES.len())];
        println!("{step:?}: {part}, {node}");

        match step {
            Step::Rollout => {
                self.minictl(&format!("m rollout restart deployment/{part}; m rollout status deployment/{part}"))
            }
            Step::DeletePod => self.minictl(&format!("m delete pod -l app={part}")),
            Step::ForceDeletePod => self.minictl(&format!("m delete pod -l app={part} --force --grace-period=0")),
            Step::Evict => self.minictl(&format!("m drain {node} --leave-claims; m uncordon {node}")),
            Step::Drain => self.minictl(&format!("m drain {node}; m uncordon {node}")),
            Step::Scale => {
                self.minictl(&format!("m scale deployment/{part} --replicas 0; m scale deployment/{part} --replicas 1"))
            }
            Step::Sleep => self.sleep(),
            Step::LoseNode => {
                self.cluster.local.power_off(node).expect("turned off");
                self.cluster.local.restart(node).expect("turned on");
            }
            Step::CrashAgent => {
                self.minictl(&format!("m delete pod -l app={part} --wait=false"));
                self.cluster.local.daemon(node).expect("an agent").kill();
                self.cluster.local.restart(node).expect("started again");
            }
            Step::UninstallAndUndelete => {
                self.minictl(
                    "m delete -f manifests.yaml; m volume undo database attachments; m apply -f manifests.yaml",
                );
            }
            Step::Restore => self.restore(),
        }
    }

    /// The app sleeps only without clients. The next writer wakes it.
    fn sleep(&mut self) {
        self.earlier.extend(self.writer.take().expect("a writer").stop());
        self.minictl(
            "m annotate deployment/proxy minipod.dev/sleep-after=1s minipod.dev/sleep-depth=Stop
            until [ -z \"$(m get pods -l app=proxy -o name)\" ]; do sleep 0.2; done",
        );

        self.writer = Some(Writer::start(self.app.address(), &Load::default()));
        self.writer().until_acknowledged(SOME_WRITES);
        self.minictl("m annotate deployment/proxy minipod.dev/sleep-after- minipod.dev/sleep-depth-");
    }

    /// The writes between the start of the backup and the end of the restore may be gone.
    fn restore(&mut self) {
        self.earlier.extend(self.writer().writes());
        self.minictl("m backup create");
        self.writer().until_acknowledged(SOME_WRITES);
        self.minictl("m backup restore latest --overwrite");

        self.writer = Some(Writer::start(self.app.address(), &Load::default()));
    }

    fn check(&self, context: &str) {
        self.writer().until_acknowledged(SOME_WRITES);
        let writes = [self.earlier.clone(), self.writer().writes()].concat();

        assert_eq!(self.app.check(&writes), [], "{context}\n{}", self.app.describe());
    }
}

/// Each seed has every chosen step once.
async fn run_seed(seed: u64) {
    let chosen = std::env::var("MINIPOD_FILEBOX_STEPS").ok();
    let is_chosen =
        |step: &Step| chosen.as_ref().is_none_or(|names| names.split(',').any(|name| name == format!("{step:?}")));
    let mut steps = Vec::from_iter(STEPS.into_iter().filter(is_chosen));
    assert!(!steps.is_empty(), "MINIPOD_FILEBOX_STEPS={chosen:?}: want some of {STEPS:?}");

    let mut run = Run::start(seed).await;
    run.random.shuffle(&mut steps);
    run.check("at the start");
    for (done, step) in steps.iter().enumerate() {
        run.perform(*step);
        run.check(&format!("seed {seed}, after {:?}", &steps[..=done]));
    }

    drop(run.writer);
    run.cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sequence_loses_an_acknowledged_write() {
    let seeds = std::env::var("MINIPOD_FILEBOX_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let range = seeds.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));

    for seed in range.unwrap_or_else(|| panic!("MINIPOD_FILEBOX_SEEDS={seeds}: want a range such as 3..6")) {
        run_seed(seed).await;
    }
}
