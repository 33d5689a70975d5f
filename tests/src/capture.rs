//! Captures packets at a router or switch with tcpdump, as an eavesdropper between the nodes would.

use std::fs::{self, File};
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command};

use tempfile::TempDir;

use crate::cluster::text;
use crate::netns::Netns;
use crate::wait;

/// The content of the last packet of each capture.
const END: &str = "the-end-of-the-capture";
/// How many packets a failure shows.
const SHOWN_PACKETS: usize = 10;

/// The packets that arrive on any interface of a network namespace, including those it drops.
pub struct Capture {
    tcpdump: Child,
    dir: TempDir,
}

impl Capture {
    /// Records the packets that match `filter` (pcap-filter(7)) while `work` runs.
    ///
    /// # Panics
    /// When tcpdump does not start, or misses a packet.
    pub fn during(netns: &Netns, filter: &str, work: impl FnOnce()) -> Capture {
        let dir = tempfile::tempdir().expect("a directory");
        let [packets, log] = ["packets.pcap", "log"].map(|name| File::create(dir.path().join(name)).expect("a file"));
        netns.run("ip link set lo up");
        let mut command = netns.command("tcpdump");
        command.args(["-n", "-i", "any", "--direction=in", "--buffer-size=32768", "--packet-buffered", "-w", "-"]);

        let tcpdump = command.arg(filter).stdout(packets).stderr(log).spawn().expect("nsenter starts");
        let mut capture = Capture { tcpdump, dir };
        wait::blocking("tcpdump to listen", || {
            let has_ended = capture.tcpdump.try_wait().expect("a child").is_some();
            assert!(!has_ended, "{}: run `cargo xtask setup`", capture.log());
            if capture.log().contains("listening on") { Ok(()) } else { Err(capture.log()) }
        });
        work();
        capture.finish(netns);
        capture
    }

    /// The kernel hands packets to tcpdump in blocks, so the file is complete only once it contains the end marker
    /// packet.
    fn finish(&mut self, netns: &Netns) {
        let socket = netns.within(|| UdpSocket::bind("127.0.0.1:0")).expect("a socket");
        socket.send_to(END.as_bytes(), socket.local_addr().expect("an address")).expect("sent");
        wait::blocking("the last packet", || if self.has(END) { Ok(()) } else { Err(self.log()) });
        netns.run(&format!("kill {}", self.tcpdump.id()));
        self.tcpdump.wait().expect("a child");
        assert!(self.log().contains("\n0 packets dropped by kernel"), "the capture has gaps: {}", self.log());
    }

    /// Whether any packet contains this string.
    ///
    /// # Panics
    /// When grep does not start.
    #[must_use]
    pub fn has(&self, marker: &str) -> bool {
        let mut grep = Command::new("grep");
        grep.args(["--quiet", "--text", "--fixed-strings", marker]).arg(self.file()).env("LC_ALL", "C");
        grep.status().expect("grep starts").success()
    }

    /// Checks that no packet contains `marker`, and that none matches the filter `forbidden`.
    ///
    /// # Panics
    /// With the first such packets.
    pub fn assert_hides(&self, marker: &str, forbidden: &str) {
        if self.has(marker) {
            let all = self.read(&["-A"]);
            let mut head = "";
            let mut shown = Vec::new();
            for line in all.lines() {
                if line.contains(" IP ") || line.contains(" IP6 ") {
                    head = line;
                } else if let Some(start) = line.find(marker).filter(|_| shown.len() < SHOWN_PACKETS) {
                    shown.push(format!("{head}: {}", &line[start..]));
                }
            }
            panic!("the capture has {marker:?} in plain text:\n{}", shown.join("\n"));
        }

        let plain = self.read(&["-c", &SHOWN_PACKETS.to_string(), forbidden]);
        assert!(plain.is_empty(), "the capture has packets that match `{forbidden}`:\n{plain}");
    }

    fn read(&self, arguments: &[&str]) -> String {
        let output =
            Command::new("tcpdump").arg("-nr").arg(self.file()).args(arguments).output().expect("tcpdump starts");
        assert!(output.status.success(), "tcpdump {arguments:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("packets.pcap")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        // An error means that tcpdump has already exited.
        let _ = self.tcpdump.kill();
        let _ = self.tcpdump.wait();
    }
}
