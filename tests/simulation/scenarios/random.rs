//! Random histories of both kinds, each of which follows from its seed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use super::variable;
use crate::model::conditions::{Conditions, Environment, Kind};
use crate::model::event::Event;
use crate::model::history::History;
use crate::model::invariants::{EXCEPTIONS, FAST_FAILOVER};
use crate::model::manifest::Manifest;
use crate::model::tally::{Tally, Totals};

/// How many histories of each kind `.ci/run` includes. Together they take about two minutes on two cores.
const QUICK_HISTORIES: u64 = 50;

/// The most that the clients may suffer in those with any faults at once. Each is up to about a tenth above today's total.
const CEILINGS: Totals = Totals {
    lost: 570,
    long_stalls: 27,
    hangs: 50,
    unserved: Duration::from_secs(520),
};

/// A long run prints its progress after this many histories, which take a few minutes.
const PROGRESS_INTERVAL: u64 = 500;

/// Calls `run` for each seed, on all cores.
fn for_each_seed(seeds: Range<u64>, run: impl Fn(u64) + Sync) {
    let first = seeds.start;
    let seeds = Mutex::new(seeds);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
                    let begun = seed - first + 1;
                    if begun.is_multiple_of(PROGRESS_INTERVAL) {
                        println!("running history {begun}");
                    }
                    run(seed);
                }
            });
        }
    });
}

/// The history of a seed behind a closed port, with one node in another subnet.
///
/// No seed draws that environment. Its totals would hide those of the others, because a `Local` Service is unserved for as long as its
/// pod runs on that node, whatever the speakers do.
fn in_two_subnets(seed: u64, kind: Kind) -> (History, Conditions) {
    let (history, mut conditions) = History::random(seed, kind);
    conditions.environment = Environment::ClosedPortAndTwoSubnets;
    (history, conditions)
}

/// Runs histories, and prints what they have judged. Panics with the shortest form of each that fails.
fn run_all(
    kind: Kind,
    seeds: Range<u64>,
    generate: fn(u64, Kind) -> (History, Conditions),
) -> Tally {
    let results = Mutex::new((Tally::default(), Vec::new()));
    for_each_seed(seeds, |seed| {
        let (history, conditions) = generate(seed, kind);
        let mut tally = Tally::default();
        let (result, _) = history.run_under(conditions, false, &mut tally);
        let failure = result.is_err().then(|| {
            let shortest = history.shrink(conditions);
            let (result, _) = shortest.run_under(conditions, false, &mut Tally::default());
            let failure = format!(
                "{result:?}\n  {kind:?}, {:?}, {shortest:?}",
                conditions.environment
            );
            println!("{failure}");
            failure
        });
        let (total, failures) = &mut *results.lock().unwrap();
        total.add(tally);
        failures.extend(failure);
    });
    let (total, failures) = results.into_inner().unwrap();
    println!(
        "{kind:?}: {}\n{total}{:9} histories failed",
        total.totals,
        failures.len()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    total
}

/// As many seeds as `HISTORIES` says, starting with `SEED`.
fn chosen_seeds(default_count: u64) -> Range<u64> {
    let first = variable("SEED", 0);
    first..first + variable("HISTORIES", default_count)
}

mod fixed {
    use super::*;

    #[test]
    #[ignore = "takes a minute: run by tests/run scenarios"]
    fn histories_with_one_fault_at_a_time() {
        let tally = run_all(Kind::OneAtATime, 0..QUICK_HISTORIES, History::random);
        assert!(tally.failovers_within(FAST_FAILOVER) > 0);
    }

    #[test]
    #[ignore = "takes a minute: run by tests/run scenarios"]
    fn histories_with_any_faults_at_once() {
        // The same seeds would begin with the same events as the other kind.
        let totals = run_all(
            Kind::AnyAtOnce,
            QUICK_HISTORIES..2 * QUICK_HISTORIES,
            History::random,
        )
        .totals;
        assert!(
            totals.lost <= CEILINGS.lost
                && totals.long_stalls <= CEILINGS.long_stalls
                && totals.hangs <= CEILINGS.hangs
                && totals.unserved <= CEILINGS.unserved,
            "{totals}, but the ceilings are {CEILINGS}"
        );
    }

    #[test]
    #[ignore = "takes ten seconds: run by tests/run scenarios"]
    fn histories_in_two_subnets() {
        run_all(Kind::OneAtATime, 0..5, in_two_subnets);
        run_all(Kind::AnyAtOnce, 5..10, in_two_subnets);
    }
}

fn environment_name(history: &History, conditions: Conditions) -> String {
    match (conditions.environment, history.manifest) {
        (Environment::Usual, Manifest::Metallb) => "MetallbManifest".to_owned(),
        (environment, _) => format!("{environment:?}"),
    }
}

/// Prints the totals of each environment, beside those of the same histories with `defaults: metallb`. Before that, it lists the
/// histories in which FerroLB's clients have more losses or hangs, for [`one`].
///
/// Returns the totals of all environments: FerroLB's, and the control's.
fn compare_with_control(seeds: Range<u64>) -> [Totals; 2] {
    let rows = Mutex::new(BTreeMap::<String, [Tally; 2]>::new());
    for_each_seed(seeds, |seed| {
        let (mut history, conditions) = History::random(seed, Kind::AnyAtOnce);
        history.keep_settings();
        let [ours, control] = [false, true].map(|is_control| {
            let conditions = Conditions {
                is_control,
                ..conditions
            };
            let mut tally = Tally::default();
            // A history that ends early would have too low totals.
            let (result, _) = history.run_under(conditions, false, &mut tally);
            assert_eq!(result, Ok(()), "{conditions:?}, {history:?}");
            tally
        });
        let environment = environment_name(&history, conditions);
        if ours.totals.lost > control.totals.lost || ours.totals.hangs > control.totals.hangs {
            println!(
                "{environment}, seed {seed}: {} against {}",
                ours.totals, control.totals
            );
        }
        let mut rows = rows.lock().unwrap();
        let row = rows.entry(environment).or_default();
        row[0].add(ours);
        row[1].add(control);
    });
    let mut sums = <[Tally; 2]>::default();
    for (environment, [ours, control]) in rows.into_inner().unwrap() {
        println!("{environment}, {} histories", ours.histories);
        println!("  FerroLB            {}", ours.totals);
        println!("  defaults: metallb  {}", control.totals);
        sums[0].add(ours);
        sums[1].add(control);
    }
    let [ours, control] = sums;
    println!("all environments");
    println!("  FerroLB            {}", ours.totals);
    println!("  defaults: metallb  {}", control.totals);
    print_causes(
        "long stalls",
        [&ours.long_stalls_by_cause, &control.long_stalls_by_cause],
    );
    print_causes("hangs", [&ours.hangs_by_cause, &control.hangs_by_cause]);
    [ours.totals, control.totals]
}

fn print_causes(title: &str, sides: [&BTreeMap<&'static str, u64>; 2]) {
    println!("{title} by cause, with FerroLB's defaults and with MetalLB's");
    let causes: BTreeSet<_> = sides.into_iter().flat_map(BTreeMap::keys).collect();
    for cause in causes {
        let [ours, control] = sides.map(|side| side.get(cause).copied().unwrap_or_default());
        println!("{ours:9} {control:6} {cause}");
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes ten minutes: run by tests/run simulation"]
    fn many_histories_with_one_fault_at_a_time() {
        run_all(Kind::OneAtATime, chosen_seeds(2_000), History::random);
    }

    #[test]
    #[ignore = "takes ten minutes: run by tests/run simulation"]
    fn many_histories_with_any_faults_at_once() {
        run_all(Kind::AnyAtOnce, chosen_seeds(2_000), History::random);
    }

    #[test]
    #[ignore = "takes two minutes: run by tests/run simulation"]
    fn many_histories_in_two_subnets() {
        for kind in [Kind::OneAtATime, Kind::AnyAtOnce] {
            run_all(kind, chosen_seeds(250), in_two_subnets);
        }
    }

    #[test]
    #[ignore = "takes five minutes: run by tests/run simulation"]
    fn totals_beside_those_with_the_defaults_of_metallb() {
        compare_with_control(chosen_seeds(500));
    }

    #[test]
    #[ignore = "takes a minute: run by tests/run simulation"]
    fn ratios_to_the_defaults_of_metallb_stay_below_their_ceilings() {
        let [ours, control] = compare_with_control(0..QUICK_HISTORIES);
        // The ceilings are percentages of the control's totals. Each is about a tenth above today's ratio.
        // Those for long stalls and hangs are above 100: docs/comparison.md lists the cases in which a client hangs that MetalLB would have reset.
        let ratios = [
            ("lost connections", ours.lost, control.lost, 85),
            ("long stalls", ours.long_stalls, control.long_stalls, 115),
            ("hangs", ours.hangs, control.hangs, 116),
            (
                "seconds unserved",
                ours.unserved.as_secs(),
                control.unserved.as_secs(),
                78,
            ),
        ];
        for (what, ours, control, ceiling) in ratios {
            assert!(
                100 * ours <= ceiling * control,
                "{ours} {what} are more than {ceiling} % of the control's {control}"
            );
        }
    }
}

/// `KIND=any` selects the history with any faults at once, `SUBNETS=2` runs it [`in_two_subnets`], and `CONTROL=1` with `defaults: metallb`.
#[test]
#[ignore = "to examine one seed"]
fn one() {
    let kind = match std::env::var("KIND").as_deref() {
        Ok("any") => Kind::AnyAtOnce,
        _ => Kind::OneAtATime,
    };
    let generate = match variable("SUBNETS", 1) {
        2 => in_two_subnets,
        _ => History::random,
    };
    let (mut history, mut conditions) = generate(variable("SEED", 0), kind);
    if variable("CONTROL", 0) > 0 {
        history.keep_settings();
        conditions.is_control = true;
    }
    if variable("SHRINK", 0) > 0 {
        history = history.shrink(conditions);
    }
    let (result, log) = history.run_under(conditions, true, &mut Tally::default());
    println!(
        "{conditions:?}\n{history:?}\n{}\n{result:?}",
        log.join("\n")
    );
}

/// Prints the shortest history that fails without each exception in `EXCEPTIONS`, for a scenario in `limits.rs`.
#[test]
#[ignore = "to find the history for an exception"]
fn needing_exceptions() {
    let names = std::env::var("EXCEPTIONS").unwrap();
    let mut wanted = EXCEPTIONS.to_vec();
    wanted.retain(|exception| names.split(',').any(|name| name == exception.0));
    for seed in chosen_seeds(2_000) {
        if wanted.is_empty() {
            break;
        }
        let (history, conditions) = History::random(seed, Kind::OneAtATime);
        let mut tally = Tally::default();
        let (result, _) = history.run_under(conditions, false, &mut tally);
        wanted.retain(|exception| {
            let conditions = Conditions {
                without: Some(*exception),
                ..conditions
            };
            let is_needed =
                result.is_ok() && tally.has_applied(*exception) && history.fails_under(conditions);
            if is_needed {
                let shortest = history.clone().shrink(conditions);
                println!("{conditions:?}\n  {shortest:?}");
            }
            !is_needed
        });
    }
    assert_eq!(wanted, [], "no history needs these");
}

#[test]
fn same_seed_repeats_exactly() {
    let (history, conditions) = History::random(0, Kind::AnyAtOnce);
    assert_repeats(&history, conditions);
}

/// The end of an outage wakes many tasks at once.
#[test]
fn outage_of_the_api_server_repeats_exactly() {
    let (mut history, _) = History::random(0, Kind::AnyAtOnce);
    history.events = vec![(Event::RestartApi(11), 1)];
    assert_repeats(&history, Conditions::default());
}

#[track_caller]
fn assert_repeats(history: &History, conditions: Conditions) {
    let run = || history.run_under(conditions, true, &mut Tally::default());
    let [(first, one), (second, other)] = [run(), run()];
    let difference = one.iter().zip(&other).find(|(one, other)| one != other);
    assert_eq!(difference, None);
    assert_eq!((first, one.len()), (second, other.len()));
}
