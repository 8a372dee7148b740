//! Wakes the open requests of one session, and no others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::id::SessionId;

/// Receivers of signals, by session. A receiver keeps its first signal until it takes it, and ignores later ones.
#[derive(Debug)]
pub struct SessionSignals<T>(Arc<Mutex<Receivers<T>>>);

/// Receives the signals of one session until it is dropped.
#[derive(Debug)]
pub struct SessionReceiver<T> {
    signals: SessionSignals<T>,
    key: (SessionId, u64),
}

#[derive(Debug)]
struct Receivers<T> {
    last_number: u64,
    states: BTreeMap<(SessionId, u64), ReceiverState<T>>,
}

#[derive(Debug)]
struct ReceiverState<T> {
    signal: Option<T>,
    waker: Option<Waker>,
}

impl<T: Copy> SessionSignals<T> {
    /// A receiver of the signals from now on.
    pub fn subscribe(&self, id: SessionId) -> SessionReceiver<T> {
        let mut receivers = self.lock();
        receivers.last_number += 1;
        let key = (id, receivers.last_number);
        receivers.states.insert(key, ReceiverState { signal: None, waker: None });
        SessionReceiver { signals: SessionSignals(self.0.clone()), key }
    }

    /// Signals the receivers of one session.
    pub fn send(&self, id: SessionId, signal: T) {
        self.lock()
            .states
            .range_mut((id, 0)..=(id, u64::MAX))
            .for_each(|(_, state)| state.receive(signal));
    }

    /// Signals the receivers of all sessions.
    pub fn broadcast(&self, signal: T) {
        self.lock().states.values_mut().for_each(|state| state.receive(signal));
    }
}

impl<T> SessionSignals<T> {
    fn lock(&self) -> MutexGuard<'_, Receivers<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for SessionSignals<T> {
    fn default() -> Self {
        SessionSignals(Arc::new(Mutex::new(Receivers { last_number: 0, states: BTreeMap::new() })))
    }
}

impl<T> SessionReceiver<T> {
    /// Ready if there is a signal, which is not taken. Otherwise the next one wakes the task.
    pub fn poll_signal(&mut self, task: &mut Context<'_>) -> Poll<()> {
        self.with_state(|state| {
            if state.signal.is_some() {
                return Poll::Ready(());
            }
            state.waker = Some(task.waker().clone());
            Poll::Pending
        })
    }

    /// Whether there is a signal to take.
    pub fn has_signal(&self) -> bool {
        self.with_state(|state| state.signal.is_some())
    }

    /// Takes the signal, so that the next one can be received.
    pub fn take(&mut self) -> Option<T> {
        self.with_state(|state| state.signal.take())
    }

    pub(crate) fn set(&mut self, signal: Option<T>) {
        self.with_state(|state| state.signal = signal);
    }

    pub(crate) fn session(&self) -> SessionId {
        self.key.0
    }

    fn with_state<R>(&self, act: impl FnOnce(&mut ReceiverState<T>) -> R) -> R {
        act(self
            .signals
            .lock()
            .states
            .get_mut(&self.key)
            .expect("only its drop removes a receiver"))
    }
}

impl<T> Drop for SessionReceiver<T> {
    fn drop(&mut self) {
        self.signals.lock().states.remove(&self.key);
    }
}

impl<T> ReceiverState<T> {
    fn receive(&mut self, signal: T) {
        self.signal.get_or_insert(signal);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receivers_keep_the_first_signal_of_their_session_and_leave_nothing_behind() {
        let signals = SessionSignals::default();
        let receivers = [7, 7, 8].map(|id| signals.subscribe(SessionId(id)));
        signals.send(SessionId(7), 1);
        signals.send(SessionId(7), 2);
        assert_eq!(receivers.map(|mut receiver| receiver.take()), [Some(1), Some(1), None]);
        assert!(signals.lock().states.is_empty());
    }
}
