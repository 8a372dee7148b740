//! A client that takes locks under other locks, in any order, so that some requests would wait for themselves.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tenure::{Grant, Tenure};
use tenure_core::{Claim, Want};

use super::{Client, GrantLifetime, LOCKS, LockTask, lock};
use crate::deployment::OUTER_OWNER_PREFIX;
use crate::rng::Rng;

impl Client {
    /// It has two connections, because a command inside `tenure lock` has a session of its own.
    pub(super) async fn nest_locks(&self) {
        let connections = [self.connect().await, self.connect().await];
        while let Some(name) = self.begin_task() {
            self.pause().await;
            let names = self.with_rng(draw_names);
            self.log(|| format!("begins {name} with {names:?}"));
            self.take_each(&connections, &names, None).await;
        }
        for tenure in connections {
            // What it cannot release expires.
            let _ = tenure.close().await;
        }
        self.journal.lock().is_done = true;
    }

    /// Takes the first lock under `outer`, and the others under that.
    fn take_each<'a>(
        &'a self,
        connections: &'a [Tenure],
        names: &'a [&str],
        outer: Option<&'a Grant>,
    ) -> BoxFuture<'a, ()> {
        async move {
            let Some((name, inner_names)) = names.split_first() else { return };
            let (tenure, task) = self.with_rng(|rng| {
                let wants = vec![Want { name: lock(name), claim: Claim::Exclusive }];
                let task = LockTask { wants, ..LockTask::draw(rng, String::new(), &self.limits) };
                (rng.pick(connections), task)
            });
            let mut request = tenure.lock(*name).wait(task.wait.max(Duration::from_secs(2)));
            if task.life == GrantLifetime::Renewed {
                request = request.ttl(task.ttl);
            }
            if let Some(outer) = outer {
                let note = format!("{OUTER_OWNER_PREFIX}{}", outer.owner());
                request = request.under(outer.lease()).note(note);
            }
            let Some(grant) = self.await_grant(&task, request.acquire()).await else { return };
            if outer.is_some() {
                self.deployment.world.count("nested grants");
            }
            if self.hold(&task.wants, &grant, task.holds_for / 4).await.is_some() {
                self.take_each(connections, inner_names, Some(&grant)).await;
                self.release(grant).await;
            }
        }
        .boxed()
    }
}

/// Two or three locks in a random order. Sometimes the last is the first again.
fn draw_names(rng: &mut Rng) -> Vec<&'static str> {
    let (mut names, mut left) = (Vec::new(), LOCKS.to_vec());
    for _ in 0..if rng.chance(250) { 3 } else { 2 } {
        let name = *rng.pick(&left);
        left.retain(|other| *other != name);
        names.push(name);
    }
    if rng.chance(80) {
        names.push(names[0]);
    }
    names
}
