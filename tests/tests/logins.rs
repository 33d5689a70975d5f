//! Tests authentication and authorization. Runs `minictl` against a real API server: the commands of
//! docs/guides/access.md, and those of testdata/logins.md.
//!
//! In these pages' `console` code blocks, a line that starts with `$` is a command that must succeed. The lines below a
//! command must appear in its output.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use minipod_tests::{cluster::bin_dir, port::free_port};
use tempfile::TempDir;

const MANUAL: &str = include_str!("../../docs/guides/access.md");

/// The test fixture: an API server with the audit policy from docs/guides/access.md, and a home directory in which
/// minictl is configured to authenticate as the administrator.
struct Site {
    server: Child,
    home: TempDir,
    plain: String,
    secure: String,
}

impl Site {
    fn start() -> Site {
        let home = tempfile::tempdir().expect("a directory");
        let [plain, secure] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        fs::write(home.path().join("policy.yaml"), blocks(MANUAL, "yaml").concat()).expect("the policy");
        let server = Command::new(bin_dir().join("minipod-apiserver"))
            .args(["--store=embedded", "--data-dir=data", "--listen", &plain, "--secure-listen", &secure])
            .args(["--audit-log-path=audit.log", "--audit-policy-file=policy.yaml"])
            .current_dir(home.path())
            .stdout(Stdio::null())
            .stderr(fs::File::create(home.path().join("server.log")).expect("a file"))
            .spawn();
        let site = Site { server: server.expect("the server starts"), home, plain, secure };
        let deadline = Instant::now() + Duration::from_secs(30);

        while let Err(shell_output) =
            site.shell("cat server.log; minictl --kubeconfig data/pki/admin.conf get clusterrole view")
        {
            assert!(Instant::now() < deadline, "the server is not ready: {shell_output}");
            std::thread::sleep(Duration::from_millis(20));
        }

        site.shell("minictl config set-context admin --kubeconfig data/pki/admin.conf").expect("a context");
        site
    }

    /// Runs a shell command. Returns its combined output, as the error if it fails.
    fn shell(&self, line: &str) -> Result<String, String> {
        let output = Command::new("sh")
            .args(["-ec", &format!("exec 2>&1; {line}")])
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", bin_dir().display()))
            .env("HOME", self.home.path())
            .env("DATA", concat!(env!("CARGO_MANIFEST_DIR"), "/testdata"))
            .env("KINDS", "sa lease role clusterrole rolebinding clusterrolebinding")
            .envs([("PLAIN", &self.plain), ("SECURE", &self.secure)])
            .current_dir(self.home.path())
            .output();
        let output = output.expect("a shell");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn run_page(&self, page: &str) {
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let script = blocks(page, "console").concat();
        let steps: Vec<&str> = script.split("\n$ ").skip(1).collect();
        assert!(steps.len() > 10, "{steps:?}");

        let failures = steps.iter().filter_map(|step| {
            let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
            match self.shell(command) {
                Ok(shell_output)
                    if expected
                        .lines()
                        .all(|line| words(&shell_output).contains(&words(line.trim_end_matches('…')))) =>
                {
                    None
                }
                Ok(shell_output) | Err(shell_output) => Some(format!("$ {step}\nfound:\n{shell_output}")),
            }
        });
        let failures: Vec<String> = failures.collect();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// A page's code blocks in this language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split("```").filter_map(|block| block.strip_prefix(language)).collect()
}

#[test]
fn the_commands_of_the_manual_work() {
    let site = Site::start();
    site.run_page(MANUAL);
    let refused = site.shell("minictl --kubeconfig anna.conf get pods").expect_err("the account is deleted");
    assert!(refused.contains("was deleted"), "{refused}");
    site.shell("grep rolebindings audit.log | grep responseObject").expect("the policy counts");
    let help = site.shell("minipod-apiserver --help").expect("the help");
    for flag in MANUAL.split('`').filter(|word| word.starts_with("--audit") || word.starts_with("--oidc")) {
        assert!(help.contains(flag), "{flag}");
    }
}

#[test]
fn minictl_manages_roles_and_finds_its_credentials() {
    Site::start().run_page(include_str!("../testdata/logins.md"));
}

#[test]
fn minictl_follows_kubeconfig_files() {
    const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata");
    let home = tempfile::tempdir().expect("a directory");
    let output = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", &format!("{DATA}/kubeconfigs.sh")])
        .env_clear()
        .env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", bin_dir().display()))
        .env("HOME", home.path())
        .env("DATA", DATA)
        .current_dir(home.path())
        .stdin(Stdio::null())
        .output()
        .expect("unshare runs");
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}
