//! Operations on resources that this program has dropped, or has begun without receiving the answer.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::FailRequest;
use tenure_core::resource::Name;
use tenure_core::{Reason, Token, limits};
use tenure_runtime::Moment;

use crate::internal::Client;
use crate::internal::calls::{BeginWork, FailWork};
use crate::internal::lease::SessionState;

/// For how long the library checks whether an unanswered begin was executed after all. No server and no database has a
/// request on its way for longer.
const BEGIN_CHECK_MAX: Duration = Duration::from_secs(15);
/// The reason that others see for an operation whose begin was given up.
const BEGIN_GIVEN_UP: &str = "given up before the work began";

/// An operation to be ended as failed, as long as its session lives.
#[derive(Clone)]
pub(crate) enum AbandonedWork {
    /// It belongs to this program.
    Known { name: Name, session: Arc<SessionState>, token: Token, reason: &'static str },
    /// It belongs to this program if the begin was executed.
    Uncertain(UncertainBegin),
}

impl AbandonedWork {
    fn session(&self) -> &SessionState {
        match self {
            AbandonedWork::Known { session, .. } => session,
            AbandonedWork::Uncertain(begin) => &begin.session,
        }
    }

    /// Makes one attempt, and returns what has to be repeated.
    pub(super) async fn end(self, client: &Client) -> Option<Self> {
        if self.session().ended().is_some() {
            return None;
        }
        let work = match self {
            AbandonedWork::Uncertain(begin) => begin.check(client).await?,
            known => known,
        };
        let AbandonedWork::Known { name, session, token, reason } = &work else {
            return Some(work);
        };
        let failed = client.send(&fail_work(name, session, *token, reason)).await;
        failed.is_err_and(|failure| !failure.is_final()).then_some(work)
    }
}

/// A begin whose caller no longer waits. If it was executed, this session owns an operation that no task does.
#[derive(Clone)]
pub(crate) struct UncertainBegin {
    session: Arc<SessionState>,
    pub(crate) call: BeginWork,
    /// When the checks end; `None`: they have not begun.
    until: Option<Moment>,
}

impl UncertainBegin {
    pub(crate) fn new(session: Arc<SessionState>, call: BeginWork) -> Self {
        UncertainBegin { session, call, until: None }
    }

    /// Checks once whether the work has begun. Returns the work, or this if it has to be checked again.
    async fn check(mut self, client: &Client) -> Option<AbandonedWork> {
        let until = *self.until.get_or_insert_with(|| client.now() + BEGIN_CHECK_MAX);
        let mut call = self.call.clone();
        // The server answers a repeated request as the first time. It refuses a new one, since no resource has
        // revision 0.
        (call.body.if_revision, call.body.value) = (Some(0), None);
        (call.body.wait, call.body.hold) = (None, None);
        match client.send(&call).await {
            Ok(view) => {
                let (name, session) = (self.call.name, self.session);
                let (token, reason) = (view.token?, BEGIN_GIVEN_UP);
                Some(AbandonedWork::Known { name, session, token, reason })
            }
            // The original request may still be on its way, even after a refusal.
            Err(failure) if !failure.is_final() || client.now() < until => {
                Some(AbandonedWork::Uncertain(self))
            }
            Err(_) => None,
        }
    }
}

/// The call that ends an operation as failed.
pub(crate) fn fail_work(
    name: &Name,
    session: &SessionState,
    token: Token,
    reason: &str,
) -> FailWork {
    let session = Some(session.handle);
    let mut body = FailRequest::new(token, reason_of(reason));
    body.session = session;
    FailWork { name: name.clone(), body }
}

/// Makes a reason of any text, such as an error message of several lines.
fn reason_of(text: &str) -> Reason {
    let mut reason = String::new();
    for c in text.chars() {
        let allowed = if Reason::new(c.to_string()).is_ok() { c } else { ' ' };
        if reason.len() + allowed.len_utf8() > limits::NOTE_BYTES_MAX {
            break;
        }
        reason.push(allowed);
    }
    Reason::new(reason).expect("it has only characters that a reason may have")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_message_of_several_lines_becomes_one_line() {
        assert_eq!(reason_of("no room\n\tat all").as_str(), "no room  at all");
        assert_eq!(reason_of(&"ä".repeat(600)).as_str().len(), limits::NOTE_BYTES_MAX);
    }
}
