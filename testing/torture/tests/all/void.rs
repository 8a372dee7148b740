//! A history in which too little happened does not count.

use tenure_torture::check::Counts;

fn busy() -> Counts {
    Counts {
        grants_per_second: 30.0,
        expired: 40,
        contended: 400,
        delivered: 90,
        leaders: 2,
        ..Counts::default()
    }
}

#[test]
fn busy_history_counts() {
    assert_eq!(busy().void(60, false), None);
}

#[test]
fn quiet_history_is_void() {
    let voids = [
        Counts { grants_per_second: 3.0, ..busy() },
        Counts { expired: 3, ..busy() },
        Counts { contended: 3, ..busy() },
        Counts { delivered: 0, ..busy() },
        Counts { leaders: 0, ..busy() },
        Counts { unread: true, ..busy() },
    ];
    for void in voids {
        assert!(void.void(60, false).is_some(), "{void:?}");
    }
}

#[test]
fn silent_fault_needs_a_proof() {
    assert!(busy().void(60, true).is_some());
    assert_eq!(Counts { effects: 1, ..busy() }.void(60, true), None);
}
