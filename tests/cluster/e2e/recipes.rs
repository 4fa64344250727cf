//! The manual's recipes, with the real programs. `tests/run recipes` runs each module in a lab of its own.

mod ansible;
mod argocd;
mod backup;
mod flux;
mod gossip_key;
mod helm_without_speakers;
mod install;
mod leave;
mod operator;
mod pending;
mod replacement;
mod single_node;
mod uninstalling;
mod upgrade;
mod without_speakers;
