//! Standard output and standard error of the commands.
//!
//! Both discard what is written after the reader has closed the pipe, as `head` and `grep -q` do. The command still finishes its work,
//! such as a drain, and exits with its own code.

use std::io::{self, ErrorKind, Write};

pub(crate) struct Output;

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        or_if_closed(io::stdout().write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        or_if_closed(io::stdout().flush(), ())
    }
}

pub(crate) struct ErrorOutput;

impl Write for ErrorOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        or_if_closed(io::stderr().write(bytes), bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        or_if_closed(io::stderr().flush(), ())
    }
}

fn or_if_closed<T>(result: io::Result<T>, success: T) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(success),
        result => result,
    }
}

/// A `println!` that, unlike the standard library's, does not panic if the write fails.
macro_rules! println {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!($crate::terminal::output::Output, $($text)*);
    }};
}
pub(crate) use println;
