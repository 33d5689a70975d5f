//! Boots the virtual machine, shows its console and reads the tests' result from it.

use crate::run;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The init script prints this at its end, followed by the tests' exit code.
pub const VERDICT: &str = "minipod-vm: exit ";
/// A test prints this when it wants the machine killed (`nodeagent/tests/power_cut.rs`).
const CUT: &str = "minipod-vm: cut the power";
/// The init script prints this every 10 s, so that a frozen machine can be told from a slow test.
const HEARTBEAT: &str = "minipod-vm: alive";
/// A machine that prints nothing for this long is frozen. The time also covers the boot on a busy host.
const SILENCE_LIMIT: Duration = Duration::from_secs(120);
/// Console input that shows the state of a stuck machine. Ctrl-A b sends a break, after which Linux accepts a SysRq
/// key: `8` turns on all messages, `l` prints the processors' stacks, and `w` those of blocked tasks. Ctrl-A c opens
/// qemu's monitor, which responds even if the kernel does not.
const STATE_REQUESTS: [&str; 4] = ["\x01b8", "\x01bl", "\x01bw", "\x01cinfo registers -a\n"];
/// How long to wait for the response to each of [`STATE_REQUESTS`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between the line [`CUT`] and the kill, for the first, second and third cut. The times are chosen to hit the
/// tested node agent while it downloads, unpacks or flushes a container image.
const CUT_AFTER_MS: [u64; 3] = [400, 1_500, 4_000];
/// The machine's processors, one for each of the two test threads.
const PROCESSORS: u32 = 2;
/// With counted time, a busy machine's heartbeats come less often. This factor allows for that.
const COUNTED_SLOWNESS: u32 = 5;
/// Maximum number of console lines that wait to be printed.
const LINES: usize = 1024;

/// The parts and limits of a virtual machine.
pub struct Machine<'a> {
    pub guest: Guest<'a>,
    pub kernel: &'a Path,
    pub initramfs: &'a Path,
    /// The root file system. The machine writes to it.
    pub disk: Disk<'a>,
    pub memory_mb: u32,
    /// The time limit of each boot.
    pub time_limit: Duration,
    pub time: Time,
}

/// The machine's architecture.
#[derive(Clone, Copy)]
pub enum Guest<'a> {
    Amd64,
    /// Emulates the CPU of the Raspberry Pi 4. The machine only reads its second disk.
    Arm64 {
        second_disk: Option<&'a Path>,
        kernel_arguments: &'a str,
    },
}

/// The source of the machine's time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Time {
    /// The machine's time passes as fast as the host's.
    Real,
    /// Each instruction takes 2 ns, however slow the emulation is. With real time on a slow or busy host, the nodes'
    /// leases, API server sessions and tunnels time out.
    Counted,
    /// Each instruction takes 1 ns. Whole clusters of debug binaries need that speed to stay within the tests' timeouts.
    CountedFast,
}

/// The image of a root file system.
#[derive(Clone, Copy)]
pub enum Disk<'a> {
    /// A raw image, which keeps all writes.
    Plain(&'a Path),
    /// A qcow2 image, which loses writes that were not flushed before the machine is killed.
    Lossy(&'a Path),
}

/// How a boot of the machine ended.
enum End {
    /// The tests finished with this exit code.
    Verdict(String),
    /// A test asked for a power cut.
    Cut,
}

/// The running qemu process. Dropping this kills it.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the machine until its tests report their result. After each power cut that a test asks for, it boots the
/// machine again from the same disk.
///
/// # Errors
/// When tests fail, or the machine stops without a result, freezes or exceeds its time limit.
pub fn run(machine: &Machine) -> Result<(), String> {
    for after_ms in CUT_AFTER_MS.into_iter().chain([0]) {
        match boot(machine, Duration::from_millis(after_ms))? {
            End::Verdict(code) if code == "0" => return Ok(()),
            End::Verdict(code) => return Err(format!("tests in the machine failed (exit code {code})")),
            End::Cut => println!("==> the machine was killed {after_ms} ms after it was asked for"),
        }
    }
    Err(format!("a test wants the power cut more than {} times", CUT_AFTER_MS.len()))
}

/// Boots the machine once. After a request for a power cut, the machine keeps running for `cut_after` and is then
/// killed.
fn boot(machine: &Machine, cut_after: Duration) -> Result<End, String> {
    run::step(&format!("boot a machine (at most {} s, {} MB)", machine.time_limit.as_secs(), machine.memory_mb));
    let mut qemu = command(machine);
    let child = qemu.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut running = Running(child.map_err(|e| format!("start {}: {e}", qemu.get_program().display()))?);
    let console = running.0.stdout.take().ok_or("qemu has no console")?;
    let mut input = running.0.stdin.take().ok_or("qemu has no input")?;
    let (sender, lines) = mpsc::sync_channel(LINES);
    let reader = std::thread::spawn(move || {
        let mut console = BufReader::new(console);
        let mut line = Vec::new();
        while console.read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
            let text = String::from_utf8_lossy(&line).trim_end().to_owned();
            line.clear();
            if sender.send(text).is_err() {
                return;
            }
        }
    });

    let silence_limit = if machine.time == Time::Real { SILENCE_LIMIT } else { SILENCE_LIMIT * COUNTED_SLOWNESS };
    let end = follow(&lines, machine.time_limit, silence_limit);
    if end.is_err() {
        print_state(&mut input, &lines);
    }
    if matches!(end, Ok(End::Cut)) {
        // Nobody reads the channel during this sleep. Its capacity is enough for the few lines that the machine prints.
        std::thread::sleep(cut_after);
    }

    drop((running, lines));
    let _ = reader.join();
    end
}

/// Prints the console's lines until the tests report their result, ask for a power cut, or exceed a limit.
fn follow(lines: &mpsc::Receiver<String>, time_limit: Duration, silence_limit: Duration) -> Result<End, String> {
    let end = Instant::now() + time_limit;
    let mut last = String::new();
    loop {
        let time_left = end.saturating_duration_since(Instant::now());
        match lines.recv_timeout(time_left.min(silence_limit)) {
            Ok(line) if line == HEARTBEAT => {}
            Ok(line) => {
                if let Some((_, code)) = line.split_once(VERDICT) {
                    return Ok(End::Verdict(code.trim().to_owned()));
                }
                println!("{line}");
                if line.contains(CUT) {
                    return Ok(End::Cut);
                }
                last = line;
            }
            Err(RecvTimeoutError::Timeout) if silence_limit < time_left => {
                let seconds = silence_limit.as_secs();
                return Err(format!("the machine is frozen: no heartbeat for {seconds} s; its last line: {last}"));
            }
            Err(RecvTimeoutError::Timeout) => {
                return Err(format!(
                    "the machine did not end within {} s; its last line: {last}",
                    time_limit.as_secs()
                ));
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Err(format!("the machine ended without a verdict; its last line: {last}"));
            }
        }
    }
}

/// Prints the kernel's stacks and the processors' registers, unless qemu has exited.
fn print_state(input: &mut ChildStdin, lines: &mpsc::Receiver<String>) {
    for request in STATE_REQUESTS {
        if input.write_all(request.as_bytes()).is_err() {
            return;
        }

        let end = Instant::now() + RESPONSE_TIMEOUT;
        while let Some(time_left) = end.checked_duration_since(Instant::now())
            && let Ok(line) = lines.recv_timeout(time_left)
        {
            // The monitor's echo is full of escape sequences, and the floating-point registers explain no hang.
            if !["(qemu)", "FPR", "XMM", "YMM"].iter().any(|prefix| line.starts_with(prefix)) {
                println!("{line}");
            }
        }
    }
}

fn command(machine: &Machine) -> Command {
    let (mut qemu, kernel_arguments) = emulator(machine.guest);
    qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-nic", "none"]);
    qemu.args(["-serial", "mon:stdio"]);
    match machine.time {
        Time::Real => qemu.args(["-smp", &PROCESSORS.to_string()]),
        // Processors share the counted time, so a second one would add no speed.
        Time::Counted => qemu.args(["-smp", "1", "-icount", "shift=1"]),
        Time::CountedFast => qemu.args(["-smp", "1", "-icount", "shift=0"]),
    };
    qemu.args(["-m", &machine.memory_mb.to_string()]);
    qemu.arg("-kernel").arg(machine.kernel).arg("-initrd").arg(machine.initramfs);

    // When qemu is killed, a qcow2 image loses data that the machine has written but not flushed, because the tables
    // that locate the data are still in qemu's memory. So the image acts like a real disk with a write cache. A machine
    // with a raw image has no power cuts, so `cache=unsafe` can skip its flushes.
    let drive = match machine.disk {
        Disk::Plain(image) => format!("file={},if=virtio,format=raw,cache=unsafe", image.display()),
        Disk::Lossy(image) => format!("file={},if=virtio,format=qcow2,cache=writeback", image.display()),
    };
    qemu.arg("-drive").arg(drive);
    if let Guest::Arm64 { second_disk: Some(image), .. } = machine.guest {
        qemu.arg("-drive").arg(format!("file={},if=virtio,format=raw,readonly=on", image.display()));
    }

    // `nokaslr`, `norandmaps` and `mitigations=off` save time: qemu translates code again for each address at which it
    // runs. A machine that only runs our tests needs no such protection.
    let common = "quiet loglevel=4 panic=-1 nokaslr norandmaps mitigations=off cgroup_no_v1=all sysrq_always_enabled";
    qemu.arg("-append").arg(format!("{kernel_arguments} {common}"));
    qemu
}

/// qemu with the guest's processor, and the kernel's arguments for that guest. qemu always emulates, because nested KVM
/// fails in ways that have nothing to do with our tests.
fn emulator(guest: Guest<'_>) -> (Command, String) {
    match guest {
        Guest::Amd64 => {
            // One thread must emulate all processors. Linux patches its own code when a static key changes, as with the
            // first CPU limit of a cgroup, and puts a breakpoint there meanwhile. With `thread=multi`, qemu 7.2 can
            // keep its translation of that breakpoint after Linux has removed it. The processors then trap there
            // silently, forever.
            let mut qemu = Command::new("qemu-system-x86_64");
            qemu.args(["-accel", "tcg,thread=single", "-cpu", "max"]);
            (qemu, "console=ttyS0".to_owned())
        }
        Guest::Arm64 { kernel_arguments, .. } => {
            let mut qemu = Command::new("qemu-system-aarch64");
            qemu.args(["-accel", "tcg,thread=multi", "-machine", "virt", "-cpu", "cortex-a72"]);
            (qemu, format!("console=ttyAMA0 {kernel_arguments}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frozen_machine_differs_from_a_slow_one() {
        let error = |time_limit, silence_limit| {
            let (console, lines) = mpsc::channel();
            for line in ["running 5 tests", HEARTBEAT] {
                console.send(line.to_owned()).expect("sent");
            }
            follow(&lines, time_limit, silence_limit).err().expect("no verdict")
        };
        let frozen = error(SILENCE_LIMIT, Duration::from_millis(10));
        assert!(frozen.contains("is frozen") && frozen.ends_with("running 5 tests"), "{frozen}");

        let slow = error(Duration::from_millis(10), SILENCE_LIMIT);
        assert!(slow.contains("did not end"), "{slow}");
        assert!(include_str!("vm-init.sh").contains(HEARTBEAT));
    }
}
