//! Finds the images for which FerroLB's chart fails to render. This follows `ferrolb.image` in `charts/ferrolb/templates/_helpers.tpl`.

use std::sync::LazyLock;

use ferrolb_core::reason::{Code, Description};
use regex::Regex;

use crate::commands::preflight::values_file::ValuesFile;
use crate::commands::shared::helm::{ChartValues, key};

const METALLB_REPOSITORY: &str = "(^|/)(metallb/|bitnami[^/]*/metallb-)(controller|speaker)$";
const METALLB_TAG: &str = "^v0[.]1[2-6][.]";

/// Each component, and the value that enables it.
const COMPONENTS: [(&str, &str); 2] = [("controller", key::CONTROLLER), ("speaker", key::SPEAKERS)];

/// The error for a release object, which its tool applies as it is. For plain values, the printed commands say to remove the images.
pub(super) fn rejected_by_chart(file: &ValuesFile) -> Option<Description> {
    let (release, values) = (file.release.as_ref()?, &file.values);
    let rejected: Vec<String> = COMPONENTS
        .into_iter()
        .filter(|(component, enabled)| values.is_on(enabled) && is_rejected(values, component))
        .map(|(component, _)| values.name_of(&format!("{component}.image")))
        .collect();
    let images = rejected.join(" and ");
    (!rejected.is_empty()).then(|| {
        Description::error(
            Code::ValuesDiffer,
            format!(
                "the upgrade would fail, because FerroLB's chart rejects MetalLB's images and an empty repository, which {} has in {images}",
                release.title
            ),
            // Without these values, MetalLB's chart would roll out its own default images.
            format!("remove {images} in the commit that changes the chart, and not before"),
        )
    })
}

fn is_rejected(values: &ChartValues, component: &str) -> bool {
    static PATTERNS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        [METALLB_REPOSITORY, METALLB_TAG]
            .map(|pattern| Regex::new(pattern).expect("the pattern is valid"))
    });
    let [of_repository, of_tag] = &*PATTERNS;
    let field = |name| values.text(&format!("{component}.image.{name}"));
    field("repository").is_none_or(|repository| of_repository.is_match(repository))
        || field("tag").is_some_and(|tag| of_tag.is_match(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_those_of_the_chart() {
        let template = include_str!("../../../../charts/ferrolb/templates/_helpers.tpl");
        let condition = format!(
            r#"if or (regexMatch "{METALLB_REPOSITORY}" $repository) (regexMatch "{METALLB_TAG}" $tag) "#
        );
        assert!(template.contains(&condition));
    }
}
