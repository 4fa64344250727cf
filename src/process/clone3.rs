//! Lets the process start threads under the seccomp profile of an old container runtime.
//!
//! glibc starts threads with the system call `clone3`, and falls back to `clone` only if the error is `ENOSYS`. Old runtimes, such as
//! Docker before 20.10.10, return `EPERM` for system calls that they don't know. MetalLB is not affected, because Go uses `clone`.

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, sock_filter, sock_fprog};
use nix::errno::Errno;
use nix::sys::prctl::set_no_new_privs;

/// Changes the error of a rejected `clone3` to `ENOSYS`. Call this before the first thread starts.
pub fn enable_fallback() {
    if is_rejected() {
        // If this fails, the start of the first thread fails too, and reports the error.
        let _ = set_no_new_privs().and_then(|()| add_filter());
    }
}

#[expect(unsafe_code, reason = "clone3 has no wrapper")]
fn is_rejected() -> bool {
    // SAFETY: the kernel rejects arguments of size 0 without reading them, and starts no process.
    let result = unsafe { libc::syscall(libc::SYS_clone3, std::ptr::null::<u8>(), 0_usize) };
    Errno::result(result) == Err(Errno::EPERM)
}

/// If several seccomp filters return an error, that of the newest counts. A filter cannot allow what an earlier one rejects.
#[expect(unsafe_code, reason = "nix has no wrapper for PR_SET_SECCOMP")]
#[expect(
    clippy::cast_possible_truncation,
    reason = "all values are small constants"
)]
fn add_filter() -> nix::Result<()> {
    let instruction = |code: u32, skip_if_false, value| sock_filter {
        code: code as u16,
        jt: 0,
        jf: skip_if_false,
        k: value,
    };
    let not_implemented = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();
    let mut instructions = [
        // The number of the system call is the first field of `seccomp_data`.
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0),
        instruction(BPF_JMP | BPF_JEQ | BPF_K, 1, libc::SYS_clone3 as u32),
        instruction(BPF_RET | BPF_K, 0, not_implemented),
        instruction(BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = sock_fprog {
        len: instructions.len() as u16,
        filter: instructions.as_mut_ptr(),
    };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel copies the program and its instructions, which live through the call.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) };
    Errno::result(result).map(drop)
}
