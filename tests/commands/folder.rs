//! A temporary folder in which commands that need no cluster read files.

#![expect(clippy::print_stdout, reason = "tests")]

use std::fs::{self, File};
use std::process::Command;

use tempfile::TempDir;

pub(crate) struct Folder(TempDir);

impl Folder {
    pub(crate) fn new(files: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Self(folder)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// The exit code and all output. `ARGUMENTS < FILE` gives the command a file as standard input.
    pub(crate) fn run(&self, line: &str) -> (i32, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolb"));
        let arguments = match line.split_once(" < ") {
            Some((arguments, file)) => {
                command.stdin(File::open(self.path(file)).unwrap());
                arguments
            }
            None => line,
        };
        let output = command
            .args(arguments.split(' '))
            .current_dir(&self.0)
            .env_clear()
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("$ ferrolb {line}\n{printed}");
        (output.status.code().unwrap(), printed)
    }
}
