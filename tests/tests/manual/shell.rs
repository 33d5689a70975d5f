//! The shell of a person who follows the manual, in a directory that looks like a checkout.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use minipod_tests::cluster::{Cluster, bin_dir, image, text};
use minipod_tests::manual::with_checkout_paths;
use minipod_tests::wait::WAIT_TIMEOUT;
use tempfile::TempDir;

pub struct Shell {
    home: TempDir,
    server: String,
}

impl Shell {
    pub fn new(cluster: &Cluster) -> Shell {
        let home = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(home.path().join("target")).expect("a directory");
        for (name, original) in [
            ("deploy", Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")),
            ("target/images", image("toolbox").with_file_name("")),
            ("admin.conf", cluster.local.admin_kubeconfig()),
        ] {
            symlink(original, home.path().join(name)).expect("a link");
        }

        Shell { home, server: cluster.local.server().to_owned() }
    }

    pub fn save(&self, file: &str, content: &str) {
        std::fs::write(self.home.path().join(file), content).expect("written");
    }

    /// Runs a script and returns its standard output. The error includes the script and its output.
    pub fn run(&self, script: &str) -> Result<String, String> {
        let mut shell = Command::new("timeout");
        shell
            .arg(WAIT_TIMEOUT.as_secs().to_string())
            .args(["bash", "-c", &with_checkout_paths(script)])
            .current_dir(&self.home)
            .stdin(Stdio::null())
            .env_clear();
        shell.env("PATH", format!("{}:/usr/bin:/bin", bin_dir().display())).env("HOME", self.home.path());
        shell.env("MINIPOD_SERVER", &self.server).env("EDITOR", "sed -i s/blue/green/");
        let output = shell.output().expect("a shell");
        let printed = text(&output.stdout);
        let errors = text(&output.stderr);
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("$ {script}\n{printed}{errors}{}\n", output.status))
        }
    }

    /// As [`Shell::run`], for a script that must succeed.
    pub fn output_of(&self, script: &str) -> String {
        self.run(script).unwrap_or_else(|failure| panic!("{failure}"))
    }
}
