//! The releases of MetalLB that a conversion or a prediction can have as its target.

use std::fmt;
use std::str::FromStr;

/// A release of MetalLB from 0.13.4 on, the first that can express every 0.12 configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    minor: u8,
    patch: u8,
}

impl Release {
    /// The last patch release of each minor release.
    pub(crate) const LAST: [Self; 4] = [
        Self::new(13, 12),
        Self::new(14, 9),
        Self::new(15, 3),
        Self::new(16, 1),
    ];

    /// Whether the release reads the annotations with the prefix `metallb.io/`.
    pub fn has_new_annotations(self) -> bool {
        self >= Self::new(14, 9)
    }

    pub const fn new(minor: u8, patch: u8) -> Self {
        Self { minor, patch }
    }
}

impl Default for Release {
    fn default() -> Self {
        Self::new(16, 1)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0.{}.{}", self.minor, self.patch)
    }
}

impl FromStr for Release {
    type Err = &'static str;

    /// Parses `0.14.5`; `0.14` is the last patch release.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.trim_start_matches('v').split('.').map(str::parse);
        let numbers: Vec<u8> = numbers.collect::<Result<_, _>>().unwrap_or_default();
        Self::LAST
            .into_iter()
            .find_map(|last| match numbers[..] {
                [0, minor] if minor == last.minor => Some(last),
                [0, minor, patch] if minor == last.minor && patch <= last.patch => {
                    Some(Self { minor, patch })
                }
                _ => None,
            })
            .filter(|release| *release >= Self::new(13, 4))
            .ok_or("must be between 0.13.4 and 0.16.1, for example 0.14 or 0.14.9")
    }
}
