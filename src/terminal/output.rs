//! Standard output of the commands.

use std::io::{self, ErrorKind, Write};

/// Ends the process quietly when standard output is closed, as by `head`.
pub(crate) struct Output;

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        end_if_closed(io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        end_if_closed(io::stdout().flush())
    }
}

fn end_if_closed<T>(written: io::Result<T>) -> io::Result<T> {
    if let Err(error) = &written
        && error.kind() == ErrorKind::BrokenPipe
    {
        std::process::exit(0);
    }
    written
}

/// A `println!` that, unlike the standard library's, does not panic if the write fails.
macro_rules! println {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!($crate::terminal::output::Output, $($text)*);
    }};
}
pub(crate) use println;
