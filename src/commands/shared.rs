//! What several commands have in common: reading [`files`], and reading a [`cluster`].

pub mod cluster;
pub mod files;
