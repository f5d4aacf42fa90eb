use std::fmt::{Debug, Display};
use std::str::FromStr;

use super::*;

/// Also proves that no two variants share a string: the second would parse as the first.
fn assert_round_trip<T>(all: &[T])
where
    T: Copy + Debug + Display + PartialEq + FromStr<Err = UnknownReason>,
{
    for &variant in all {
        assert_eq!(variant.to_string().parse(), Ok(variant));
    }
}

#[test]
fn every_variant_round_trips_through_its_string() {
    assert_round_trip(&Phase::ALL);
    assert_round_trip(&ConditionReason::ALL);
    assert_round_trip(&EventReason::ALL);
    assert_round_trip(&EventType::ALL);
    assert_round_trip(&Fault::ALL);
    assert_round_trip(&SiteReason::ALL);
    assert_round_trip(&GroupReason::ALL);
    assert_round_trip(&BackupReason::ALL);
    assert_round_trip(&RelayReason::ALL);
}

#[test]
fn every_phase_is_a_condition_reason() {
    for phase in Phase::ALL {
        assert_eq!(phase.as_str().parse(), Ok(ConditionReason::Phase(phase)));
    }
}

#[test]
fn parsing_uses_the_released_string_not_the_variant_name() {
    assert_eq!("Handover".parse(), Ok(Fault::Switchover));
    let unknown = UnknownReason("Switchover".to_owned());
    assert_eq!("Switchover".parse::<Fault>(), Err(unknown));
}
