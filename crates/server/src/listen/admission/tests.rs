use std::time::Duration;

use super::*;
use RequestKind::{Essential, Inspection, New, SessionWait};

const GATEWAY: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1)));

fn with_defaults(descriptors: usize) -> Admission<&'static str> {
    let limits = ConnectionLimits {
        total_max: 4_096,
        per_address_max: 256,
        loopback_too: false,
        session_waits_max: 10_000,
        header_timeout: Duration::MAX,
        idle_timeout: Duration::MAX,
    };
    Admission::new(limits, descriptors)
}

/// The key `only` is the only one of its server.
fn demand(kind: RequestKind, key: &str) -> Demand {
    Demand {
        kind,
        key: KeyName::new(key).ok(),
        has_other_keys: key != "only",
        per_connection_max: 100,
    }
}

/// Sends requests that stay open, each on a new connection. Returns how many were admitted, and the limit of the next.
fn fill(
    admission: &mut Admission<&str>,
    network: Option<IpAddr>,
    kind: RequestKind,
    key: &str,
) -> (usize, &'static str) {
    let mut send = || {
        let (id, _) = admission.connect(network, "filler")?;
        admission.begin(id, &demand(kind, key))
    };
    (0..).find_map(|count| Some((count, send().err()?.name))).unwrap()
}

/// Opens idle connections at the gateway. Returns how many of its own were closed for them.
fn connect(admission: &mut Admission<&str>, count: usize) -> usize {
    let closed = (0..count).filter_map(|_| admission.connect(GATEWAY, "own").unwrap().1);
    closed.inspect(|(name, ..)| assert_eq!(*name, "own")).count()
}

#[test]
fn leaked_idle_connections_displace_those_of_their_own_key() {
    let mut admission = with_defaults(8);
    let mut leak = |key| {
        let (id, evicted) = admission.connect(None, key).unwrap();
        admission.begin(id, &demand(New, key)).unwrap();
        admission.end(id, &demand(New, key));
        evicted.map(|(name, ..)| name)
    };
    leak("holder");
    assert_eq!((0..20).filter_map(|_| leak("a")).collect::<Vec<_>>(), ["a"; 13]);
}

#[test]
fn burst_of_connections_does_not_close_one_whose_request_is_on_the_way() {
    let mut admission = with_defaults(usize::MAX);
    fill(&mut admission, GATEWAY, New, "only");
    let (holder, _) = admission.connect(GATEWAY, "holder").unwrap();
    assert_eq!((connect(&mut admission, 1_000), admission.sweep().len()), (0, 0));
    assert_eq!(admission.begin(holder, &demand(Essential, "only")), Ok(()));
    admission.sweep();
    assert_eq!(admission.all.open, 256 + 16);
}

#[test]
fn new_work_of_the_only_key_gets_all_but_the_reserve() {
    for (network, limit, expected) in [
        (None, "connections", [3_840, 128, 112]),
        (GATEWAY, "connections_per_address", [256, 8, 7]),
    ] {
        let mut admission = with_defaults(usize::MAX);
        let admitted =
            [New, Inspection, Essential].map(|kind| fill(&mut admission, network, kind, "only"));
        assert_eq!(admitted, expected.map(|count| (count, limit)));
        assert!(fill(&mut admission, network, Essential, "").0 > 0, "a health check passes");
    }
}

#[test]
fn key_that_takes_all_it_can_leaves_room_of_each_kind() {
    for network in [None, GATEWAY] {
        for wanted in [New, Inspection, SessionWait, Essential] {
            let mut admission = with_defaults(usize::MAX);
            for kind in [New, Inspection, SessionWait, Essential] {
                fill(&mut admission, network, kind, "a");
            }
            assert!(fill(&mut admission, network, wanted, "b").0 > 0, "{wanted:?}");
        }
    }
}

#[test]
fn waits_take_no_connections_from_other_work() {
    let mut admission = with_defaults(usize::MAX);
    assert_eq!(fill(&mut admission, GATEWAY, SessionWait, "only"), (10_000, "session_waits"));
    assert_eq!(fill(&mut admission, GATEWAY, New, "only").0, 256);
    assert_eq!(connect(&mut admission, 20_000), 0, "keep-alives and comparisons have room, too");
    assert_eq!(admission.sweep().len() + admission.sweep().len(), 0);
}

#[test]
fn few_descriptors_keep_the_reserve_in_any_order() {
    for (kinds, expected) in [
        ([SessionWait, New, Essential], [840, 120, 56]),
        ([New, SessionWait, Essential], [960, 0, 56]),
    ] {
        let mut admission = with_defaults(1_024);
        assert_eq!(kinds.map(|kind| fill(&mut admission, None, kind, "only").0), expected);
    }
}

#[test]
fn connection_that_was_idle_longest_is_closed_and_a_busy_one_stays() {
    let mut admission = with_defaults(3);
    let [busy, used, unused] =
        ["busy", "used", "unused"].map(|name| admission.connect(None, name).unwrap().0);
    let request = demand(Essential, "a");
    admission.begin(busy, &request).unwrap();
    admission.begin(used, &request).unwrap();
    admission.end(used, &request);
    for closed in ["unused", "used"] {
        let (id, evicted) = admission.connect(None, "new").unwrap();
        assert_eq!(evicted.unwrap().0, closed);
        admission.begin(id, &request).unwrap();
    }
    assert_eq!(admission.connect(None, "new"), Err(ExceededLimit::new("connections", 3)));
    assert!(admission.begin(unused, &request).is_err());
}

#[test]
fn address_at_its_limit_closes_only_its_own_connections() {
    let mut admission = with_defaults(usize::MAX);
    admission.connect(Some([192, 0, 2, 9].into()), "neighbour").unwrap();
    assert_eq!(connect(&mut admission, 256 + 16 + BURST_MAX + 5), 5);
    assert_eq!([admission.sweep().len(), admission.sweep().len()], [0, BURST_MAX]);
    assert_eq!(connect(&mut admission, 5), 5);
}

#[test]
fn full_connection_takes_essential_requests_up_to_the_share_of_their_key() {
    let mut admission = with_defaults(usize::MAX);
    let (id, _) = admission.connect(None, "shared").unwrap();
    let mut fill = |kind, key| {
        (0..).find_map(|count| Some((count, admission.begin(id, &demand(kind, key)).err()?.name)))
    };
    assert_eq!(fill(New, "a"), Some((100, "requests_per_connection")));
    assert_eq!(fill(Essential, "a"), Some((57_344, "essential_requests")));
    assert_eq!(fill(Essential, "b"), Some((7_168, "essential_requests")));
}

#[test]
fn connection_that_ends_before_its_requests_leaves_nothing_behind() {
    let mut admission = with_defaults(usize::MAX);
    let (id, _) = admission.connect(GATEWAY, "shared").unwrap();
    let requests = [demand(New, "a"), demand(New, "b"), demand(Essential, "b")];
    requests.iter().for_each(|request| admission.begin(id, request).unwrap());
    admission.end(id, &requests[0]);
    admission.remove(id);
    requests[1..].iter().for_each(|request| admission.end(id, request));
    assert!(admission.networks.is_empty() && admission.all.idle.count() == 0);
    assert!(
        admission
            .all
            .busy
            .iter()
            .chain([&admission.essential_requests])
            .all(|tally| tally.total() == 0)
    );
}
