//! FerroLB's chart under the name `metallb`, as `release/build files` packs it. `tests/release/renamed-chart` checks that archive.

use std::path::Path;

use crate::lab;

/// Writes the chart into a new folder.
pub(crate) fn write(folder: &Path) {
    lab::run("cp", &["-rL", "charts/ferrolb", folder.to_str().unwrap()]);
    let file = folder.join("Chart.yaml");
    let description = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, description.replace("name: ferrolb", "name: metallb")).unwrap();
}
