//! The releases of MetalLB that a conversion or a prediction can have as its target, and their BGP modes.

use std::fmt;
use std::str::FromStr;

use crate::config::BgpType;

/// A release of MetalLB from 0.13.4 on, the first that can express every 0.12 configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    minor: u8,
    patch: u8,
}

impl Release {
    pub(crate) const OLDEST: Self = Self::new(13, 4);

    /// The newest release whose rules are known.
    const NEWEST: Self = Self::new(16, 2);

    /// The last patch release of each minor release.
    pub(crate) const LAST: [Self; 4] = [
        Self::new(13, 12),
        Self::new(14, 9),
        Self::new(15, 3),
        Self::NEWEST,
    ];

    /// Whether the release reads the annotations with the prefix `metallb.io/`.
    pub fn has_new_annotations(self) -> bool {
        self >= Self::new(14, 9)
    }

    pub fn bgp_modes(self) -> &'static [BgpMode] {
        if self < Self::new(14, 0) {
            &[BgpMode::Native, BgpMode::Frr]
        } else {
            &[BgpMode::Native, BgpMode::Frr, BgpMode::FrrK8s]
        }
    }

    /// The later releases in the order in which to suggest them: the nearest minor release first, and of each the last patch release first.
    pub(crate) fn later(self) -> impl Iterator<Item = Self> {
        Self::LAST
            .into_iter()
            .flat_map(|last| {
                (0..=last.patch)
                    .rev()
                    .map(move |patch| Self { patch, ..last })
            })
            .filter(move |release| *release > self)
    }

    pub const fn new(minor: u8, patch: u8) -> Self {
        Self { minor, patch }
    }
}

impl Default for Release {
    fn default() -> Self {
        Self::NEWEST
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0.{}.{}", self.minor, self.patch)
    }
}

impl FromStr for Release {
    type Err = String;

    /// Parses `0.14.5`; `0.14` is the last patch release.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers: Vec<u32> = text
            .trim_start_matches('v')
            .split('.')
            .map(str::parse)
            .collect::<Result<_, _>>()
            .unwrap_or_default();
        Self::LAST
            .into_iter()
            .find_map(|last| match numbers[..] {
                [0, minor] if minor == u32::from(last.minor) => Some(last),
                [0, minor, patch] if minor == u32::from(last.minor) => {
                    let patch = u8::try_from(patch).ok()?;
                    (patch <= last.patch).then_some(Self { patch, ..last })
                }
                _ => None,
            })
            .filter(|release| *release >= Self::OLDEST)
            .ok_or_else(|| why_unknown(&numbers))
    }
}

/// The error for the parts of a version that is not a known release.
fn why_unknown(numbers: &[u32]) -> String {
    let (oldest, newest) = (Release::OLDEST, Release::NEWEST);
    let newest_numbers = [0, newest.minor, newest.patch].map(u32::from);
    if matches!(numbers.len(), 2 | 3) && *numbers > newest_numbers[..] {
        format!(
            "the newest release that this version of FerroLB can check is {newest}: name {newest} instead, and read MetalLB's release notes for the later changes"
        )
    } else {
        format!("must be between {oldest} and {newest}, for example 0.14 or 0.14.9")
    }
}

/// MetalLB's `METALLB_BGP_TYPE`. Unlike [`BgpType`], it tells the two modes with FRR apart, which accept different custom resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BgpMode {
    Native,
    Frr,
    FrrK8s,
}

impl fmt::Display for BgpMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Native => "native",
            Self::Frr => "frr",
            Self::FrrK8s => "frr-k8s",
        })
    }
}

impl FromStr for BgpMode {
    type Err = <BgpType as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "frr-k8s" => Ok(Self::FrrK8s),
            _ => text.parse::<BgpType>().map(Self::from),
        }
    }
}

impl From<BgpType> for BgpMode {
    fn from(bgp_type: BgpType) -> Self {
        match bgp_type {
            BgpType::Native => Self::Native,
            BgpType::Frr => Self::Frr,
        }
    }
}

impl From<BgpMode> for BgpType {
    fn from(mode: BgpMode) -> Self {
        match mode {
            BgpMode::Native => Self::Native,
            BgpMode::Frr | BgpMode::FrrK8s => Self::Frr,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minor_release_and_default_are_the_last_patch_release() {
        let newest = Release::new(16, 2);
        assert_eq!(Release::default(), newest);
        for text in ["0.16", "0.16.2", "v0.16.2"] {
            assert_eq!(text.parse(), Ok(newest), "{text}");
        }
        assert_eq!("0.16.1".parse(), Ok(Release::new(16, 1)));
    }

    #[test]
    fn error_for_a_later_release_offers_the_newest_one() {
        for (text, is_later) in [
            ("0.16.3", true),
            ("0.16.258", true),
            ("v0.17", true),
            ("1.0.0", true),
            ("0.14.10", false),
            ("0.13.3", false),
            ("16", false),
            ("latest", false),
        ] {
            let error = text.parse::<Release>().unwrap_err();
            assert!(error.contains("0.16.2"), "{text}: {error}");
            assert_eq!(error.contains("instead"), is_later, "{text}: {error}");
        }
    }
}
