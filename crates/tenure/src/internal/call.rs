//! What the library knows about each call; [`calls`](super::calls) has all of them.

use std::time::Duration;

#[cfg(feature = "embedded")]
use futures::future::BoxFuture;
use tenure_api::Seconds;
use tenure_core::LockName;

use super::Failure;
use super::call_kind::CallKind;
#[cfg(feature = "embedded")]
use super::embedded::Embedded;
#[cfg(feature = "remote")]
use super::http::{HttpAnswer, HttpCall};
use crate::error::Refusal;

/// Changes a name in place, or returns why that is not possible.
pub(crate) type Rename<'a> = &'a dyn Fn(&mut LockName) -> Result<(), Refusal>;
/// Changes a name in place.
pub(crate) type Shorten<'a> = &'a dyn Fn(&mut LockName);

/// A request with the type of its response, and how each kind of connection carries it out.
pub(crate) trait Call: Clone + Send + Sync + 'static {
    type Answer: Send + 'static;

    /// Whether a server that has the route never responds with "not found".
    const IS_ALWAYS_FOUND: bool = false;

    fn kind(&self) -> CallKind;

    #[cfg(feature = "remote")]
    fn to_http(&self) -> HttpCall;

    #[cfg(feature = "remote")]
    fn from_http(answer: &HttpAnswer) -> Result<Self::Answer, Failure>;

    /// Carries it out in this process. Boxed, so that it is not compiled again in every crate that awaits it.
    #[cfg(feature = "embedded")]
    fn execute(self, backend: &Embedded) -> BoxFuture<'_, Result<Self::Answer, Failure>>;

    /// Whether the response can have stored values or long lists, which take seconds on a slow network.
    #[cfg_attr(not(feature = "remote"), allow(dead_code, reason = "only HTTP has a network"))]
    fn is_download(&self) -> bool {
        self.kind() == CallKind::Read
    }

    /// How long the response may be delayed.
    fn hold(&self) -> Duration {
        Duration::ZERO
    }

    /// Changes that, if the call can wait. `None`: until the end of its wait.
    fn set_hold(&mut self, _hold: Option<Seconds>) {}

    /// The success that a failure stands for if an earlier attempt may have been executed.
    fn earlier_success(_failure: &Failure) -> Option<Self::Answer> {
        None
    }

    /// Changes every lock name of the request.
    fn rename(&mut self, _rename: Rename<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// Changes every lock name of the response.
    fn shorten(_answer: &mut Self::Answer, _shorten: Shorten<'_>) {}
}

/// Declares calls. Each has its fields, the type of its answer, its [`CallKind`], its HTTP request, and what a backend
/// in this process does. Further items of [`Call`] follow in braces.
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
