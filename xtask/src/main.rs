//! `cargo xtask`: the project's commands for developers and CI, such as `demo` and `test`. It uses only the standard
//! library, so that it compiles in a second.

mod bench;
mod chaos;
mod code_order;
mod compose;
mod conformance;
mod debian_root;
mod dist;
mod docker;
mod fuzz;
mod images;
mod install_test;
mod kubernetes_tools;
mod macos;
mod platform;
mod programs;
mod release;
mod run;
mod setup;
mod suite;
mod upgrade;
mod vm;
mod workspace;

use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo [--keep] [--fast]  build, start a local cluster, run the examples and tear it down (--keep: leave it running)
  test NAME...            run the tests whose names contain a NAME, building only what they need
                          (--exact, --skip PART, --ignored and --include-ignored work as in `cargo test`)
  test --changed [COMMIT] run rustfmt, clippy and the tests affected by changes since upstream main, or since COMMIT
  test                    run what CI runs
  test --all              run every test that needs no release build
  test STEP...            run these steps: format lints unit crates node clusters demo compose chaos more-chaos heavy vm
                          clusters-etcd compose-etcd rustdoc long
      every test command also accepts --list, --nocapture, --test-threads N, --beside-load (keeps all cores busy)
      and --save-costs (writes the measured times to xtask/costs.txt)
  vm-test [FILTER...]     run the node tests as root in a VM that has only cgroup v2
                          (--selection: smoke tests; --clock: the clock jump chaos test; --quick: both;
                          --power: power failures; --nfs: two nodes with an NFS share;
                          --features: freezing, backups, devices, injected sidecars, metrics and node shutdown;
                          --wireguard [FILTER...]: encryption with in-kernel WireGuard;
                          --docker [node|job|demo|compose...]: nodes in Docker, on Debian with systemd;
                          --cluster FILTER...: cluster tests on that machine)
  arm-test [--release DIR]   install the arm64 release in a VM, and run pods there
  check-macos             check that minictl's client compiles for aarch64-apple-darwin, which must be installed
  chaos [NAME] [--seed S] [--minutes N]   inject the faults matching NAME, or a random mix, into clusters under load
  chaos --all             run every fault with all its seeds; resumes an interrupted run
  upgrade-test                    build the previous release, and upgrade its clusters while pods run
  dist [--to DIR] [--version V]   build a release into target/dist: .deb, .tar.gz, install.sh, checksums, SBOM
                          (--arch arm64: for ARM machines; --programs DIR: package these binaries instead, for tests;
                          --sign KEY.pem: sign the checksums; --url URL: where install.sh downloads the release)
  release STEP            run a step of the workflows: tools, check TAG, audit, macos, build ARCH, sign or publish
                          (docs/development/releasing.md)
  install-test            build the last commit with `cargo install`, and run pods with it on a clean Debian
  judge                   test compatibility with kubectl 1.33, helm and Kubernetes' controllers, and compare
                          responses with those of kube-apiserver
  conformance --programs DIR [--focus REGEX] [--skip REGEX] [--label-filter QUERY] [--bin-dir DIR]
                          run Kubernetes' conformance suite from DIR against two new clusters
                          (docs/development/conformance.md)
  code-order              generate multicall/code-order.ld, which packs an idle cluster's code into few memory pages
  picture                 generate docs/dashboard.png, a dashboard screenshot of a cluster with the examples and one problem
  setup                   install missing Debian packages
  images                  build target/images/*.oci.tar from Debian packages, including the tomcat-war example's images
  bench NAME [--quick-build|--debug-build]   run a benchmark on a release build, or on one that compiles faster;
                          `costs` uses the debug build; an unknown NAME lists the benchmarks
  fuzz NAME [--minutes N] fuzz a parser (default: 10 minutes); an unknown NAME lists the targets
  compose up|test [--store embedded|etcd]   start or test the containerized cluster of deploy/compose.yaml
  compose chaos [--minutes N] [--seed S]    inject faults into that cluster under load (default: 10 minutes)
  compose down            tear that cluster down, whichever datastore it uses
";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args.as_slice() {
        ["demo", flags @ ..] => demo(flags),
        [] | ["help" | "-h" | "--help"] | ["test", .., "-h" | "--help"] => {
            run::print(USAGE);
            Ok(())
        }
        ["test", arguments @ ..] => suite::test(arguments),
        [suite::sweeper::COMMAND, id] => {
            suite::sweeper::sweep(id);
            Ok(())
        }
        ["vm-test", filters @ ..] => vm::test(filters),
        ["arm-test", arguments @ ..] => vm::arm::test(arguments),
        ["check-macos"] => macos::check(),
        ["chaos", arguments @ ..] => chaos::run(arguments),
        ["upgrade-test"] => upgrade::test(),
        ["dist", arguments @ ..] => dist::run(arguments),
        ["release", arguments @ ..] => release::run(arguments),
        ["install-test"] => install_test::run(),
        ["judge"] => kubernetes_tools::run(),
        ["conformance", arguments @ ..] => conformance::run(arguments),
        ["code-order", arguments @ ..] => code_order::run(arguments),
        ["picture"] => picture(),
        ["setup"] => [setup::BASE, setup::QUEUE, setup::CHAOS].into_iter().try_for_each(setup::install),
        ["images"] => setup::install(setup::BASE).and_then(|()| images::build_all()),
        ["bench", arguments @ ..] => bench::run(arguments),
        ["fuzz", name, flags @ ..] => fuzz::run(name, flags),
        ["cases", directory] => cases(directory),
        ["compose", "down"] => compose::run("down", compose::Store::Embedded),
        ["compose", "chaos", flags @ ..] => compose::chaos::run(flags),
        ["compose", verb @ ("up" | "test"), flags @ ..] => {
            compose::Store::of(flags).and_then(|store| compose::run(verb, store))
        }
        other => Err(format!("no such command: {}\n\n{USAGE}", other.join(" "))),
    };

    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("xtask: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the scheduler's test cases in `directory` and prints the result of each. `scheduler/testdata/README.md`
/// describes such cases.
fn cases(directory: &str) -> Result<(), String> {
    programs::build_binaries(&["minipod-scheduler-cases"])?;
    run::command(std::process::Command::new(run::bin_dir().join("minipod-scheduler-cases")).arg(directory))
}

/// Runs the test that takes the dashboard screenshot for README.md, and saves it to `docs` with 256 colours.
fn picture() -> Result<(), String> {
    const MAX_BYTES: u64 = 150_000;
    setup::install(setup::PICTURE)?;
    suite::test(&["dashboard::picture::"])?;
    let made = run::target().join("test/page/picture.png");
    let kept = run::root().join("docs/dashboard.png");
    let mut reduce = std::process::Command::new("pngquant");
    run::command(reduce.args(["--force", "--nofs", "--strip", "--output"]).arg(&kept).arg(made))?;

    let bytes = kept.metadata().map_err(|e| format!("read {}: {e}", kept.display()))?.len();
    if bytes > MAX_BYTES {
        return Err(format!("docs/dashboard.png has {bytes} bytes, want at most {MAX_BYTES}"));
    }

    run::step("docs/dashboard.png is new");
    Ok(())
}

/// Installs the missing packages, builds the binaries and the images, and runs `minictl demo`.
pub(crate) fn demo(flags: &[&str]) -> Result<(), String> {
    for flag in flags {
        if !["--keep", "--fast"].contains(flag) {
            return Err(format!("demo: unknown flag {flag}: only --keep and --fast are known"));
        }
    }

    setup::install(setup::BASE)?;
    run::step("build the binaries");
    programs::build_binaries(programs::OF_CLUSTER)?;
    images::build_base()?;
    let root = run::root();
    let mut demo = std::process::Command::new(run::bin_dir().join("minictl"));
    demo.arg("demo").args(flags);
    demo.arg("--bin-dir").arg(run::bin_dir());
    demo.arg("--images").arg(images::dir());
    demo.arg("--examples").arg(root.join("deploy/examples"));
    run::command(&mut demo)
}
