//! Watches that stay open, but report their changes late.

use tokio::sync::mpsc;

use super::Api;

/// The changes that a watch has not reported yet. Dropping this value delivers them, and ends the lag.
pub(crate) struct Lag {
    api: Api,
    held: mpsc::UnboundedReceiver<String>,
    /// Identifies the watch.
    to_held: mpsc::UnboundedSender<String>,
    to_client: mpsc::UnboundedSender<String>,
}

impl Api {
    /// Holds back the changes of a client's open watch. Later requests of the client are not affected.
    pub(crate) fn delay_watch(&self, client: &str, plural: &str) -> Lag {
        let mut state = self.lock();
        let mut watches = state.watches.iter_mut();
        let watch = watches.find(|watch| {
            watch.client == client && watch.query.plural == plural && !watch.lines.is_closed()
        });
        let (to_held, held) = mpsc::unbounded_channel();
        Lag {
            api: self.clone(),
            held,
            to_client: std::mem::replace(&mut watch.unwrap().lines, to_held.clone()),
            to_held,
        }
    }
}

impl Drop for Lag {
    fn drop(&mut self) {
        while let Ok(line) = self.held.try_recv() {
            // The client may have closed the watch.
            let _ = self.to_client.send(line);
        }
        for watch in &mut self.api.lock().watches {
            if watch.lines.same_channel(&self.to_held) {
                watch.lines = self.to_client.clone();
            }
        }
    }
}
