use super::*;

/// Takes single units for a name until the ledger refuses.
fn fill(ledger: &Ledger<Family>, name: &str) -> Holding<Family> {
    let mut holding = ledger.open_named(name);
    while holding.try_add(1) {}
    holding
}

#[test]
fn generated_names_belong_to_the_family_of_their_prefix() {
    for (name, family) in [
        ("orders-sink-0-1742", "orders-sink-*"),
        ("console-consumer-7", "console-consumer-*"),
        ("k8s.v2.job17", "k8s.v2.job*"),
        ("spark-abcdefab-12cd-4e5f", "spark-*"),
        ("web-7d9f8b6x5-xbkzp", "web-*"),
        ("příliš€-42", "příliš€-*"),
        ("abc45678-12cd", "names without a prefix"),
        ("prod-eu-1-billing", "prod-eu-1-billing"),
        ("eu-west-1.sink-0-17", "eu-west-1.sink-*"),
        ("eu-west-1.job17", "eu-west-1.job*"),
        ("billing-e2e", "billing-e2e"),
        ("", ""),
    ] {
        assert_eq!(Family::of(name).to_string(), family);
    }
}

#[test]
fn each_holder_leaves_room_for_smaller_ones() {
    let ledger = Ledger::new(900);
    let holdings = ["a-1", "a-2", "b-1", "c"].map(|name| fill(&ledger, name));
    assert_eq!(holdings.each_ref().map(Holding::amount), [800, 0, 89, 10]);
    assert_eq!(ledger.largest(), Some((Family::of("a-3"), 800)));
    drop(holdings);
    assert_eq!((ledger.level().used, ledger.largest()), (0, None));
}

#[test]
fn state_beyond_the_limit_keeps_out_only_large_holders() {
    let ledger = Ledger::new(1000);
    let mut loaded = ledger.open_named("a-1");
    loaded.resize(1170);
    assert!(!loaded.try_add(1));
    assert_eq!(fill(&ledger, "b").amount(), 10);
    assert_eq!(ledger.eviction_threshold(), 62);
    loaded.resize(1500);
    assert_eq!(fill(&ledger, "b").amount(), 0);
    ledger.set_max(2000);
    assert!(loaded.try_add(1));
}

#[test]
fn random_letters_make_a_bounded_number_of_families() {
    let ledger = Ledger::new(usize::MAX);
    let word = |number: u32| -> String {
        let digits = number.to_string().into_bytes().into_iter();
        digits.map(|it| char::from(it - b'0' + b'k')).collect()
    };
    let open = |name: String| ledger.open_named(&name);
    let suffixed = Vec::from_iter((0..1000).map(|it| open(format!("app-{}", word(it)))));
    assert_eq!(suffixed[999].holder().to_string(), "app-*");
    let prefixed = Vec::from_iter((0..3000).map(|it| open(format!("{}-1", word(it)))));
    assert_eq!(prefixed[2999].holder(), &Family::Other);
    assert_eq!(ledger.accounts().len(), 2049);
}
