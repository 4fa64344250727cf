//! What several commands have in common: reading [`files`], reading a [`cluster`], and what [`helm`] values do to that cluster.

pub mod cluster;
pub(crate) mod configuration;
pub mod files;
pub(crate) mod helm;
