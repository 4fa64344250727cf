use std::process::ExitCode;

fn main() -> ExitCode {
    // A release links only this crate with `crt-static`, so the library cannot make this check.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        disable_nss_modules();
    }
    #[cfg(target_os = "linux")]
    ferrolb::process::clone3::enable_fallback();
    // An argument that is not UTF-8 is not a valid flag either, and appears in the error message.
    let args = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned());
    ferrolb::cli::run(&args.collect::<Vec<_>>())
}

/// Resolves host names only with `/etc/hosts` and DNS, which are built into glibc, as a static kubectl does.
///
/// A static glibc would load the other modules in `nsswitch.conf`, such as systemd's on Fedora and Arch. They bring the host's own glibc
/// into the process, which then crashes.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "the crate libc lacks this function of <nss.h>")]
fn disable_nss_modules() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both arguments are static C strings, and no other thread exists yet.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}
