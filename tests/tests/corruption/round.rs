//! One round of the sweep: damages some files, reboots the machines, and checks the outcome.

use std::path::Path;

use minipod_proto::v1::DiskDamage;
use minipod_tests::wait;

use super::damage::{Damage, DamagedFile};
use super::kinds::FileKind;
use super::remedy;
use super::used_cluster::UsedCluster;

/// When the damage happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    Running,
    Stopped,
}

impl Moment {
    pub const ALL: [Moment; 2] = [Moment::Running, Moment::Stopped];
}

#[derive(Debug, Clone)]
pub struct Case {
    pub kind: FileKind,
    pub damage: Damage,
}

#[derive(Debug, Clone)]
pub struct Round {
    pub moment: Moment,
    pub cases: Vec<Case>,
}

impl Round {
    pub async fn run(&self, cluster: &mut UsedCluster, random: &mut fastrand::Rng) {
        cluster.write_more();
        let roles = cluster.volume_roles().await;
        if self.moment == Moment::Stopped {
            cluster.power_off();
        }

        let files = cluster.files_with(&roles);
        let mut damaged = Vec::new();
        for case in &self.cases {
            let Some(path) = files.get(&case.kind).and_then(|paths| random.choice(paths)) else {
                panic!("the cluster has no file of kind {} any more", case.kind.name);
            };
            eprintln!("{:?}, {:?}: {}", self.moment, case.damage, path.display());
            damaged.push((case, case.damage.apply(path, random)));
        }
        let damaged_files: Vec<&DamagedFile> = damaged.iter().map(|(_, file)| file).collect();

        // While the daemons run, the scrubber's result must last beyond a reboot.
        let mut findings = Vec::new();
        if self.moment == Moment::Running {
            findings = scrub_and_follow_remedies(cluster, &damaged_files).await;
            cluster.assert_intact().await;
            cluster.power_off();
        }

        let refusals = boot_and_follow_remedies(cluster, &damaged_files).await;
        findings.extend(scrub_and_follow_remedies(cluster, &damaged_files).await);
        if self.rotates_wireguard_key() {
            cluster.accept_new_wireguard_key().await;
        }
        cluster.assert_intact().await;

        for (case, file) in &damaged {
            let is_refused = refusals.iter().any(|message| names(message, &file.path));
            let finding = findings.iter().find(|finding| concerns(finding, &file.path));
            let outcome = match finding {
                _ if is_refused => "refused",
                Some(finding) if finding.is_repaired => "repaired",
                Some(_) => "reported",
                None if case.kind.part == "backups" => cluster.verify_backups().await,
                None => "no effect",
            };

            eprintln!("outcome: {outcome}: {:?}, {:?}, {}", self.moment, case.damage, case.kind.name);
            // After a restore, an old file would be new damage.
            if !is_refused {
                file.undo_if_unchanged();
            }
        }
        cluster.admin.ok("scrub --acknowledge");

        // An older snapshot would refer to the volume from before a promotion, which has been discarded.
        if cluster.volume_roles().await != roles {
            cluster.take_snapshot().await;
        }
    }

    /// Deleting this key while the agent is stopped is the documented way to rotate it.
    fn rotates_wireguard_key(&self) -> bool {
        let deletes_key = |case: &Case| case.damage == Damage::Deleted && case.kind.name.ends_with("/wireguard.key");
        self.moment == Moment::Stopped && self.cases.iter().any(deletes_key)
    }
}

/// Returns the messages of daemons that refused to start.
async fn boot_and_follow_remedies(cluster: &mut UsedCluster, damaged: &[&DamagedFile]) -> Vec<String> {
    let mut refusals = Vec::new();
    while let Err(message) = cluster.boot().await {
        assert!(damaged.iter().any(|file| names(&message, &file.path)), "the error names no damaged file: {message}");
        assert!(!refusals.contains(&message), "the advised command has not helped: {message}");

        remedy::follow(cluster, &message);
        refusals.push(message);
    }
    refusals
}

/// Returns the findings. No damage remains afterwards.
async fn scrub_and_follow_remedies(cluster: &mut UsedCluster, damaged: &[&DamagedFile]) -> Vec<DiskDamage> {
    let findings = cluster.scrub().await;
    let mut remaining = unrepaired(&findings);
    for finding in &remaining {
        assert!(damaged.iter().any(|file| concerns(finding, &file.path)), "this file is not damaged: {finding:?}");
    }

    // One command may lead to the next, such as the deletion of a replaced volume.
    while let Some(finding) = remaining.first() {
        cluster.until_problem_names(&finding.path).await;

        remedy::follow(cluster, &finding.remedy);
        remaining = until_resolved(cluster, &finding.remedy).await;
    }
    findings
}

/// Waits until no finding has this remedy, and returns the damage that remains.
async fn until_resolved(cluster: &UsedCluster, remedy: &str) -> Vec<DiskDamage> {
    wait::until("the advised command to help", || async {
        let remaining = unrepaired(&cluster.scrub().await);
        if remaining.iter().any(|finding| finding.remedy == remedy) {
            Err(format!("{remaining:?}"))
        } else {
            Ok(remaining)
        }
    })
    .await
}

fn unrepaired(findings: &[DiskDamage]) -> Vec<DiskDamage> {
    findings.iter().filter(|finding| !finding.is_repaired).cloned().collect()
}

/// Whether a finding names the file, or a directory such as its image layer.
fn concerns(finding: &DiskDamage, path: &Path) -> bool {
    path.starts_with(&finding.path)
}

fn names(message: &str, path: &Path) -> bool {
    message.contains(&*path.file_name().expect("a name").to_string_lossy())
}
