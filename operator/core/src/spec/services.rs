//! Validates the type and metadata of the Services.

use standby_api::v1alpha1::{Interface, ServiceTemplate, StandbyClusterSpec};

use super::invalid::{Invalid, check_reserved};
use super::sites::is_cidr;

/// The settings of each Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Services {
    /// `NAME-rw`.
    pub read_write: ServiceTemplate,
    /// `NAME-ro`, or a group's `NAME-GROUP-ro`.
    pub read_only: ServiceTemplate,
    /// `NAME-r`.
    pub read: ServiceTemplate,
    /// `NAME-ha`.
    pub high_availability: ServiceTemplate,
}

pub(super) fn validate(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) -> Services {
    let given = &spec.services;
    if given.high_availability.is_some() && spec.interface.profile().forwarding_port.is_none() {
        errors.push(Invalid::OtherInterface {
            field: "spec.services.highAvailability",
            needs: Interface::Etcd,
            given: spec.interface,
        });
    }
    let mut check = |name: &str, labels_field, given: Option<&ServiceTemplate>| {
        let template = given.cloned().unwrap_or_default();
        check_reserved(errors, labels_field, &template.labels);
        let ranges = template.load_balancer_source_ranges.iter();
        errors.extend(ranges.filter(|range| !is_cidr(range)).map(|range| {
            Invalid::field(
                format!("spec.services.{name}.loadBalancerSourceRanges"),
                format!("must hold CIDR blocks, such as 10.1.0.0/16, was {range:?}"),
            )
        }));
        template
    };
    Services {
        read_write: check(
            "readWrite",
            "spec.services.readWrite.labels",
            given.read_write.as_ref(),
        ),
        read_only: check(
            "readOnly",
            "spec.services.readOnly.labels",
            given.read_only.as_ref(),
        ),
        read: check("read", "spec.services.read.labels", given.read.as_ref()),
        high_availability: check(
            "highAvailability",
            "spec.services.highAvailability.labels",
            given.high_availability.as_ref(),
        ),
    }
}
