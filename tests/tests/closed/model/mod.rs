//! Changes Services, `hostPort`s, labels, firewalls and nodes at random. After each change, `minictl network ports` must
//! list the ports of a model, and the internet, the LAN, pods and local users must reach exactly what it allows.
//! `MINIPOD_CLOSED_SEED` chooses another sequence.
//!
//! | file | content |
//! |---|---|
//! | `rules.rs` | the model |
//! | `changes.rs` | the random changes |
//! | `manifests.rs` | the model's objects as manifests and commands |
//! | `world.rs` | the cluster and its firewalls |
//! | `scan.rs` | the probes |

mod changes;
mod manifests;
mod rules;
mod scan;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use minipod_tests::world::{WanCluster, until};

use changes::Program;
use rules::{Model, Probe, Verdict};
use scan::Timing;
use world::{PortRow, World};

/// For the scans that wait until the nodes have applied a change.
const QUICK: Timing = Timing { timeout: Duration::from_secs(1), silence: Duration::from_millis(100) };
/// For the scan that judges. The kernel repeats the first packet of a TCP connection after a second.
const THOROUGH: Timing = Timing { timeout: Duration::from_secs(30), silence: Duration::from_millis(1_200) };

#[test]
fn beside_ufw_each_client_reaches_what_the_model_allows() {
    WanCluster::run(&[], |wan| play(wan, Program::Ufw, 1));
}

mod long {
    use super::*;

    const ROUNDS: usize = 3;

    #[test]
    fn with_reboots_beside_ufw() {
        WanCluster::run(&[], |wan| play(wan, Program::Ufw, ROUNDS));
    }

    #[test]
    fn with_reboots_beside_firewalld() {
        WanCluster::run(&[], |wan| play(wan, Program::Firewalld, ROUNDS));
    }

    #[test]
    fn with_reboots_beside_nftables() {
        WanCluster::run(&[], |wan| play(wan, Program::Nftables, ROUNDS));
    }
}

fn play(wan: &mut WanCluster, program: Program, rounds: usize) {
    let chosen = std::env::var("MINIPOD_CLOSED_SEED").ok().map(|seed| seed.parse().expect("a number"));
    let seed = chosen.unwrap_or_else(changes::default_seed);
    eprintln!("MINIPOD_CLOSED_SEED={seed}");
    let mut model = Model::initial();
    let mut world = World::new(wan, program, &model);

    for (step, change) in changes::sequence(seed, program, rounds).iter().enumerate() {
        eprintln!("step {step}: {change:?}");
        let start = Instant::now();
        let before = model.clone();
        change.apply(&mut model);

        // The default policies follow a moment after the change.
        let mut tolerated = &before.served() | &model.served();
        model.set_default_policies();
        tolerated.extend(model.served());

        world.apply(change, &before, &model);
        until_listed(&world, &model);
        check_scans(&world, &model, &tolerated);
        eprintln!("step {step}: {} probes were served, after {:.1?}", model.served().len(), start.elapsed());
    }
}

fn until_listed(world: &World<'_>, model: &Model) {
    let expected = PortRow::all_for(&model.published());
    until("the list to have the model's ports", || {
        world.check_policies(model)?;
        compare("listed", &world.listed()?, &expected, |row| format!("{row:?}"))
    });
}

/// Only the wait for the change repeats scans, and each of them fails the test if it reaches a port that is not
/// `tolerated`: one that is closed both before and after the change. Then a single scan decides.
fn check_scans(world: &World<'_>, model: &Model, tolerated: &BTreeSet<Probe>) {
    let scanner = world.scanner(model);
    let verdicts = model.verdicts();
    let probes = Vec::from_iter(verdicts.keys().copied());
    let served = model.served();

    let scan = |timing| {
        let findings = world.wan.block_on(scanner.scan(&probes, &served, timing));
        let leaks = Vec::from_iter(findings.delivered.difference(tolerated).map(|probe| describe(probe, &verdicts)));
        assert!(leaks.is_empty(), "these probes have reached a pod:\n{}\n{model:?}", leaks.join("\n"));

        compare("delivered", &findings.delivered, &served, |probe| describe(probe, &verdicts))?;
        compare("answered", &findings.answered, &served, |probe| describe(probe, &verdicts))
    };

    until("the nodes to apply the change", || scan(QUICK));
    scan(THOROUGH).unwrap_or_else(|difference| panic!("{difference}\n{model:?}"));
}

fn describe(probe: &Probe, verdicts: &BTreeMap<Probe, Verdict>) -> String {
    let Probe { client, address, port } = probe;
    format!("{client:?} to {address:?}, {:?} {}: the model says {:?}", port.protocol, port.number, verdicts[probe])
}

fn compare<T: Ord>(
    what: &str,
    found: &BTreeSet<T>,
    expected: &BTreeSet<T>,
    describe: impl Fn(&T) -> String,
) -> Result<(), String> {
    let surplus = found.difference(expected).map(|item| format!("\n{what}: {}", describe(item)));
    let missing = expected.difference(found).map(|item| format!("\nnot {what}: {}", describe(item)));
    let differences: String = surplus.chain(missing).collect();

    if differences.is_empty() { Ok(()) } else { Err(differences) }
}
