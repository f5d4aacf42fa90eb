//! Handwritten schemas for quantities, bounded maps and embedded Kubernetes types.
//!
//! The derived ones do not fit: `Quantity` has a 2 kB description, and an unbounded map pushes
//! nearby CEL rules over the cost limit.

use kube::core::{Message, Rule};
use schemars::{Schema, SchemaGenerator, json_schema};

/// Maximum length of a label, annotation or selector key.
const LABEL_KEY_LENGTH_MAX: usize = 316;
/// Maximum length of a user-supplied pod annotation value.
const ANNOTATION_VALUE_LENGTH_MAX: usize = 4096;
/// Maximum length of a quantity string.
const QUANTITY_LENGTH_MAX: usize = 32;
/// Maximum number of map entries.
const MAP_ENTRIES_MAX: usize = 32;

/// The rule for a cron expression, which has five fields or is a macro.
///
/// A stored one may stay, or the cluster's status would freeze on Kubernetes before 1.33.
pub(crate) fn cron_rule() -> Rule {
    let rule = r"self.matches('^\\s*(@[a-zA-Z]+|\\S+(\\s+\\S+){4})\\s*$') || (oldSelf.hasValue() && oldSelf.value() == self)";
    Rule::new(rule).optional_old_self(true).message(Message::Expression(
        "'schedule must have five fields (minute hour day month weekday), such as \"0 3 * * 6\", was \"' + self + '\"'".into(),
    ))
}

/// A quantity as a string, such as `10Gi`.
pub(crate) fn quantity_text(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 1,
        "maxLength": QUANTITY_LENGTH_MAX,
    })
}

/// Quantities by resource name; integers need no quotes.
pub(crate) fn quantity_map(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAP_ENTRIES_MAX,
        "additionalProperties": {
            "x-kubernetes-int-or-string": true,
            "pattern": r"^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei|e[0-9]+|E[0-9]+)?$",
        },
    })
}

/// Labels, with values of at most 63 characters.
pub(crate) fn label_map(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAP_ENTRIES_MAX,
        "additionalProperties": { "type": "string", "maxLength": 63 },
    })
}

/// Annotations, with bounded values.
pub(crate) fn annotation_map(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": MAP_ENTRIES_MAX,
        "additionalProperties": { "type": "string", "maxLength": ANNOTATION_VALUE_LENGTH_MAX },
    })
}

/// An object of an upstream type, whose full schema would make the CRD too large for a client-side
/// apply. The operator checks its fields.
pub(crate) fn embedded_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// A list of [`embedded_object`]s.
pub(crate) fn embedded_objects(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAP_ENTRIES_MAX,
        "x-kubernetes-list-type": "atomic",
        "items": embedded_object(generator),
    })
}

/// Tolerations, as in a pod spec.
pub(crate) fn tolerations(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": MAP_ENTRIES_MAX,
        "x-kubernetes-list-type": "atomic",
        "items": {
            "type": "object",
            "properties": {
                "key": { "type": "string", "maxLength": LABEL_KEY_LENGTH_MAX },
                "operator": { "type": "string", "enum": ["Exists", "Equal"] },
                "value": { "type": "string", "maxLength": 63 },
                "effect": {
                    "type": "string",
                    "enum": ["NoSchedule", "PreferNoSchedule", "NoExecute"],
                },
                "tolerationSeconds": { "type": "integer", "format": "int64" },
            },
        },
    })
}
