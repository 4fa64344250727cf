//! Imitates a kernel that cannot filter netlink dumps. `tests/old-kernel` imitates much more, but only for the static binary.

use std::io;
use std::mem::offset_of;
use std::thread;

use libc::{
    BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, seccomp_data, sock_filter, sock_fprog,
};

/// Runs `work` as on Linux 4.19. That also applies to the threads and processes that it starts.
pub(crate) fn without_filtered_dumps(work: impl FnOnce() + Send) {
    thread::scope(|scope| {
        scope.spawn(|| {
            reject_strict_checks();
            work();
        });
    });
}

/// Lets `setsockopt` fail for `NETLINK_GET_STRICT_CHK` in this thread.
#[expect(unsafe_code, reason = "nix has no wrapper for PR_SET_SECCOMP")]
fn reject_strict_checks() {
    let instruction = |code: u32, skip_if_false, value| sock_filter {
        code: code.try_into().unwrap(),
        jt: 0,
        jf: skip_if_false,
        k: value,
    };
    let load = |offset: usize| instruction(BPF_LD | BPF_W | BPF_ABS, 0, offset.try_into().unwrap());
    // The lower half of an argument, on a little-endian machine.
    let argument = |index| offset_of!(seccomp_data, args) + index * size_of::<u64>();
    let skip_unless = |value, skipped| instruction(BPF_JMP | BPF_JEQ | BPF_K, skipped, value);
    let unknown_option = libc::SECCOMP_RET_ERRNO | libc::ENOPROTOOPT.cast_unsigned();
    let mut instructions = [
        load(offset_of!(seccomp_data, nr)),
        skip_unless(libc::SYS_setsockopt.try_into().unwrap(), 5),
        load(argument(1)),
        skip_unless(libc::SOL_NETLINK.cast_unsigned(), 3),
        load(argument(2)),
        skip_unless(libc::NETLINK_GET_STRICT_CHK.cast_unsigned(), 1),
        instruction(BPF_RET | BPF_K, 0, unknown_option),
        instruction(BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = sock_fprog {
        len: instructions.len().try_into().unwrap(),
        filter: instructions.as_mut_ptr(),
    };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: the kernel copies the program and its instructions, which live through the call.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) };
    assert_eq!(result, 0, "seccomp: {}", io::Error::last_os_error());
}
