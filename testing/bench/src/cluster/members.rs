//! Spreads clients over the members of a cluster.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;

/// How long a new cluster may take until each member grants a lock.
const SERVING_MAX: Duration = Duration::from_secs(60);
/// How long one attempt may take.
const TRY_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

/// The members of one cluster. Each client uses the next one, so a single client uses another member in each round.
pub(crate) struct Together<C> {
    members: Vec<C>,
    next: Cell<usize>,
    selected: Option<usize>,
}

impl<C: Contender> Together<C> {
    pub(crate) fn new(members: Vec<C>) -> Self {
        Together { members, next: Cell::new(0), selected: None }
    }

    /// Sends new clients only to the member with this index, or with `None` to all again.
    pub(crate) fn select(&mut self, member: Option<usize>) {
        self.selected = member;
    }

    pub(crate) fn members(&self) -> &[C] {
        &self.members
    }
}

impl<C: Contender> Contender for Together<C> {
    type Client = C::Client;

    async fn client(&self, lock: &str) -> Result<C::Client, BenchError> {
        let place = self.selected.unwrap_or(self.next.get());
        self.next.set((place + 1) % self.members.len());
        self.members[place].client(lock).await
    }

    /// There are several processes.
    fn process(&self) -> Option<Process> {
        None
    }

    fn cpu_time(&self) -> Option<Duration> {
        self.members.iter().map(Contender::cpu_time).sum()
    }
}

/// Waits until each member has granted and released a lock.
pub(crate) async fn until_serving<C: Contender>(members: &[C]) -> Result<(), BenchError> {
    let began = Instant::now();
    for (place, member) in members.iter().enumerate() {
        // A new lock for each attempt, because one without a response may have been granted.
        for attempt in 0.. {
            let name = format!("bench/ready/{place}/{attempt}");
            let tried = tokio::time::timeout(TRY_MAX, try_out(member, &name)).await;
            let refused = match tried {
                Ok(Ok(())) => break,
                Ok(Err(error)) => error,
                Err(_) => BenchError::answer("a first lock of a cluster", "nothing"),
            };
            if began.elapsed() > SERVING_MAX {
                return Err(refused);
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

async fn try_out(member: &impl Contender, lock: &str) -> Result<(), BenchError> {
    let mut client = member.client(lock).await?;
    client.acquire().await?;
    client.release().await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records the requested locks, and reports one second of processor time.
    #[derive(Default)]
    struct Member(std::cell::RefCell<Vec<String>>);

    struct NoClient;

    impl Client for NoClient {
        async fn acquire(&mut self) -> Result<(), BenchError> {
            Ok(())
        }

        async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
            Ok(())
        }

        async fn release(&mut self) -> Result<(), BenchError> {
            Ok(())
        }
    }

    impl Contender for Member {
        type Client = NoClient;

        async fn client(&self, lock: &str) -> Result<NoClient, BenchError> {
            self.0.borrow_mut().push(lock.to_owned());
            Ok(NoClient)
        }

        fn process(&self) -> Option<Process> {
            None
        }

        fn cpu_time(&self) -> Option<Duration> {
            Some(Duration::from_secs(1))
        }
    }

    #[tokio::test]
    async fn selected_member_gets_all_clients() {
        let mut together = Together::new(vec![Member::default(), Member::default()]);
        together.select(Some(1));
        for lock in ["a", "b"] {
            assert!(together.client(lock).await.is_ok());
        }
        assert_eq!(*together.members()[1].0.borrow(), ["a", "b"]);
    }

    #[tokio::test]
    async fn clients_are_spread_and_processor_time_is_added() {
        let together = Together::new(vec![Member::default(), Member::default()]);
        for lock in ["a", "b", "c"] {
            assert!(together.client(lock).await.is_ok());
        }
        let asked: Vec<_> =
            together.members().iter().map(|member| member.0.borrow().clone()).collect();
        assert_eq!(asked, [vec!["a", "c"], vec!["b"]]);
        assert_eq!(together.cpu_time(), Some(Duration::from_secs(2)));
    }
}
