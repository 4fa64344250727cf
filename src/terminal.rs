//! What the commands print.

pub(crate) mod output;
pub(crate) mod plain;
