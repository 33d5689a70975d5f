//! Shows the pods of this machine's node, and their logs, while no API server responds. The agent describes them in a file
//! that only root can read.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_proto::boot_record::{DEFAULT_RUN_DIR, LocalPod, LocalStatus, STATUS_FILE};

use crate::commands::logs::LogsArgs;
use crate::console::{print_bytes, print_note, print_stderr};
use crate::error::CliError;
use crate::view::table::Table;
use crate::view::text;

/// Names the run directory of an agent that has been given another one.
const RUN_DIR_VARIABLE: &str = "MINIPOD_RUN_DIR";
/// The agent writes the file every second, so an older one is from an agent that has stopped.
const MAX_AGE: Duration = Duration::from_secs(15);

/// This machine's node, which has no API server.
pub struct OwnNode(LocalStatus);

impl OwnNode {
    /// `None` unless this machine is such a node, and the user is root.
    #[must_use]
    pub fn read() -> Option<OwnNode> {
        let dir = std::env::var_os(RUN_DIR_VARIABLE).map_or_else(|| DEFAULT_RUN_DIR.into(), PathBuf::from);
        let path = dir.join(STATUS_FILE);

        let age = minipod_clock::now().duration_since(path.metadata().ok()?.modified().ok()?).unwrap_or_default();
        let status = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        (age < MAX_AGE).then_some(OwnNode(status))
    }

    /// Lists the pods on standard error, because they are not the result that a script has asked for.
    pub fn report(&self) {
        let LocalStatus { node, servers, notes, pods } = &self.0;
        print_stderr!("\nThis machine is node {node}. It reaches no API server at {}.", servers.join(", "));
        for note in notes {
            print_note!("{}", text::line(note));
        }
        if pods.is_empty() {
            return print_stderr!("It runs no pod.");
        }

        let mut table = Table::new(&["NAMESPACE", "NAME", "STATE"]);
        for pod in pods {
            table.row([&pod.namespace, &pod.name, &pod.state].map(|cell| text::line(cell).into_owned()));
        }
        print_stderr!("{}`minictl logs NAME` shows a pod's log.", table.render(true));
    }

    /// Prints the log that `minictl logs` asks for. `None` if the node has no such pod.
    #[must_use]
    pub fn print_log(&self, args: &LogsArgs, namespace: Option<&str>) -> Option<Result<(), CliError>> {
        let name = args.pod.as_deref()?.trim_start_matches("pod/");
        let is_wanted = |pod: &&LocalPod| pod.name == name && namespace.is_none_or(|wanted| wanted == pod.namespace);
        let [pod] = Vec::from_iter(self.0.pods.iter().filter(is_wanted))[..] else { return None };

        let container = args.named.as_deref().unwrap_or(&args.container);
        let (container, path) = pod.logs.iter().find(|(own, _)| container.is_empty() || own == container)?;
        print_note!(
            "no API server responds, so this is the present log file of container {container} on this node; of the \
             options, only --tail counts"
        );
        Some(print_file(path, args.tail.and_then(|lines| usize::try_from(lines).ok())))
    }
}

fn print_file(path: &Path, tail: Option<usize>) -> Result<(), CliError> {
    let file = File::open(path).map_err(CliError::file("open", path))?;
    let lines =
        BufReader::new(file).split(b'\n').collect::<Result<Vec<_>, _>>().map_err(CliError::file("read", path))?;

    let skipped = tail.map_or(0, |tail| lines.len().saturating_sub(tail));
    print_bytes(&Vec::from_iter(lines[skipped..].iter().flat_map(|line| output_of(line))))
}

/// The container's output in a line of a log file: `TIME STREAM F TEXT`, with `P` for a part of a long line.
fn output_of(line: &[u8]) -> Vec<u8> {
    match Vec::from_iter(line.splitn(4, |byte| *byte == b' '))[..] {
        [_, _, b"P", part] => part.to_vec(),
        [_, _, _, text] => [text, b"\n"].concat(),
        _ => Vec::new(),
    }
}
