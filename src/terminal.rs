//! What the commands print.

pub(crate) mod color;
pub(crate) mod output;
pub(crate) mod plain;
pub(crate) mod progress;
