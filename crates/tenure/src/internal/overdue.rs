//! Keeps a call that does not wait alive until the lock of a holder that has crashed long ago is free.
//!
//! Without a server, a TTL passes only while a program runs. The backend reports a holder as *overdue* if its TTL is over by
//! the date. That is no proof, so the call repeats its request until the backend has observed the whole TTL, or a renewal.

use std::time::Duration;

use tenure_core::Token;
use tenure_runtime::Moment;

use super::{Client, Denied, Failure};
use crate::error::{Held, Refusal};

/// How long a call watches: a TTL of 30 s, and a second for its requests.
pub(super) const WATCH_MAX: Duration = Duration::from_secs(31);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What one call has seen of overdue holders.
#[derive(Default)]
pub(super) struct OverdueWatch {
    began: Option<Moment>,
    /// The token of the last one, and the time that it had left.
    last: Option<(Option<Token>, Duration)>,
}

impl OverdueWatch {
    /// Waits until the next request is due, after one that was refused as [`Denied::Overdue`]. An error ends the call.
    pub(super) async fn pause(
        &mut self,
        client: &Client,
        held: &Held,
        token: Option<Token>,
    ) -> Result<(), Failure> {
        self.record(held, token, client.now())?;
        client.runtime.sleep(POLL_INTERVAL).await;
        Ok(())
    }

    fn record(&mut self, held: &Held, token: Option<Token>, now: Moment) -> Result<(), Failure> {
        let left = held.retry_after;
        if self.last.replace((token, left)).is_some_and(|last| last.0 == token && last.1 < left) {
            // It has renewed, so one of the clocks is wrong.
            return Err(Denied::Held(held.clone()).into());
        }
        if now.since(*self.began.get_or_insert(now)) + left <= WATCH_MAX {
            return Ok(());
        }
        let detail = format!(
            "{held}, but its time is over by the date, so its holder has probably crashed. Without a \
             server, that time passes only while a client waits: set `wait` to {}s once, or end it \
             with `tenure break`",
            left.as_secs() + 2
        );
        Err(Failure::Refused(Refusal::field("wait", detail)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_ends_at_a_renewal_or_before_it_would_take_too_long() {
        let last_result = |steps: [(u64, u64, u64); 2]| {
            let mut watch = OverdueWatch::default();
            let [first, last] = steps.map(|(second, token, left)| {
                let held = Held { retry_after: Duration::from_secs(left), ..Held::default() };
                let now = Moment::default() + Duration::from_secs(second);
                watch.record(&held, Some(Token::new(token)), now)
            });
            assert_eq!(first, Ok(()));
            last
        };
        assert_eq!(last_result([(0, 1, 30), (29, 1, 1)]), Ok(()));
        assert_eq!(last_result([(0, 1, 5), (5, 2, 10)]), Ok(()));
        let renewed = last_result([(0, 1, 9), (1, 1, 10)]).unwrap_err();
        assert!(matches!(renewed.denial(), Some(Denied::Held(_))), "{renewed:?}");
        assert!(matches!(last_result([(0, 1, 20), (20, 2, 20)]), Err(Failure::Refused(_))));
    }
}
