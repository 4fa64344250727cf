//! What the rules read: each custom resource as it is written, beside its parsed form.
//!
//! The parsed form has the pools and nodes that an object selects. It lacks what FerroLB tolerates, such as a repeated entry.

use std::collections::HashMap;

use serde_json::Value;

use super::nodes::{Nodes, Selection};
use crate::config::{BgpAdvertisement, Config, Peer, Pool};
use crate::text::list;

pub(super) const ADDRESS_POOL: &str = "AddressPool";
pub(super) const BGP_ADVERTISEMENT: &str = "BGPAdvertisement";
pub(super) const BGP_PEER: &str = "BGPPeer";
pub(super) const IP_ADDRESS_POOL: &str = "IPAddressPool";

pub(super) struct Resources<'a> {
    pub(super) config: &'a Config,
    objects: Vec<Object<'a>>,
    pub(super) nodes: Nodes<'a>,
    /// In the order of [`Config::peers`].
    pub(super) peers: Vec<PeerResource<'a>>,
    /// Also those of kind AddressPool.
    pub(super) pools: Vec<PoolResource<'a>>,
    advertisements: Vec<AdvertisementResource<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct Object<'a> {
    pub(super) version: &'a str,
    pub(super) kind: &'a str,
    pub(super) name: &'a str,
    pub(super) spec: &'a Value,
}

pub(super) struct PeerResource<'a> {
    pub(super) object: Object<'a>,
    pub(super) parsed: &'a Peer,
    pub(super) nodes: Selection<'a>,
}

pub(super) struct AdvertisementResource<'a> {
    pub(super) name: &'a str,
    pub(super) parsed: &'a BgpAdvertisement,
    pub(super) nodes: Selection<'a>,
}

pub(super) struct PoolResource<'a> {
    pub(super) object: Object<'a>,
    pub(super) parsed: &'a Pool,
    /// Indices in [`Resources::advertisements`]. Empty for an AddressPool, to which MetalLB applies no BGPAdvertisement.
    advertisements: Vec<usize>,
}

impl<'a> Resources<'a> {
    pub(super) fn new(config: &'a Config, objects: &'a [Value], nodes: &'a [Value]) -> Self {
        let objects: Vec<Object<'a>> = objects.iter().filter_map(Object::new).collect();
        let of_kind = |kind| objects.iter().filter(move |object| object.kind == kind);
        let peers = of_kind(BGP_PEER)
            .zip(&config.peers)
            .map(|(object, parsed)| PeerResource {
                object: *object,
                parsed,
                nodes: Selection::new(&parsed.node_selectors),
            })
            .collect();
        // The advertisements inside AddressPools come first, and have no object of their own.
        let inside_pools = config
            .bgp_advertisements
            .len()
            .saturating_sub(of_kind(BGP_ADVERTISEMENT).count());
        let advertisements: Vec<_> = of_kind(BGP_ADVERTISEMENT)
            .zip(config.bgp_advertisements.iter().skip(inside_pools))
            .map(|(object, parsed)| AdvertisementResource {
                name: object.name,
                parsed,
                nodes: Selection::new(&parsed.node_selectors),
            })
            .collect();
        let mut by_pool: HashMap<&str, Vec<usize>> = HashMap::new();
        for (index, advertisement) in advertisements.iter().enumerate() {
            for pool in advertisement.parsed.pools.iter() {
                by_pool.entry(pool).or_default().push(index);
            }
        }
        let pools = objects
            .iter()
            .filter(|object| [IP_ADDRESS_POOL, ADDRESS_POOL].contains(&object.kind))
            .zip(&config.pools)
            .map(|(object, parsed)| PoolResource {
                object: *object,
                parsed,
                advertisements: by_pool
                    .remove(object.name)
                    .filter(|_| object.kind == IP_ADDRESS_POOL)
                    .unwrap_or_default(),
            })
            .collect();
        Self {
            config,
            objects,
            nodes: Nodes::new(nodes),
            peers,
            pools,
            advertisements,
        }
    }

    pub(super) fn advertisements_of(
        &self,
        pool: &PoolResource<'_>,
    ) -> impl Iterator<Item = &AdvertisementResource<'a>> {
        pool.advertisements
            .iter()
            .filter_map(|index| self.advertisements.get(*index))
    }

    /// The names of the objects of one kind whose `spec` has a property, or `None` if there is no such object.
    pub(super) fn names(&self, kind: &str, applies: impl Fn(&Value) -> bool) -> Option<String> {
        let objects = self
            .objects
            .iter()
            .filter(|object| object.kind == kind && applies(object.spec));
        listed(objects.map(|object| object.name))
    }
}

impl<'a> Object<'a> {
    /// `None` for an object of another API group, such as a Secret or Calico's BGPPeer.
    fn new(object: &'a Value) -> Option<Self> {
        Some(Self {
            version: object["apiVersion"].as_str()?.strip_prefix("metallb.io/")?,
            kind: object["kind"].as_str()?,
            name: object["metadata"]["name"].as_str().unwrap_or_default(),
            spec: &object["spec"],
        })
    }

    /// Empty if the field is absent.
    pub(super) fn text(&self, field: &str) -> &'a str {
        self.spec[field].as_str().unwrap_or_default()
    }
}

impl PoolResource<'_> {
    pub(super) fn is_advertised(&self) -> bool {
        !self.advertisements.is_empty()
    }
}

/// The entries of a list, which may be absent.
pub(super) fn entries(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The first names for a message, or `None` if there is no name.
pub(super) fn listed<'n>(names: impl Iterator<Item = &'n str>) -> Option<String> {
    let names: Vec<&str> = names.collect();
    (!names.is_empty()).then(|| list(&names))
}
