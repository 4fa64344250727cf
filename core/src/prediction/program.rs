//! The program that reads a cluster's objects, and the known differences between MetalLB's releases and FerroLB.
//!
//! MetalLB has no model of its own here. FerroLB's controller and speaker get the objects without what that release would not read.
//! [`Feature::SharingWithSelectors`] is the exception: the comparison of announcements removes what that release would not announce.

use std::fmt;
use std::sync::Arc;

use ferrolb_compat::Format;
use serde_json::Value;

use crate::classes::Classes;
use crate::config::sources::is_address_pool;
use crate::release::Release;
use crate::speaker::Params;
use crate::view::{ConfigSnapshot, Service};

/// The last release with [`Feature::SharingWithSelectors`].
pub(crate) const LAST_SHARING_WITH_SELECTORS: Release = Release::new(16, 1);

#[derive(Debug, Clone, Default)]
pub struct Program {
    pub product: Product,
    /// The flags of the speakers. The controller has the same classes.
    pub params: Params,
    pub access: Access,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Product {
    #[default]
    FerroLb,
    MetalLb012,
    MetalLb(Release),
}

/// The formats of the configuration that the controller can read, with its release and its RBAC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Access {
    #[default]
    Both,
    Only(Format),
    /// The user may not check the controller's permissions.
    Unknown,
}

/// What FerroLB does, and some or all releases of MetalLB do not.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Feature {
    /// `spec.loadBalancerClass`.
    Classes,
    /// A starting controller reads the IPs of all Services before it assigns one.
    SafeStart,
    /// The label `node.kubernetes.io/exclude-from-external-load-balancers`.
    ExcludeLabel,
    /// The flag `--ignore-exclude-lb`, and its Helm value.
    IgnoreExcludeFlag,
    AddressPools,
    /// The annotations with the prefix `metallb.io/`.
    NewAnnotations,
    /// A Service with `PreferDualStack` accepts one IP family.
    PreferDualStack,
    /// A BGPPeer without `dualStackAddressFamily` gets only the routes of its own family.
    PeerFamilies,
    /// A BGPPeer with `disableMP` gets only the routes of its own family.
    DisableMp,
    /// A Service with the annotation `allow-shared-ip` is announced by layer 2 although one of its L2Advertisements has `serviceSelectors`.
    SharingWithSelectors,
    /// `data.ferrolb`, `--watch-services-without-class`, a request for one IP with `PreferDualStack`, and announcements from excluded
    /// control plane nodes if there is no other node.
    Extensions,
}

impl Product {
    pub(crate) fn has(self, feature: Feature) -> bool {
        let release = match self {
            Self::FerroLb => return true,
            Self::MetalLb012 => return false,
            Self::MetalLb(release) => release,
        };
        match feature {
            Feature::Classes => true,
            Feature::SafeStart | Feature::ExcludeLabel => release >= Release::new(14, 0),
            Feature::IgnoreExcludeFlag => release >= Release::new(14, 4),
            Feature::AddressPools => release < Release::new(14, 0),
            Feature::NewAnnotations => release.has_new_annotations(),
            Feature::PreferDualStack => release >= Release::new(14, 9),
            Feature::PeerFamilies => release >= Release::new(15, 0),
            Feature::DisableMp => release >= Release::new(14, 4),
            Feature::SharingWithSelectors => release <= LAST_SHARING_WITH_SELECTORS,
            Feature::Extensions => false,
        }
    }
}

impl fmt::Display for Product {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FerroLb => f.write_str("FerroLB"),
            Self::MetalLb012 => f.write_str("MetalLB 0.12"),
            Self::MetalLb(release) => write!(f, "MetalLB {release}"),
        }
    }
}

impl Access {
    pub fn only(self) -> Option<Format> {
        match self {
            Self::Only(format) => Some(format),
            Self::Both | Self::Unknown => None,
        }
    }
}

impl Program {
    /// The flags, as far as the product has them.
    pub(crate) fn effective_params(&self) -> Params {
        let mut params = self.params.clone();
        let needs_extension = params.classes.includes_services_without_class;
        if !self.product.has(Feature::Classes)
            || needs_extension && !self.product.has(Feature::Extensions)
        {
            params.classes = Classes::default();
        }
        params.ignore_exclude_label &= self.product.has(Feature::IgnoreExcludeFlag);
        params.ignore_exclude_label |= !self.product.has(Feature::ExcludeLabel);
        params
    }

    pub(crate) fn read_service(&self, service: &Service) -> Service {
        let has = |feature| self.product.has(feature);
        let mut service = service.clone();
        if !has(Feature::Classes) {
            service.load_balancer_class = None;
        }
        if !has(Feature::NewAnnotations) {
            service.new_annotations.clear();
        }
        if !has(Feature::PreferDualStack) || service.requests_ip() && !has(Feature::Extensions) {
            service.prefers_dual_stack = false;
        }
        service
    }

    pub(super) fn read_config(&self, snapshot: &ConfigSnapshot) -> ConfigSnapshot {
        let mut snapshot = snapshot.clone();
        let source = &mut snapshot.source;
        match self.access.only() {
            Some(Format::ConfigMap) => source.resources = None,
            Some(Format::Resources) => source.config = None,
            None => {}
        }
        if !self.product.has(Feature::Extensions) {
            source.settings = None;
            if let Some(resources) = &mut source.resources {
                self.read_resources(Arc::make_mut(resources));
            }
        }
        snapshot
    }

    fn read_resources(&self, resources: &mut Vec<Value>) {
        if !self.product.has(Feature::AddressPools) {
            resources.retain(|resource| !is_address_pool(resource));
        }
        if !self.product.has(Feature::PeerFamilies) {
            let peers = resources
                .iter_mut()
                .filter(|resource| resource["kind"] == "BGPPeer")
                .filter_map(|peer| peer.get_mut("spec")?.as_object_mut());
            for spec in peers {
                // The parser rejects a peer with both fields.
                let has_own_family = spec.remove("disableMP") == Some(true.into())
                    && self.product.has(Feature::DisableMp);
                spec.insert(
                    "dualStackAddressFamily".to_owned(),
                    (!has_own_family).into(),
                );
            }
        }
    }
}
