//! Tests that the portable client refuses the commands that need a Linux machine.

use crate::support::*;

#[test]
fn a_command_for_a_linux_machine_says_where_it_runs() {
    let join = format!("join abcdef.0123456789abcdef:{}@127.0.0.1:1", "0".repeat(64));
    let recover = "backup recover --directory backups --password-file password";
    for line in [
        "init",
        &join,
        "preflight",
        "switch-release undo",
        "uninstall --yes",
        "up",
        "down",
        "demo",
        recover,
        "store restore a.db --data-dir a",
    ] {
        let words = Vec::from_iter(line.split(' '));
        let refused = ran(command("", &words).output().expect("minictl starts"));

        assert_eq!((refused.code, refused.stdout.as_str()), (Some(1), ""), "{line}: {}", refused.stderr);
        assert!(refused.stderr.starts_with("error: this command needs Linux"), "{line}: {}", refused.stderr);
    }
}
