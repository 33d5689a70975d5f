//! The process that holds a pod's namespaces (the infra container).
//!
//! This process only waits, and reaps child processes. If the pod shares one PID namespace, this process is PID 1, and
//! the orphaned processes of all containers become its children. SIGTERM and SIGINT terminate it. The kernel does not
//! apply a signal's default action to PID 1 of a PID namespace, so this process waits for these two signals explicitly.
//!
//! A node runs one such process per pod, so the binary must be small. It uses no standard library and needs one page
//! for code and one for the stack.
//!
//! With any argument, such as `--version`, it prints a description and exits.
#![no_std]
#![no_main]

use core::arch::{asm, naked_asm};

/// The description that is printed if any argument is given.
const ABOUT: &str = concat!(
    "minipod-pause ",
    env!("CARGO_PKG_VERSION"),
    ": holds the namespaces of a pod; minipod-podshim starts it without arguments\n"
);

// clippy compiles this crate without the flag that `.cargo/rustc` adds, and so with panics that unwind. Unwinding needs
// the standard library.
#[cfg(clippy)]
extern crate std;

/// The compiler requires a panic handler. No code here panics.
#[cfg(not(clippy))]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    exit(101)
}

const SIGINT: u64 = 2;
const SIGTERM: u64 = 15;
const SIGCHLD: u64 = 17;
const SIG_BLOCK: usize = 0;
const WNOHANG: usize = 1;

#[cfg(target_arch = "x86_64")]
mod number {
    pub const WRITE: usize = 1;
    pub const RT_SIGPROCMASK: usize = 14;
    pub const WAIT4: usize = 61;
    pub const RT_SIGTIMEDWAIT: usize = 128;
    pub const EXIT_GROUP: usize = 231;
}

#[cfg(target_arch = "aarch64")]
mod number {
    pub const WRITE: usize = 64;
    pub const RT_SIGPROCMASK: usize = 135;
    pub const WAIT4: usize = 260;
    pub const RT_SIGTIMEDWAIT: usize = 137;
    pub const EXIT_GROUP: usize = 94;
}

/// A system call with four arguments. Each caller explains why its call is sound.
#[cfg(target_arch = "x86_64")]
unsafe fn call(number: usize, a: usize, b: usize, c: usize, d: usize) -> isize {
    let result: isize;
    // SAFETY: this is the kernel's calling convention for x86-64: the number is in rax, the arguments are in rdi, rsi,
    // rdx and r10. The kernel changes rcx and r11 and leaves all other registers and the stack unchanged.
    unsafe {
        asm!("syscall", inlateout("rax") number as isize => result, in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d,
            lateout("rcx") _, lateout("r11") _, options(nostack));
    }
    result
}

/// A system call with four arguments. Each caller explains why its call is sound.
#[cfg(target_arch = "aarch64")]
unsafe fn call(number: usize, a: usize, b: usize, c: usize, d: usize) -> isize {
    let result: isize;
    // SAFETY: this is the kernel's calling convention for AArch64: the number is in x8, the arguments are in x0 to x3,
    // and the result is in x0. The kernel changes no other register.
    unsafe {
        asm!("svc 0", in("x8") number, inlateout("x0") a as isize => result, in("x1") b, in("x2") c, in("x3") d,
            options(nostack));
    }
    result
}

fn exit(code: usize) -> ! {
    loop {
        // SAFETY: exit_group takes only an integer and does not return.
        unsafe { call(number::EXIT_GROUP, code, 0, 0, 0) };
    }
}

/// The process entry point. `argc` is on top of the stack.
#[cfg(target_arch = "x86_64")]
#[unsafe(no_mangle)]
#[unsafe(naked)]
pub extern "C" fn _start() -> ! {
    naked_asm!("mov rdi, [rsp]", "call {main}", "ud2", main = sym main)
}

/// The process entry point. `argc` is on top of the stack.
#[cfg(target_arch = "aarch64")]
#[unsafe(no_mangle)]
#[unsafe(naked)]
pub extern "C" fn _start() -> ! {
    naked_asm!("ldr x0, [sp]", "bl {main}", "brk #1", main = sym main)
}

extern "C" fn main(arguments: usize) -> ! {
    if arguments > 1 {
        // SAFETY: the kernel only reads the string, which is a constant. A write error is ignored, because there is no
        // way to report it.
        unsafe { call(number::WRITE, 1, ABOUT.as_ptr().addr(), ABOUT.len(), 0) };
        exit(0);
    }

    let mask: u64 = 1 << (SIGINT - 1) | 1 << (SIGTERM - 1) | 1 << (SIGCHLD - 1);
    let set = (&raw const mask).addr();
    let size = size_of::<u64>();

    // SAFETY: `set` points to a signal mask of 8 bytes that lives as long as this function. The null pointer means that
    // the kernel does not return the old mask.
    unsafe { call(number::RT_SIGPROCMASK, SIG_BLOCK, set, 0, size) };
    loop {
        // SAFETY: the kernel only reads the mask. The null pointers mean: no information about the signal and no
        // timeout.
        let signal = unsafe { call(number::RT_SIGTIMEDWAIT, set, 0, 0, size) };
        if signal == SIGINT as isize || signal == SIGTERM as isize {
            exit(0);
        }
        // SAFETY: -1 stands for any child. The null pointers mean: no status and no resource usage.
        while unsafe { call(number::WAIT4, usize::MAX, 0, WNOHANG, 0) } > 0 {}
    }
}
