//! What several commands have in common: reading [`files`], reading a [`cluster`], what [`helm`] values do to that cluster,
//! and what a tool's [`pruning`] deletes.

pub mod cluster;
pub(crate) mod configuration;
pub mod files;
pub(crate) mod helm;
pub(crate) mod predictor;
pub(crate) mod pruning;
