//! The releases and BGP modes to which a [rejection](super::rejections) or a [difference](super::differences) applies.

use super::{BgpMode, Release};

pub(super) const FIRST: Release = Release::OLDEST;

/// The end of a range of releases that includes the newest one.
pub(super) const OPEN: Release = Release::new(u8::MAX, 0);

pub(super) const ALL_MODES: &[BgpMode] = &[BgpMode::Native, BgpMode::Frr, BgpMode::FrrK8s];
pub(super) const NATIVE: &[BgpMode] = &[BgpMode::Native];
pub(super) const FRR_K8S: &[BgpMode] = &[BgpMode::FrrK8s];
pub(super) const WITH_FRR: &[BgpMode] = &[BgpMode::Frr, BgpMode::FrrK8s];
pub(super) const WITHOUT_FRR_K8S: &[BgpMode] = &[BgpMode::Native, BgpMode::Frr];

/// The mode of `--bgp-mode`, or without that option all modes of the release.
pub(super) fn modes_of(release: Release, mode: Option<BgpMode>) -> Vec<BgpMode> {
    mode.map_or_else(|| release.bgp_modes().to_vec(), |mode| vec![mode])
}

/// Such as ` in native or frr mode`. Empty for all modes of the release.
pub(super) fn in_modes(release: Release, modes: &[BgpMode]) -> String {
    if modes == release.bgp_modes() {
        return String::new();
    }
    let names: Vec<String> = modes.iter().map(ToString::to_string).collect();
    format!(" in {} mode", names.join(" or "))
}
