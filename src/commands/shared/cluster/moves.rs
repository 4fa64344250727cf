//! The history of a layer 2 IP for `explain`. Each speaker remembers only the moves to its own node.

use std::time::Duration;

use ferrolb_core::view::ObjectKey;
use futures::{StreamExt as _, stream};
use jiff::Timestamp;

use super::{Components, REQUESTS};
use crate::kubernetes::Observer;
use crate::process::system;
use crate::telemetry::state::MoveReport;

const MAX_SHOWN: usize = 6;

/// The moves that the running speakers remember, the newest first.
pub(super) async fn read(
    observer: &Observer,
    components: &Components,
    service: &ObjectKey,
) -> Vec<MoveReport> {
    let requests: Vec<_> = components
        .speakers()
        .filter(|speaker| speaker.serves_state())
        .map(|speaker| speaker.decision(observer, service))
        .collect();
    let decisions: Vec<_> = stream::iter(requests).buffered(REQUESTS).collect().await;
    let mut moves: Vec<MoveReport> = decisions
        .into_iter()
        .filter_map(|decision| decision.ok()?)
        .flat_map(|decision| decision.moves)
        .collect();
    moves.sort_by_key(|moved| moved.milliseconds_ago);
    moves
}

/// Since when a node announces the Service, and why if that is known.
pub(crate) fn since_line(moves: &[MoveReport], node: &str) -> Option<String> {
    let last = moves.iter().find(|moved| moved.to == node)?;
    Some(match (&last.from, &last.why) {
        (Some(from), Some(why)) => {
            format!("{}, when it took over from {from}: {why}", time(last))
        }
        _ => time(last),
    })
}

pub(crate) fn move_lines(moves: &[MoveReport]) -> impl Iterator<Item = String> {
    moves
        .iter()
        .filter_map(|moved| {
            let (from, cause) = moved.from.as_ref().zip(moved.cause.as_ref())?;
            Some(format!("{}  {from} -> {}  {cause}", time(moved), moved.to))
        })
        .take(MAX_SHOWN)
}

fn time(moved: &MoveReport) -> String {
    let seconds = moved.milliseconds_ago / 1000;
    let at = Timestamp::from_second(system::time().as_second().saturating_sub_unsigned(seconds));
    let age = humantime::format_duration(Duration::from_secs(seconds));
    format!("{} ({age} ago)", at.unwrap_or_default())
}
