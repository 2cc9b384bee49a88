//! Tests that every request is classified.

use super::Audited;
use milena_wire::protocol::messages;

macro_rules! classes {
    ($($request:ident $min:literal..=$max:literal $($handler:ident)::+;)*) => {
        [$((stringify!($request), <messages::$request as Audited>::CHANGES)),*]
    };
}

/// A request without a class does not compile here.
#[test]
fn every_request_is_classified_and_those_named_like_changes_are_recorded() {
    let verbs = [
        "Create",
        "Delete",
        "Alter",
        "Add",
        "Remove",
        "Update",
        "Unregister",
        "Elect",
        "Renew",
        "Expire",
    ];
    let unrecorded = crate::served_requests!(classes)
        .into_iter()
        .filter(|(name, changes)| !changes && verbs.iter().any(|it| name.contains(it)));
    assert_eq!(
        Vec::from_iter(unrecorded.map(|it| it.0)),
        [
            "AddPartitionsToTxnRequest",
            "AddOffsetsToTxnRequest",
            "DeleteShareGroupStateRequest",
            "StreamsGroupTopologyDescriptionUpdateRequest"
        ]
    );
}
