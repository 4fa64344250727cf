//! Which Services a load balancer handles, by their `spec.loadBalancerClass`.

use std::fmt;

use crate::view::Service;

/// The flags `--lb-class` and `--watch-services-without-class`. The default contains only the Services without a class.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Classes {
    pub class: Option<String>,
    /// Whether Services without a class are handled although there is a `class`.
    pub includes_services_without_class: bool,
}

impl Classes {
    pub fn contains(&self, service: &Service) -> bool {
        service.load_balancer_class == self.class
            || self.includes_services_without_class && service.load_balancer_class.is_none()
    }

    /// The class in the names of the Lease, the stored configuration and the probe annotations.
    ///
    /// Whoever handles the Services without a class uses the names without a class. In the rolling update that introduces a class, old
    /// and new controllers thus compete for the same Lease, and only one of them assigns IPs.
    pub fn class_in_names(&self) -> Option<&str> {
        self.class
            .as_deref()
            .filter(|_| !self.includes_services_without_class)
    }
}

/// Such as `those of class "example.com/lb"`.
impl fmt::Display for Classes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.class {
            None => f.write_str("those without a class"),
            Some(class) if self.includes_services_without_class => {
                write!(f, "those of class {class:?} and those without a class")
            }
            Some(class) => write!(f, "those of class {class:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_no_class_while_services_without_one_are_handled() {
        for (includes_services_without_class, expected) in [(false, Some("a/b")), (true, None)] {
            let classes = Classes {
                class: Some("a/b".to_owned()),
                includes_services_without_class,
            };
            assert_eq!(classes.class_in_names(), expected);
        }
    }
}
