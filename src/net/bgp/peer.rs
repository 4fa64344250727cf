//! The task of one peer.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use ferrolb_protocols::bgp::session::{Close, Input, Output, Session};
use ferrolb_protocols::bgp::{Cause, Params, PeerId, Report, SessionError};
use ferrolb_protocols::interface::InterfaceAddress;
use ferrolb_protocols::random::Random;
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::connect::{Origin, addresses, connect};
use super::connection::{Connection, Link};
use super::unnumbered::Discovery;
use super::{Shared, lock, sleep_until};

pub(super) struct Peer {
    id: PeerId,
    session: Session,
    link: Link,
    /// Router discovery, only for an unnumbered peer.
    discovery: Option<Discovery>,
    /// Cancelled when the previous connection is closed. The next connection attempt waits for that.
    closed: CancellationToken,
    /// The parameters of the connection attempt in progress, until it has succeeded or failed.
    attempt: Option<Arc<Params>>,
    /// Reads the addresses of the open connection's interface after a change. That waits for the blocking pool, and the session must not.
    addresses: Option<BoxFuture<'static, anyhow::Result<Vec<InterfaceAddress>>>>,
    /// How this node reaches the router. It is looked up after each failed attempt, for the report of the next failure.
    origin: Arc<Mutex<Option<Origin>>>,
    shared: Shared,
    ended: bool,
}

impl Peer {
    pub(super) fn new(id: PeerId, params: Arc<Params>, shared: Shared) -> Self {
        let closed = CancellationToken::new();
        closed.cancel();
        Self {
            id,
            discovery: params.unnumbered().cloned().map(Discovery::start),
            session: Session::new(Instant::now(), params, Random::seeded(rand::random())),
            link: Link::None,
            closed,
            attempt: None,
            addresses: None,
            origin: Arc::default(),
            shared,
            ended: false,
        }
    }

    pub(super) async fn run(mut self, mut inputs: UnboundedReceiver<Input>) {
        while !self.ended {
            self.publish_state();
            let deadline = self.session.next_deadline();
            let router = OptionFuture::from(
                self.discovery
                    .as_mut()
                    .map(|discovery| discovery.found.changed()),
            );
            let is_open = matches!(self.link, Link::Open(_));
            let is_reading_addresses = self.addresses.is_some();
            tokio::select! {
                Some(input) = inputs.recv() => {
                    self.apply(input);
                    // Routes that wait together can share messages.
                    while let Ok(input) = inputs.try_recv() {
                        self.apply(input);
                    }
                    self.process_outputs();
                }
                event = self.link.event() => match event {
                    Some(Ok((stream, local))) => {
                        self.link = Link::Open(Connection::new(stream));
                        self.handle(Input::Connected(local));
                    }
                    Some(Err(error)) => {
                        let other = |error| SessionError::new(Cause::Other, format!("{error:#}"));
                        self.handle(Input::ConnectFailed(error.downcast().unwrap_or_else(other)));
                    }
                    None => self.read(),
                },
                // Discovery shows that the router is reachable, which is handled like BFD coming up.
                Some(Ok(())) = router, if !is_open => {
                    self.handle(Input::BfdUp);
                }
                // A change during the read starts another read afterwards.
                Ok(()) = self.shared.interfaces.changed(), if is_open && !is_reading_addresses => {
                    self.read_addresses();
                }
                Some(read) = OptionFuture::from(self.addresses.as_mut()) => {
                    self.addresses = None;
                    if let Ok(interface) = read {
                        self.handle(Input::AddressesChanged(interface));
                    }
                }
                // The message that this deadline waits for may have arrived.
                () = sleep_until(deadline) => self.read(),
            }
            let now = Instant::now();
            if self.session.next_deadline().is_some_and(|at| at <= now) {
                self.handle(Input::Tick);
            }
            self.write();
            // A peer that sends continuously must not occupy the runtime's thread.
            tokio::task::yield_now().await;
        }
        self.publish_state();
    }

    fn publish_state(&self) {
        // A removed peer has no metrics to update.
        if let Some(state) = lock(&self.shared.metrics.peers).get_mut(&self.id) {
            state.stats = self.session.stats();
            let negotiated = self.session.negotiated();
            state.router = negotiated
                .map(|negotiated| (negotiated.peer_identifier, negotiated.context.families));
        }
    }

    fn apply(&mut self, input: Input) {
        if let Input::Reconfigure(params) = &input {
            let interface = params.unnumbered();
            if self
                .discovery
                .as_ref()
                .map(|discovery| &discovery.interface)
                != interface
            {
                self.discovery = interface.cloned().map(Discovery::start);
            }
        }
        let closes = matches!(input, Input::Reconfigure(_) | Input::Stop);
        self.session.handle(Instant::now(), input);
        if closes {
            self.process_outputs();
            self.report_closed();
        }
    }

    fn read_addresses(&mut self) {
        if let Link::Open(connection) = &self.link
            && let Ok(local) = connection.stream.local_addr()
        {
            let vrf = self.session.params().vrf.clone();
            self.addresses = Some(addresses(local, vrf).boxed());
        }
    }

    fn handle(&mut self, input: Input) {
        self.session.handle(Instant::now(), input);
        self.process_outputs();
    }

    fn process_outputs(&mut self) {
        while let Some(output) = self.session.poll_output() {
            match output {
                Output::Connect(params) => {
                    self.attempt = Some(params.clone());
                    let closed = self.closed.clone();
                    let router = self.discovery.as_ref().map(Discovery::router);
                    self.link = Link::Connecting(Box::pin(async move {
                        closed.cancelled().await;
                        let address = match router {
                            Some(router) => router
                                .await
                                .map_err(|error| {
                                    SessionError::new(Cause::NoRouter, format!("{error:#}"))
                                })?
                                .into(),
                            None => params.peer_address,
                        };
                        connect(&params, address).await
                    }));
                }
                Output::Transmit(octets) => {
                    if let Link::Open(connection) = &mut self.link {
                        connection.buffer.extend_from_slice(&octets);
                    }
                }
                Output::Close(how) => self.close(how),
                Output::Up(families) => {
                    self.attempt = None;
                    self.report(Report::Up(self.id, families));
                }
                Output::Down(error) => self.report_down(error),
                Output::UnsupportedFamily => {
                    if !self.shared.metrics.has_both_families(self.id) {
                        self.session.log_unsupported_family();
                    }
                }
                Output::Ended => self.ended = true,
            }
        }
    }

    fn close(&mut self, how: Close) {
        self.addresses = None;
        let Link::Open(connection) = std::mem::replace(&mut self.link, Link::None) else {
            return;
        };
        match how {
            Close::Abort => connection.abort(),
            Close::Flush => {
                self.closed = CancellationToken::new();
                let closed = self.closed.clone().drop_guard();
                self.shared.tasks.spawn(async move {
                    connection.flush().await;
                    drop(closed);
                });
            }
        }
    }

    /// The speaker keeps the BFD session until this report arrives.
    fn report_closed(&self) {
        let (id, closed, reports) = (self.id, self.closed.clone(), self.shared.reports.clone());
        self.shared.tasks.spawn(async move {
            closed.cancelled().await;
            let _ = reports.send(Report::Closed(id));
        });
    }

    fn report_down(&mut self, mut error: SessionError) {
        if let Some(params) = self.attempt.take() {
            if let Some(origin) = &*lock(&self.origin) {
                origin.add_to(&mut error);
            }
            let (known, closed) = (self.origin.clone(), self.closed.clone());
            tokio::spawn(async move {
                // Wait until our own connection is closed, or it would look like the session of another BGP daemon.
                closed.cancelled().await;
                spawn_blocking(move || {
                    let found = Origin::find(
                        params.peer_address,
                        params.source_address,
                        params.vrf.as_deref(),
                    );
                    *lock(&known) = found;
                });
            });
        }
        self.report(Report::Down(self.id, error));
    }

    fn report(&self, report: Report) {
        let _ = self.shared.reports.send(report);
    }

    fn read(&mut self) {
        if let Link::Open(connection) = &mut self.link {
            match connection.read() {
                Ok(octets) if octets.is_empty() => {}
                Ok(octets) => self.handle(Input::Received(octets)),
                Err(reason) => self.handle(Input::Disconnected(reason)),
            }
        }
    }

    /// Writes until the send buffer is full. Each write makes room for further UPDATEs.
    fn write(&mut self) {
        while let Link::Open(connection) = &mut self.link {
            match connection.write() {
                Ok(0) => return,
                Ok(count) => self.handle(Input::Written(count)),
                Err(reason) => {
                    // The peer's NOTIFICATION may still be in the receive buffer.
                    while let Link::Open(connection) = &mut self.link {
                        match connection.read() {
                            Ok(octets) if !octets.is_empty() => {
                                self.handle(Input::Received(octets));
                            }
                            _ => self.handle(Input::Disconnected(reason.clone())),
                        }
                    }
                }
            }
        }
    }
}
