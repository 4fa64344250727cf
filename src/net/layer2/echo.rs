//! Answers ping for announced addresses, which the kernel does not have.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::{ResponderId, echo};

use super::Shared;

/// How long a duplicate echo request gets no reply. Less than a second, because some monitors send an identical request every second.
const REPEATED: Duration = Duration::from_millis(900);

/// The number of replies to remember. A looping request comes back within milliseconds.
const REMEMBERED: usize = 16_384;

/// The recent replies, to detect duplicate requests. The kernel forwards each request to the default router, which sends it back until its
/// TTL expires.
#[derive(Debug, Default)]
pub(super) struct Replies {
    hasher: RandomState,
    sent: VecDeque<(Instant, u64)>,
    hashes: HashSet<u64>,
}

impl Replies {
    /// Records a reply. Returns `false` if an identical reply was just sent.
    fn add(&mut self, now: Instant, reply: &[u8]) -> bool {
        while let Some((sent_at, hash)) = self.sent.front()
            && (self.sent.len() >= REMEMBERED || now.duration_since(*sent_at) >= REPEATED)
        {
            self.hashes.remove(hash);
            self.sent.pop_front();
        }
        let hash = self.hasher.hash_one(reply);
        let is_new = self.hashes.insert(hash);
        if is_new {
            self.sent.push_back((now, hash));
        }
        is_new
    }
}

/// Answers a request that has arrived on an interface.
pub(super) fn respond(shared: &Shared, id: ResponderId, frame: &[u8]) {
    let Some(responder) = shared.responder(id) else {
        return;
    };
    let Some(echo::Reply {
        target: ip,
        client,
        frame: reply,
    }) = echo::answer(frame, responder.mac)
    else {
        return;
    };
    let is_announced = shared.count(ip, &responder.name, |_| {});
    let mut state = shared.state();
    let is_ours = is_announced || state.routed.contains(&ip);
    let is_allowed = state
        .ping_clients
        .get(&ip)
        .is_none_or(|subnets| subnets.iter().any(|subnet| subnet.contains(&client)));
    // Compare without the Ethernet header, because the request may come back through another device.
    let content = reply.get(14..).unwrap_or_default();
    if is_ours
        && is_allowed
        && state.answers_ping
        && !state.on_host.contains(&ip)
        && state.replies.add(Instant::now(), content)
    {
        drop(state);
        // If sending fails, the client sends another request.
        let _ = shared.send(id, &responder, &reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgets_replies() {
        let now = Instant::now();
        let mut replies = Replies::default();
        assert!(replies.add(now, b"a"));
        assert!(!replies.add(now + REPEATED / 2, b"a"));
        assert!(replies.add(now + REPEATED, b"a"));
        for number in 0..2 * REMEMBERED {
            assert!(replies.add(now + REPEATED, &number.to_be_bytes()));
        }
        assert_eq!(replies.sent.len(), REMEMBERED);
        assert_eq!(replies.hashes.len(), REMEMBERED);
        assert!(replies.add(now + REPEATED, b"a"));
    }
}
