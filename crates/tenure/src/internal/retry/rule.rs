//! Which failures a call is repeated after.

use crate::internal::call_kind::CallKind;
use crate::internal::{Failure, Obstacle};

/// Which failures a call is repeated after, and for how long. No rule repeats a call that must not be executed twice
/// after an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryRule {
    /// After each transient failure, for [`RetryLimits::outage`](super::RetryLimits).
    DuringOutage,
    /// Like `DuringOutage`, but also if a limit is exceeded at the moment or client and server do not accept each other.
    UntilAccepted,
    /// Like `DuringOutage`, but also if client and server do not accept each other, because a certificate may be
    /// replaced, and without a time limit: the caller stops it.
    Unbounded,
    /// Sends the call this many times at most, and again only if it was certainly not executed. Has no time limit.
    Attempts(u32),
}

impl RetryRule {
    /// Whether to send the call again after its `failures`th failure. `is_in_time`: the time for retries is not over.
    pub(crate) fn allows(
        self,
        kind: CallKind,
        failure: &Failure,
        failures: u32,
        is_in_time: bool,
    ) -> bool {
        match self {
            _ if kind == CallKind::AtMostOnce && failure.may_have_happened() => false,
            RetryRule::DuringOutage => is_in_time && failure.is_transient(),
            RetryRule::UntilAccepted => is_in_time && !failure.is_final(),
            RetryRule::Unbounded => failure.is_transient() || failure.is_of(Obstacle::Settings),
            RetryRule::Attempts(max) => {
                failures < max && matches!(failure, Failure::Unavailable { .. })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_api::Code;

    use super::*;
    use crate::error::Refusal;

    const ALL: [(RetryRule, CallKind); 5] = [
        (RetryRule::DuringOutage, CallKind::Repeatable),
        (RetryRule::DuringOutage, CallKind::AtMostOnce),
        (RetryRule::UntilAccepted, CallKind::Repeatable),
        (RetryRule::Unbounded, CallKind::Repeatable),
        (RetryRule::Attempts(3), CallKind::AtMostOnce),
    ];

    #[test]
    fn each_rule_repeats_after_its_own_failures() {
        let not_executed = Failure::unavailable("no server");
        let unknown = Failure::Unknown("no answer".into());
        let limit = Failure::Refused(Refusal::new(Code::Limit, "too many requests"));
        let (retry_after, why) = (Duration::ZERO, "certificate".to_owned());
        let settings = Failure::Unavailable { retry_after, why, obstacle: Obstacle::Settings };
        let refused = Failure::Refused(Refusal::field("name", "is wrong"));
        for (failure, expected) in [
            (not_executed, [true, true, true, true, true]),
            (unknown, [true, false, true, true, false]),
            (limit, [false, false, true, false, false]),
            (settings, [false, false, true, true, true]),
            (refused, [false; 5]),
        ] {
            assert_eq!(
                ALL.map(|(rule, kind)| rule.allows(kind, &failure, 1, true)),
                expected,
                "{failure:?}"
            );
        }
    }

    #[test]
    fn each_rule_has_its_own_limit() {
        let failure = Failure::unavailable("no server");
        let late = ALL.map(|(rule, kind)| rule.allows(kind, &failure, 1, false));
        assert_eq!(late, [false, false, false, true, true]);
        assert!(!RetryRule::Attempts(3).allows(CallKind::AtMostOnce, &failure, 3, true));
    }
}
