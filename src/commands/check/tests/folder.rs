//! Runs `ferrolb check` and `ferrolb migrate convert` on files in a temporary folder.

use std::fs;

use crate::commands::migrate::tests::migrate;

pub(super) struct Folder {
    /// Deletes the files when it is dropped.
    _folder: tempfile::TempDir,
    root: String,
}

impl Folder {
    /// The folder also gets a symbolic link to itself.
    pub(super) fn new(files: &[(&str, impl AsRef<[u8]>)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        for (name, text) in files {
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        std::os::unix::fs::symlink(&root, root.join("loop")).unwrap();
        Self {
            _folder: folder,
            root: root.to_str().unwrap().to_owned(),
        }
    }

    /// The absolute path of `start`, which is empty or begins with a slash.
    pub(super) fn path(&self, start: &str) -> String {
        format!("{}{start}", self.root)
    }

    /// Checks the folder, or the path `start` in it. Paths in the output start with `.`.
    pub(super) fn check(&self, start: &str, flags: &[&str]) -> (u8, String) {
        let path = self.path(start);
        let (code, output) = super::check("", &[&[&*path], flags].concat());
        (code, output.replace(&self.root, "."))
    }

    /// The exit status, and standard error followed by standard output.
    pub(super) fn convert(&self, start: &str) -> (u8, String) {
        let (code, stdout, stderr) = migrate(&["convert", &self.path(start)], "");
        (code, (stderr + &stdout).replace(&self.root, "."))
    }
}
