//! The runtime as openraft needs it.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};
use rand::TryRng;

use super::tasks::TaskFailed;
use super::{Elapsed, Instant, Sleep, Task, random, sleep, sleep_until, spawn};

/// The runtime of openraft. Only its test suites create a value of this type.
#[derive(Debug)]
pub(crate) struct RaftRuntime(TokioRuntime);

/// Work with a time limit. If both end together, the work counts.
pub(crate) struct Timeout<T> {
    work: Pin<Box<T>>,
    end: Sleep,
}

impl<T: Future> Future for Timeout<T> {
    type Output = Result<T::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(done) = self.work.as_mut().poll(context) {
            return Poll::Ready(Ok(done));
        }
        self.end.as_mut().poll(context).map(|()| Err(Elapsed))
    }
}

/// Random numbers for openraft.
pub(crate) struct RuntimeRng;

impl TryRng for RuntimeRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::try_from(random() >> 32).expect("the upper half"))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(random())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&random().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}

impl AsyncRuntime for RaftRuntime {
    type JoinError = TaskFailed;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = RuntimeRng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Task<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Sleep {
        sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(span: Duration, work: F) -> Timeout<F> {
        Timeout { work: Box::pin(work), end: sleep(span) }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(end: Instant, work: F) -> Timeout<F> {
        Timeout { work: Box::pin(work), end: sleep_until(end) }
    }

    fn is_panic(_: &TaskFailed) -> bool {
        true
    }

    fn thread_rng() -> RuntimeRng {
        RuntimeRng
    }

    fn new(threads: usize) -> Self {
        RaftRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, work: F) -> T {
        self.0.block_on(work)
    }
}
