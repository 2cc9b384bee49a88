//! Tests of a partition host with its partitions and logs, with paused time and an in-memory disk.

mod data;
mod directory_switch;
mod failures;
pub(crate) mod fixture;
mod metadata;
mod retention;
mod scrubber;
mod shutdown;

#[test]
fn the_partitions_that_one_of_four_brokers_leads_use_all_hosts() {
    let owner =
        |partition| super::HostIndex::owner(&(milena_wire::model::Uuid([7; 16]), partition), 8);
    let mut led = [0; 8];
    for partition in (0..3200).step_by(4) {
        led[owner(partition)] += 1;
    }
    assert!(led.iter().all(|count| (70..130).contains(count)), "{led:?}");
    let hosts = std::collections::BTreeSet::from_iter((8..16).map(owner));
    assert_eq!(hosts.len(), 8);
}
