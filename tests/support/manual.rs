//! Takes commands and files from the manual, so that a test runs what users read.

use std::path::Path;
use std::process::Command;

use crate::lab::{self, FERROLB};

/// The text from a heading to the next one.
pub(crate) struct Section(String);

impl Section {
    /// `heading` is the beginning of a heading below the title of the page.
    pub(crate) fn of(page: &str, heading: &str) -> Self {
        let page = std::fs::read_to_string(lab::root().join(page)).unwrap();
        let mut sections = page.split("\n##");
        let section =
            sections.find(|text| text.trim_start_matches(['#', ' ']).starts_with(heading));
        Self(section.unwrap().to_owned())
    }

    /// The code blocks in one language.
    pub(crate) fn blocks(&self, language: &str) -> Vec<String> {
        let start = format!("```{language}\n");
        let blocks = self.0.split(&start).skip(1);
        blocks
            .map(|text| text.split_once("```").unwrap().0.to_owned())
            .collect()
    }

    /// The last command in the row of a table that begins with this text.
    pub(crate) fn command_in_row(&self, text: &str) -> String {
        let row = self
            .0
            .lines()
            .find(|line| line.starts_with(&format!("| {text}")));
        let command = row.unwrap().rsplit('`').nth(1).unwrap();
        command.replace(r"\|", "|")
    }

    /// The first indented paragraph that contains this text.
    pub(crate) fn commands(&self, text: &str) -> String {
        self.all_commands(text).remove(0)
    }

    /// The indented paragraphs that contain this text.
    pub(crate) fn all_commands(&self, text: &str) -> Vec<String> {
        self.0
            .split("\n\n")
            .filter(|lines| lines.starts_with("    ") && lines.contains(text))
            .map(|lines| format!("{lines}\n"))
            .collect()
    }
}

/// All shell blocks and indented paragraphs of a page.
pub(crate) fn code_blocks(page: &str) -> Vec<String> {
    let page = Section(std::fs::read_to_string(lab::root().join(page)).unwrap());
    [page.blocks("sh"), page.all_commands("")].concat()
}

/// The folder of Helm 3. `PATH` has Helm 4.
pub(crate) fn helm_3_folder() -> String {
    std::env::var("HELM_3").expect("HELM_3: the folder of Helm 3")
}

/// Runs commands in the operator's working folder, and panics if one fails.
pub(crate) fn run_commands(folder: &Path, commands: &str) {
    let status = shell(folder, commands).status().unwrap();
    assert!(status.success(), "{status}: {commands}");
}

/// The operator's shell, which has `ferrolb` and the lab's credentials. It stops at the first command that fails.
pub(crate) fn shell(folder: &Path, commands: &str) -> Command {
    let programs = Path::new(FERROLB).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("timeout");
    shell
        .args(["900", "bash", "-ec", commands])
        .current_dir(folder)
        .env("PATH", path)
        .env("KUBECONFIG", lab::kubeconfig());
    shell
}

/// Like [`run_commands`], and prints the commands and their output. Returns the output, as an error if a command fails.
#[expect(clippy::print_stdout, reason = "the commands' output is of interest")]
pub(crate) fn paste(folder: &Path, commands: &str) -> Result<String, String> {
    let script = format!("exec 2>&1\n{commands}");
    let result = shell(folder, &script).output().unwrap();
    let output = String::from_utf8_lossy(&result.stdout).into_owned();
    println!("{}\n{output}", commands.trim_end());
    if result.status.success() {
        Ok(output)
    } else {
        Err(output)
    }
}

/// The blocks of commands in the output of `ferrolb preflight`.
pub(crate) fn printed_blocks(output: &str) -> Vec<String> {
    let lines: Vec<Option<&str>> = output
        .split_inclusive('\n')
        .map(|line| line.strip_prefix("    "))
        .collect();
    lines
        .split(Option::is_none)
        .filter(|block| !block.is_empty())
        .map(|block| block.iter().flatten().copied().collect())
        .collect()
}
