//! What several commands have in common: reading [`files`], reading a [`cluster`], and predicting the speakers' nodes.

pub mod cluster;
pub(crate) mod configuration;
pub mod files;
pub(crate) mod placement;
