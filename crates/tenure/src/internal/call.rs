//! What the library knows about each call; [`calls`](super::calls) has all of them.

use std::time::Duration;

#[cfg(feature = "embedded")]
use futures::future::BoxFuture;
use tenure_api::Seconds;
use tenure_core::LockName;

use super::Failure;
#[cfg(feature = "embedded")]
use super::embedded::Embedded;
#[cfg(feature = "remote")]
use super::http::{HttpAnswer, HttpCall};
use crate::error::Refusal;

/// A value of this size fits into the first packets of a TCP connection.
const SMALL_BYTES_MAX: usize = 8 * 1024;

/// Changes a name in place, or returns why that is not possible.
pub(crate) type Rename<'a> = &'a dyn Fn(&mut LockName) -> Result<(), Refusal>;
/// Changes a name in place.
pub(crate) type Shorten<'a> = &'a dyn Fn(&mut LockName);

/// How freely a call may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// It changes nothing, so it may go to several servers at once.
    Read,
    /// A renewal or keep-alive. It may go to several servers at once, and no other call may delay it.
    Renewal,
    /// A second execution does no harm, or a request ID prevents it.
    Repeatable,
    /// Like `Repeatable`, but sending it can take so long that its connection seems silent.
    Upload,
    /// It is sent again only if it was certainly not executed.
    AtMostOnce,
}

impl CallKind {
    /// The kind of a repeatable call that carries a value.
    pub(crate) fn of_write(json: Option<&str>) -> Self {
        if json.is_some_and(|json| json.len() > SMALL_BYTES_MAX) {
            CallKind::Upload
        } else {
            CallKind::Repeatable
        }
    }

    /// Whether an open call is given up when the client moves, so that it is sent again on the new route.
    pub(crate) fn moves_with_client(self) -> bool {
        !matches!(self, CallKind::Upload | CallKind::AtMostOnce)
    }
}

/// A request with the type of its response, and how each kind of connection carries it out.
pub(crate) trait Call: Clone + Send + Sync + 'static {
    type Answer: Send + 'static;

    fn kind(&self) -> CallKind;

    #[cfg(feature = "remote")]
    fn to_http(&self) -> HttpCall;

    #[cfg(feature = "remote")]
    fn from_http(answer: &HttpAnswer) -> Result<Self::Answer, Failure>;

    /// Carries it out in this process. Boxed, so that it is not compiled again in every crate that awaits it.
    #[cfg(feature = "embedded")]
    fn execute(self, backend: &Embedded) -> BoxFuture<'_, Result<Self::Answer, Failure>>;

    /// How long the response may be delayed.
    fn hold(&self) -> Duration {
        Duration::ZERO
    }

    /// Changes that, if the call can wait. `None`: until the end of its wait.
    fn set_hold(&mut self, _hold: Option<Seconds>) {}

    /// Changes every lock name of the request.
    fn rename(&mut self, _rename: Rename<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// Changes every lock name of the response.
    fn shorten(_answer: &mut Self::Answer, _shorten: Shorten<'_>) {}
}

/// Declares calls. Each has its fields, the type of its answer, its [`CallKind`], its HTTP request, and what a backend
/// in this process does. Further methods of [`Call`] follow in braces.
macro_rules! calls {
    ($(
        $(#[$doc:meta])* $name:ident $fields:tt -> $answer:ty, |$call:ident, $backend:ident| $kind:expr,
        $http:expr, $embedded:expr $(, { $($method:item)* })?;
    )+) => {$(
        calls!(@type $(#[$doc])* $name $fields);

        #[allow(unused_variables, reason = "not every part of a call needs it")]
        impl Call for $name {
            type Answer = $answer;

            fn kind(&self) -> CallKind {
                let $call = self;
                $kind
            }

            #[cfg(feature = "remote")]
            fn to_http(&self) -> HttpCall {
                let $call = self;
                $http
            }

            #[cfg(feature = "remote")]
            fn from_http(answer: &HttpAnswer) -> Result<$answer, Failure> {
                super::http::FromHttp::from_http(answer)
            }

            #[cfg(feature = "embedded")]
            fn execute(self, $backend: &Embedded) -> BoxFuture<'_, Result<$answer, Failure>> {
                let $call = self;
                Box::pin(async move { $embedded.await.map_err(Failure::from) })
            }

            $($($method)*)?
        }
    )+};
    (@type $(#[$doc:meta])* $name:ident ($($field:ty)?)) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub(crate) struct $name($(pub(crate) $field)?);
    };
    (@type $(#[$doc:meta])* $name:ident { $($field:ident: $type:ty),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub(crate) struct $name { $(pub(crate) $field: $type),* }
    };
}

pub(super) use calls;
