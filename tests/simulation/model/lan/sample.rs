//! The clients whose losses and stalls make up the [totals](crate::model::tally::Totals).
//!
//! The invariants judge a connection through each node that has had an IP, and handover keeps more of those open than MetalLB does. The
//! totals must be comparable, so they follow one client of each kind for each IP, which connects again only after its connection has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use super::clients::Connection;
use super::now;
use crate::model::invariants::{Client, HANG};
use crate::model::tally::Tally;

#[derive(Debug)]
struct SampledClient {
    /// `None`: the model has dropped the connection, and nothing will wake its client.
    connection: Option<Connection>,
    /// Since when the client has waited, and the name of the exception or time limit that describes why.
    stall: Option<(Instant, &'static str)>,
}

impl SampledClient {
    fn cause_of_long_stall(&self) -> Option<&'static str> {
        let (since, cause) = self.stall?;
        (now() >= since + HANG.time).then_some(cause)
    }
}

#[derive(Debug, Default)]
pub(super) struct Sample(BTreeMap<(IpAddr, Client), SampledClient>);

impl Sample {
    fn client_of(&mut self, connection: &Connection) -> Option<&mut SampledClient> {
        self.0
            .get_mut(&(connection.ip, connection.client))
            .filter(|client| client.connection == Some(*connection))
    }

    pub(super) fn includes(&self, connection: &Connection) -> bool {
        self.0
            .get(&(connection.ip, connection.client))
            .is_some_and(|client| client.connection == Some(*connection))
    }

    /// Gives a working connection to its client, unless that has one.
    pub(super) fn offer(&mut self, connection: Connection) {
        self.0
            .entry((connection.ip, connection.client))
            .or_insert(SampledClient {
                connection: Some(connection),
                stall: None,
            });
    }

    /// The model goes on with a connection under another key, or not at all.
    pub(super) fn replace(&mut self, old: &Connection, new: Option<Connection>) {
        if let Some(client) = self.client_of(old) {
            client.connection = new;
        }
    }

    /// A long stall keeps the cause that it had when it became one.
    pub(super) fn stall(&mut self, connection: &Connection, cause: &'static str) {
        if let Some(client) = self.client_of(connection)
            && client.cause_of_long_stall().is_none()
        {
            let since = client.stall.map_or_else(now, |(since, _)| since);
            client.stall = Some((since, cause));
        }
    }

    pub(super) fn resume(&mut self, connection: &Connection, tally: &mut Tally) {
        if let Some(client) = self.client_of(connection) {
            if let Some(cause) = client.cause_of_long_stall() {
                tally.count_long_stall(cause);
            }
            client.stall = None;
        }
    }

    pub(super) fn close(&mut self, connection: &Connection, tally: &mut Tally) {
        if self.includes(connection) {
            self.resume(connection, tally);
            self.0.remove(&(connection.ip, connection.client));
        }
    }

    /// Removes the clients of deleted Services. A long stall that has lasted until then counts as a hang.
    pub(super) fn keep_clients_of(&mut self, ips: &BTreeSet<IpAddr>, tally: &mut Tally) {
        self.0
            .extract_if(.., |(ip, _), _| !ips.contains(ip))
            .filter_map(|(_, client)| client.cause_of_long_stall())
            .for_each(|cause| tally.count_hang(cause));
    }

    /// Counts the clients that still wait at the end of a history.
    pub(super) fn count_hangs(self, tally: &mut Tally) {
        for (_, cause) in self.0.into_values().filter_map(|client| client.stall) {
            tally.count_hang(cause);
        }
    }
}
