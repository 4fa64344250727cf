//! One Kubernetes object in a file, and the checks that need no other object.

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::Pool;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::REQUESTS;

/// A problem with its severity.
pub(super) type Found = (&'static str, Diagnostic);

pub(super) struct Manifest<'i> {
    pub(super) object: NodeRef<'i>,
    /// The object's name in messages, such as `Service web`.
    pub(super) path: String,
}

impl Manifest<'_> {
    pub(super) fn problem(
        &self,
        code: &'static str,
        node: NodeRef<'_>,
        message: String,
    ) -> Diagnostic {
        let document = node.document;
        let mut problem = Diagnostic::new(code, &*self.path, document.position(node.id), message);
        problem.field = document.path(self.object.id, node.id).into();
        problem
    }

    /// Finds an annotation that belongs on a Service.
    pub(super) fn misplaced_annotation(&self, kind: &str) -> Option<Diagnostic> {
        const KINDS: [&str; 7] = [
            "IPAddressPool",
            "Namespace",
            "Ingress",
            "Deployment",
            "DaemonSet",
            "StatefulSet",
            "Pod",
        ];
        let own = self.object.get(&["metadata", "annotations"]);
        let of_pods = self
            .object
            .get(&["spec", "template", "metadata", "annotations"]);
        let is_request = |key: &str| {
            let name = key
                .strip_prefix("metallb.")
                .and_then(|rest| rest.split_once('/'));
            name.is_some_and(|(_, name)| REQUESTS.contains(&name))
        };
        let pairs = own.into_iter().chain(of_pods).flat_map(NodeRef::pairs);
        let mut pairs = pairs.filter(|_| KINDS.contains(&kind));
        let (key, node) = pairs.find(|(key, _)| is_request(key))?;
        let message = format!("annotation {key:?} has no effect on objects of kind {kind}");
        let problem = self.problem("annotation-ignored", node, message);
        Some(problem.help(
            "set it on the Services, or list their namespaces in serviceAllocation of the pool",
        ))
    }

    /// Finds addresses of a node in pools.
    pub(super) fn check_node(&self, pools: &[&Pool]) -> Vec<Found> {
        let check = |address: NodeRef<'_>| {
            let text = address.text(&["address"]);
            let ip = parse_ip(text)?;
            let pool = &pools.iter().find(|pool| pool.contains(ip))?.name;
            let message = format!("pool {pool:?} contains {text}, the address of this node");
            let problem = self.problem("contains-host", address, message);
            Some((
                "warning",
                problem.help(
                    "exclude it from the pool, which changes the IP of any Service that has it",
                ),
            ))
        };
        let addresses = self.object.get(&["status", "addresses"]);
        let addresses = addresses.into_iter().flat_map(NodeRef::items);
        addresses.filter_map(check).collect()
    }
}
