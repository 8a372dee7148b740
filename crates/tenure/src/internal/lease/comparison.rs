//! Tells the server which requests of a session are open, so that it finds writes that its storage has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_api::{CompareRequest, Comparison, Difference, HeldGrant, OpenRequest};
use tenure_core::SessionHandle;
use tenure_core::budget::LATE;

use super::SessionState;
use crate::internal::calls::Compare;
use crate::internal::open_requests::OpenNumbers;
use crate::internal::timeouts::ANSWER_MAX;
use crate::internal::{Client, Failure};

/// A comparison has no further request once it has this many locks.
const PAGE_LOCKS: usize = 256;

/// Sends a comparison after each keep-alive that asks for one. Never returns.
pub(super) async fn run(client: &Client, session: &Arc<SessionState>) {
    let mut below = 0;
    let mut differences = Vec::new();
    loop {
        session.comparison_due.notified().await;
        let numbers = session.requests.numbers();
        // A client that is about to end the session drops its requests without a cancellation.
        if !session.is_valid() || client.is_ending(session) {
            continue;
        }
        let mut body = page(&numbers, &details(client, session), below, &differences);
        below = body.from;
        body.from = body.from.max(numbers.complete_from);
        // After a failure, the next keep-alive causes another.
        if let Ok(result) = send(client, session.handle, body).await {
            session.lease.update(|lease, _| lease.compared(&result));
            session.waiters.wake(&result.repeat);
            differences = result.differences;
        }
    }
}

/// Makes one attempt.
pub(crate) async fn send(
    client: &Client,
    session: SessionHandle,
    mut body: CompareRequest,
) -> Result<Comparison, Failure> {
    body.session = Some(session);
    let call = Compare { id: session.id, body };
    let answer = client.send_in_background(&call, LATE);
    let answer = client.runtime.until(client.now() + ANSWER_MAX, answer).await;
    answer.unwrap_or_else(|| Err(Failure::Unknown("no answer to the comparison in time".into())))
}

/// The requests that hold or wait, by number. Their names have the URL's prefix.
fn details(client: &Client, session: &SessionState) -> BTreeMap<u64, OpenRequest> {
    let mut details = BTreeMap::new();
    for (number, name) in session.waiters.queued() {
        details.entry(number).or_insert_with(|| OpenRequest::new(number)).waits.push(name);
    }
    for mut request in session.lease.read(|lease, now| lease.compared_grants(now)) {
        for HeldGrant { name, .. } in &mut request.holds {
            *name = client.namespace.full(name).expect("the server has granted this name");
        }
        details.insert(request.number, request);
    }
    details
}

/// The open requests below a number, or with 0 the latest ones, and those that have differed.
fn page(
    numbers: &OpenNumbers,
    details: &BTreeMap<u64, OpenRequest>,
    below: u64,
    differences: &[Difference],
) -> CompareRequest {
    let request = |number| details.get(&number).cloned().unwrap_or(OpenRequest::new(number));
    let mut body = CompareRequest::default();
    body.below = if below == 0 { numbers.last + 1 } else { below };
    let mut others = BTreeSet::from_iter(differences.iter().map(|it| it.number));
    let mut locks = 0;
    for &number in numbers.open.range(..body.below).rev() {
        if locks >= PAGE_LOCKS {
            body.from = number + 1;
            break;
        }
        let listed = request(number);
        locks += listed.size();
        others.remove(&number);
        body.requests.push(listed);
    }
    body.requests.extend(others.intersection(&numbers.open).copied().map(request));
    body.differences = differences.to_vec();
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(body: &CompareRequest) -> Vec<u64> {
        body.requests.iter().map(|request| request.number).collect()
    }

    #[test]
    fn pages_cover_all_numbers_and_add_the_open_requests_that_have_differed() {
        let numbers = OpenNumbers { open: (1..=300).collect(), last: 310, complete_from: 0 };
        let first = page(&numbers, &BTreeMap::new(), 0, &[]);
        assert_eq!((first.from, first.below), (45, 311));
        assert_eq!(listed(&first), Vec::from_iter((45..=300).rev()));

        let differences = [305, 290, 7].map(|number| Difference::new(number, String::new()));
        let second = page(&numbers, &BTreeMap::new(), first.from, &differences);
        assert_eq!((second.from, second.below), (0, 45));
        assert_eq!(listed(&second), Vec::from_iter((1..45).rev().chain([290])));
        assert_eq!(second.differences, differences);
    }
}
