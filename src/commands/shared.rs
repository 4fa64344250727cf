//! What several commands have in common: reading [`files`], and reading a [`cluster`].

pub mod cluster;
pub(crate) mod configuration;
pub mod files;
