//! Collects the sentences and shell commands of [`super::instructions`].

use crate::commands::shared::cluster::options::ClusterOptions;
use crate::kubernetes::{Observer, shell_word};

const INDENT: &str = "    ";

/// Commands are indented, and have the flags with which the user has selected the cluster.
pub(super) struct Script<'a> {
    observer: &'a Observer,
    options: &'a ClusterOptions,
    pub(super) lines: Vec<String>,
}

impl<'a> Script<'a> {
    pub(super) fn new(observer: &'a Observer, options: &'a ClusterOptions) -> Self {
        Self {
            observer,
            options,
            lines: Vec::new(),
        }
    }

    pub(super) fn say(&mut self, sentence: &str) {
        self.lines.push(sentence.to_owned());
    }

    /// Commands that follow each other are joined with `&&`, so that a pasted block stops at the first failure.
    pub(super) fn command(&mut self, command: &str) {
        match self.lines.last_mut() {
            Some(previous) if previous.starts_with(INDENT) => {
                previous.push_str(" &&");
                self.lines.push(format!("{INDENT}  {command}"));
            }
            _ => self.lines.push(format!("{INDENT}{command}")),
        }
    }

    /// The option `-n` for the load balancer's namespace.
    pub(super) fn namespace(&self) -> String {
        format!("-n {}", shell_word(&self.observer.namespace))
    }

    pub(super) fn kubectl_command(&self, arguments: &str) -> String {
        format!("kubectl{} {arguments}", self.observer.flags)
    }

    pub(super) fn kubectl(&mut self, arguments: &str) {
        self.command(&self.kubectl_command(arguments));
    }

    pub(super) fn helm_command(&self, arguments: &str) -> String {
        format!("helm{} {arguments}", self.options.helm_flags())
    }

    pub(super) fn helm(&mut self, arguments: &str) {
        self.command(&self.helm_command(arguments));
    }

    pub(super) fn ferrolb(&mut self, arguments: &str) {
        let namespace = match self.options.namespace {
            Some(_) => format!(" {}", self.namespace()),
            None => String::new(),
        };
        self.command(&format!(
            "ferrolb{}{namespace} {arguments}",
            self.observer.flags
        ));
    }
}
