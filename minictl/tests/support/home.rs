//! A user's home directory, in which minictl finds its configuration, its cache and the programs that it runs.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::{CommandOutput, command, ran};

pub struct Home(TempDir);

impl Home {
    pub fn new() -> Home {
        Home(tempfile::tempdir().expect("a directory"))
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    pub fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(file).parent().expect("a parent")).expect("a directory");
        fs::write(self.path(file), content).expect("a file");
    }

    /// A missing file counts as an empty one.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap_or_default()
    }

    /// Creates a shell script. Another process writes the executable file, because a child that a parallel test forks
    /// would inherit the descriptor, and running the script would fail with "Text file busy".
    pub fn script(&self, file: &str, script: &str) {
        let source = format!("{file}.source");
        self.write(&source, format!("#!/bin/sh\n{script}\n"));
        let installed = Command::new("install").arg(self.path(&source)).arg(self.path(file)).status();
        assert!(installed.expect("install starts").success());
    }

    /// minictl in this directory, with `bin` at the start of its `PATH`. `line` has its arguments.
    pub fn command(&self, line: &str) -> Command {
        let mut minictl = command("", &Vec::from_iter(line.split(' ')));
        minictl.current_dir(self.0.path()).env("HOME", self.0.path()).env("USER", "anna");
        minictl.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        minictl
    }

    pub fn run(&self, line: &str) -> CommandOutput {
        ran(self.command(line).output().expect("minictl starts"))
    }
}

/// Asserts that minictl has failed, and that its error contains `part`.
#[track_caller]
pub fn assert_fails(output: &CommandOutput, part: &str) {
    assert!(output.code != Some(0) && output.stderr.contains(part), "{:?}: {}", output.code, output.stderr);
}
