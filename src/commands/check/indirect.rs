//! Reports what may request or change a Service's IP without being a Service: Kustomize patches, and Helm values.

use std::net::IpAddr;

use ferrolb_compat::shorten;
use ferrolb_core::config::Pool;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::reason::Code;

use super::{Report, ValidConfig, services};
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{IpRequest, NOT_CHECKED};

/// Long enough for an IPv4 and an IPv6 address.
const MAX_QUOTED: usize = 60;

/// Warns of the patches, and turns the errors about the IPs of their Services into warnings: the base may have a placeholder.
pub(super) fn report_patches<'i>(group: &'i Group, report: &mut Report<'i>) {
    let objects = group.input.objects();
    for (file, object) in objects.filter(|(_, object)| group.may_patch(*object)) {
        let path = format!("Service {}", object.text(&["metadata", "name"]));
        for problem in &mut report.problems {
            let diagnostic = &mut problem.diagnostic;
            if (problem.file, &*diagnostic.path) == (&*file.name, &*path)
                && Code::from_name(diagnostic.code)
                    .is_some_and(|code| services::ERRORS.contains(&code))
            {
                problem.severity = "warning";
                diagnostic.code = NOT_CHECKED;
                diagnostic.message =
                    format!("unless a patch changes it: {}", diagnostic.message).into();
            }
        }
    }
    for patch in &group.service_patches {
        if let Some(warning) = patch.warning(&group.input) {
            report.add("warning", &patch.file, warning);
        }
    }
}

/// Adds a note for each request in Helm values. It is no warning, because no change of correct files could remove it.
pub(super) fn report_requests<'i>(
    group: &'i Group,
    configs: &[ValidConfig],
    report: &mut Report<'i>,
) {
    let pools: Vec<&Pool> = configs
        .iter()
        .flat_map(|config| &config.parsed.pools)
        .collect();
    let requests = group.input.indirect_requests();
    report.add_notes(
        requests
            .iter()
            .map(|request| (request.file, note(request, &pools))),
    );
}

fn note(request: &IpRequest<'_>, pools: &[&Pool]) -> Diagnostic {
    let value = shorten(request.value, MAX_QUOTED);
    let is_outside = |ip: IpAddr| !pools.iter().any(|pool| pool.contains(ip));
    let (requested, is_missing, remark) = if request.is_pool {
        // A variable is not the name of a pool.
        let is_unknown = !request.value.contains(['$', '{'])
            && !pools.iter().any(|pool| pool.name == request.value);
        (
            format!("the pool {value:?}"),
            is_unknown,
            ", which does not exist",
        )
    } else {
        let mut ips = request
            .value
            .split(',')
            .filter_map(|ip| ip.trim().parse().ok());
        (
            format!("the IP {value:?}"),
            ips.any(is_outside),
            ", which is in no pool",
        )
    };
    let remark = if is_missing && !pools.is_empty() {
        remark
    } else {
        ""
    };
    let message = format!(
        "this value requests {requested}{remark}; the Service that is made from it was not checked"
    );
    Diagnostic::new("unchecked-request", "", request.position, message).help(
        "check the rendered Service with the pools, as in: helm template CHART -f VALUES_FILE | ferrolb check - FILE_WITH_POOLS",
    )
}
