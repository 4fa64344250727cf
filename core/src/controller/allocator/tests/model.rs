//! A simple reference implementation that scans all addresses.

use super::*;

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) pools: Vec<Pool>,
    pub(super) services: BTreeMap<ObjectKey, (Vec<IpAddr>, Sharing)>,
}

impl Model {
    pub(super) fn set_pools(&mut self, pools: &[Pool]) -> bool {
        let fits = self.services.iter().all(|(service, (ips, sharing))| {
            let is_shared = |ip| self.others(service, ip).next().is_some();
            common_pool(pools, ips).is_some_and(|pool| {
                let separates = sharing.by_ports && !by_ports(pool, sharing);
                !separates || !ips.iter().copied().any(is_shared)
            })
        });
        if fits {
            self.pools = pools.to_vec();
        }
        fits
    }

    pub(super) fn assign(
        &mut self,
        service: &ObjectKey,
        ips: &[IpAddr],
        sharing: &Sharing,
    ) -> bool {
        let pool = common_pool(&self.pools, ips);
        let sharing = with_pool(pool, sharing);
        let fits = pool.is_some() && ips.iter().all(|ip| self.is_open(service, *ip, &sharing));
        if fits {
            let held = (ips.to_vec(), sharing);
            self.services.insert(service.clone(), held);
        }
        fits
    }

    pub(super) fn allocate(
        &mut self,
        service: &ObjectKey,
        family: IpFamily,
        pool: Option<&str>,
        sharing: &Sharing,
    ) -> Option<Vec<IpAddr>> {
        let mut pools = self.pools.iter().filter(|candidate| match pool {
            Some(name) => candidate.name == name,
            None => candidate.auto_assign,
        });
        let ips = pools.find_map(|pool| self.first_fit(service, family, pool, sharing))?;
        let sharing = with_pool(common_pool(&self.pools, &ips), sharing);
        self.services
            .insert(service.clone(), (ips.clone(), sharing));
        Some(ips)
    }

    fn first_fit(
        &self,
        service: &ObjectKey,
        family: IpFamily,
        pool: &Pool,
        sharing: &Sharing,
    ) -> Option<Vec<IpAddr>> {
        let sharing = &with_pool(Some(pool), sharing);
        let mut found: Vec<IpAddr> = Vec::new();
        for cidr in &pool.addresses {
            let is_wanted = [IpFamily::Dual, IpFamily::of(cidr.network())].contains(&family)
                && found
                    .iter()
                    .all(|ip| ip.is_ipv4() != cidr.network().is_ipv4());
            let mut ips = all(cidr).filter(|ip| !is_avoided(pool, *ip));
            found.extend(ips.find(|ip| is_wanted && self.is_open(service, *ip, sharing)));
        }
        (IpFamily::of_all(&found) == Ok(family)).then_some(found)
    }

    fn others(&self, service: &ObjectKey, ip: IpAddr) -> impl Iterator<Item = &Sharing> {
        let others = self.services.iter();
        others
            .filter(move |(key, (ips, _))| *key != service && ips.contains(&ip))
            .map(|(_, (_, sharing))| sharing)
    }

    fn is_open(&self, service: &ObjectKey, ip: IpAddr, sharing: &Sharing) -> bool {
        self.others(service, ip).all(|theirs| {
            (!sharing.key.is_empty() || sharing.by_ports && theirs.by_ports)
                && theirs.key == sharing.key
                && theirs.backend == sharing.backend
                && !theirs.ports.iter().any(|port| sharing.ports.contains(port))
        })
    }
}

fn all(cidr: &IpNet) -> impl Iterator<Item = IpAddr> + use<> {
    match cidr {
        IpNet::V4(cidr) => {
            let (first, last) = (cidr.network().to_bits(), cidr.broadcast().to_bits());
            (first..=last)
                .map(|bits| std::net::Ipv4Addr::from_bits(bits).into())
                .collect::<Vec<_>>()
        }
        IpNet::V6(cidr) => {
            let (first, last) = (cidr.network().to_bits(), cidr.broadcast().to_bits());
            (first..=last)
                .map(|bits| std::net::Ipv6Addr::from_bits(bits).into())
                .collect()
        }
    }
    .into_iter()
}

fn is_avoided(pool: &Pool, ip: IpAddr) -> bool {
    pool.avoid_buggy_ips
        && ip.is_ipv4()
        && [".0", ".255"]
            .iter()
            .any(|end| ip.to_string().ends_with(end))
}

fn by_ports(pool: &Pool, sharing: &Sharing) -> bool {
    pool.share_ports && sharing.key.is_empty() && sharing.backend.is_empty()
}

fn with_pool(pool: Option<&Pool>, sharing: &Sharing) -> Sharing {
    Sharing {
        by_ports: pool.is_some_and(|pool| by_ports(pool, sharing)),
        ..sharing.clone()
    }
}

/// The pool that all addresses are in.
pub(super) fn common_pool<'a>(pools: &'a [Pool], ips: &[IpAddr]) -> Option<&'a Pool> {
    let has_all = |pool: &&Pool| {
        ips.iter()
            .all(|ip| pool.contains(*ip) && !is_avoided(pool, *ip))
    };
    pools.iter().find(has_all)
}
