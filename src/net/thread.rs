//! A thread that waits for sockets and for commands.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::time::TimeSpec;

/// The handle of a thread. Dropping it stops the thread and joins it.
#[derive(Debug)]
pub struct Thread<C> {
    commands: Option<Sender<C>>,
    waker: Arc<EventFd>,
    handle: Option<JoinHandle<()>>,
}

impl<C: Send + 'static> Thread<C> {
    pub(crate) fn spawn(
        name: &str,
        run: impl FnOnce(Commands<C>) + Send + 'static,
    ) -> io::Result<Self> {
        let (commands, receiver) = channel();
        let flags = EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC;
        let waker = Arc::new(EventFd::from_flags(flags)?);
        let received = Commands {
            receiver,
            waker: waker.clone(),
        };
        let handle = Builder::new()
            .name(name.to_owned())
            .spawn(move || run(received))?;
        Ok(Self {
            commands: Some(commands),
            waker,
            handle: Some(handle),
        })
    }

    /// Never blocks.
    pub fn send(&self, command: C) {
        // The thread runs until this value is dropped.
        let _ = self
            .commands
            .as_ref()
            .map(|commands| commands.send(command));
        let _ = self.waker.write(1);
    }
}

impl<C> Drop for Thread<C> {
    fn drop(&mut self) {
        self.commands = None;
        let _ = self.waker.write(1);
        // A thread that panicked has ended too.
        let _ = self.handle.take().map(JoinHandle::join);
    }
}

/// The thread's end of the queue.
pub(crate) struct Commands<C> {
    receiver: Receiver<C>,
    waker: Arc<EventFd>,
}

impl<C> Commands<C> {
    /// Waits for a command, or until one of `files` is readable. Returns `false` on a timeout or if a signal interrupts the wait.
    pub(crate) fn wait<'f>(
        &'f self,
        files: impl Iterator<Item = BorrowedFd<'f>>,
        timeout: Option<Duration>,
    ) -> bool {
        let files = files.chain([self.waker.as_fd()]);
        let mut files: Vec<_> = files
            .map(|file| PollFd::new(file, PollFlags::POLLIN))
            .collect();
        let ready = ppoll(&mut files, timeout.map(TimeSpec::from), None);
        let _ = self.waker.read();
        ready.is_ok_and(|count| count > 0)
    }

    /// Returns the commands that have arrived, or `None` if the thread must exit.
    pub(crate) fn take(&self) -> Option<Vec<C>> {
        let mut commands = Vec::new();
        loop {
            match self.receiver.try_recv() {
                Ok(command) => commands.push(command),
                Err(TryRecvError::Empty) => return Some(commands),
                Err(TryRecvError::Disconnected) => return None,
            }
        }
    }
}
