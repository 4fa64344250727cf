//! The binary and its commands, run as a user runs them.

#![expect(clippy::unwrap_used, reason = "tests")]

mod check_advice;
mod check_values;
mod dense_input;
mod encodings;
mod encrypted_secrets;
mod folder;
mod golden;
mod images;
mod inspect;
mod kustomizations;
mod log_colors;
mod migrate;
mod nothing_checked;
mod other_class;
mod own_release;
mod programs;
mod repeated_keys;
mod separate_settings;
mod standalone;
mod unreadable_files;
mod vip_manifest;
