//! Random operations give the same results as the [`Model`].

use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::model::{Model, common_pool};
use super::*;

const SERVICES: usize = 12;

/// Blocks of four addresses on both sides of a .255, half of them IPv6, in three pools or none.
fn any_pools() -> impl Strategy<Value = Vec<Pool>> {
    let block = |number: usize| match (number / 2, 240 + 4 * (number / 2)) {
        (_, place) if number.is_multiple_of(2) => {
            format!("10.0.{}.{}/30", place / 256, place % 256)
        }
        (_, place) => format!("fd00::{place:x}/126"),
    };
    let flags = proptest::collection::vec(any::<(bool, bool, bool)>(), 3);
    let places = prop_oneof![Just(vec![0; 16]), proptest::collection::vec(0_usize..4, 16),];
    let order = Just((0..16).collect::<Vec<usize>>()).prop_shuffle();
    (places, order, flags).prop_map(move |(places, order, flags)| {
        let make =
            |(number, (auto_assign, avoid_buggy_ips, share_ports)): (usize, (bool, bool, bool))| {
                let blocks = order.iter().filter(|block| places[**block] == number);
                let blocks: Vec<String> = blocks.map(|number| block(*number)).collect();
                let blocks: Vec<&str> = blocks.iter().map(String::as_str).collect();
                Pool {
                    auto_assign,
                    avoid_buggy_ips,
                    share_ports,
                    ..pool(["a", "b", "c"][number], &blocks)
                }
            };
        flags.into_iter().enumerate().map(make).collect()
    })
}

fn any_sharing() -> impl Strategy<Value = Sharing> {
    (
        select(vec!["", "", "k", "k", "l"]),
        select(vec!["", "", "", "app=a"]),
        subsequence(vec![80, 81, 82], 0..3),
    )
        .prop_map(|(key, backend, ports)| sharing(key, backend, &ports))
}

#[derive(Debug, Clone)]
enum Operation {
    SetPools(Vec<Pool>),
    Assign(usize, Vec<IpAddr>, Sharing),
    Allocate(usize, IpFamily, Option<&'static str>, Sharing),
    Unassign(usize),
}

fn any_operation() -> impl Strategy<Value = Operation> {
    let service = || 0..SERVICES;
    let family = select(vec![V4, IpFamily::V6, IpFamily::Dual]);
    let pool = select(vec![None, None, Some("a"), Some("b"), Some("x")]);
    let ips = (240_u32..272, 240_u32..272, 0_usize..3).prop_map(|(v4, v6, families)| {
        let both = [
            format!("10.0.{}.{}", v4 / 256, v4 % 256),
            format!("fd00::{v6:x}"),
        ];
        let both = ips(&[&both[0], &both[1]]);
        match families {
            0 => both,
            one => vec![both[one - 1]],
        }
    });
    prop_oneof![
        1 => any_pools().prop_map(Operation::SetPools),
        4 => (service(), ips, any_sharing()).prop_map(|(s, ips, sharing)| Operation::Assign(s, ips, sharing)),
        8 => (service(), family, pool, any_sharing())
            .prop_map(|(s, family, pool, sharing)| Operation::Allocate(s, family, pool, sharing)),
        4 => service().prop_map(Operation::Unassign),
    ]
}

proptest! {
    #[test]
    fn allocates_like_the_model(
        pools in any_pools(),
        operations in proptest::collection::vec(any_operation(), 1..100),
    ) {
        let mut allocator = allocator(&pools);
        let mut model = Model { pools, ..Model::default() };
        let service = |number: &usize| key(&format!("s{number}"));
        for operation in &operations {
            match operation {
                Operation::SetPools(pools) => {
                    prop_assert_eq!(allocator.set_pools(pools).is_ok(), model.set_pools(pools));
                }
                Operation::Assign(number, ips, sharing) => {
                    let service = service(number);
                    let result = allocator.assign_to(&service, ips, sharing);
                    prop_assert_eq!(result.is_ok(), model.assign(&service, ips, sharing), "{:?}", result);
                }
                Operation::Allocate(number, family, pool, sharing) => {
                    let service = service(number);
                    allocator.unassign(&service);
                    model.services.remove(&service);
                    let result = allocator.allocate(&service, *family, *pool, sharing);
                    prop_assert_eq!(result, model.allocate(&service, *family, *pool, sharing));
                }
                Operation::Unassign(number) => {
                    let service = service(number);
                    prop_assert_eq!(allocator.unassign(&service).is_some(), model.services.remove(&service).is_some());
                }
            }
            for number in 0..SERVICES {
                let service = service(&number);
                let held = model.services.get(&service).map(|(ips, _)| ips.as_slice());
                prop_assert_eq!(allocator.addresses(&service), held);
                prop_assert_eq!(allocator.pool(&service), held.and_then(|ips| Some(&*common_pool(&model.pools, ips)?.name)));
            }
            for (pool, usage) in model.pools.iter().zip(allocator.usage()) {
                let held = model.services.values().flat_map(|(ips, _)| ips);
                let held: BTreeSet<_> = held.filter(|ip| pool.contains(**ip)).collect();
                prop_assert_eq!(usage.total().in_use, i64::try_from(held.len()).unwrap());
            }
        }
    }
}
