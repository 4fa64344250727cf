//! The Linux versions that FerroLB and its additions need. `tests/old-kernel/README.md` lists the kernel interfaces behind them.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KernelVersion {
    major: u32,
    minor: u32,
}

impl KernelVersion {
    /// The kernel of CentOS 7, on which everything works that MetalLB 0.12 does.
    pub const OLDEST: Self = Self::new(3, 10);

    /// The forwarding check after a reboot needs the socket option `SO_MEMINFO`.
    pub const FORWARDING_CHECK: Self = Self::new(4, 12);

    /// Earlier kernels reject the rule that updates the set of passed packets (Linux commit 215a31f19ded).
    pub const HANDOVER: Self = Self::new(4, 18);

    const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    /// Reads the output of `uname -r`, such as `3.10.0-1160.el7.x86_64`.
    pub fn parse(release: &str) -> Option<Self> {
        let (major, rest) = release.split_once('.')?;
        let minor = rest
            .split(|character: char| !character.is_ascii_digit())
            .next()?;
        Some(Self::new(major.parse().ok()?, minor.parse().ok()?))
    }
}

impl fmt::Display for KernelVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Linux {}.{}", self.major, self.minor)
    }
}
