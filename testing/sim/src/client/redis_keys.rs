//! A Redis client. It sets a key if that is absent, changes it and deletes it. It also amends and extends the keys of
//! others, which takes nothing from their holders. It never repeats a command.

use std::time::Duration;

use tenure_core::{Claim, LockName, Token, Want};
use tenure_service::Freshness;

use super::locks::Tokens;
use super::{Client, LOCKS, lock};
use crate::deployment::{KeyAction, KeyCommand, sure};
use crate::rng::Rng;

impl Client {
    pub(super) async fn use_redis_keys(&self) {
        while let Some(task) = self.begin_task() {
            self.pause().await;
            let (key, ttl, count) = self.with_rng(|rng| {
                (lock(LOCKS[usize::from(rng.chance(250))]), self.limits.ttl(rng), rng.between(1, 5))
            });
            let own = self.send_own(&task, &key, KeyAction::SetIfAbsent(ttl), None).await;
            for number in 0..count {
                self.pause().await;
                let name = format!("{task}-{number}");
                let action = self.with_rng(|rng| draw_action(rng, ttl, own.is_some()));
                match own {
                    Some(_) => self.send_own(&name, &key, action, own).await,
                    None => self.send(&name, &key, action, None).await,
                };
            }
            if own.is_some() && self.with_rng(|rng| rng.chance(700)) {
                self.send_own(&format!("{task}-end"), &key, KeyAction::Release, own).await;
            }
        }
        self.journal.lock().is_done = true;
    }

    /// Sends a command as the holder of a key, and believes in the TTL that a server acknowledges.
    async fn send_own(
        &self,
        name: &str,
        key: &LockName,
        action: KeyAction,
        own: Option<Token>,
    ) -> Option<Token> {
        if let Some(token) = own.filter(|_| {
            action.is_shortening() || matches!(action, KeyAction::HandOver | KeyAction::Release)
        }) {
            // The command can take effect at any later time.
            self.deployment.checker.give_up(key.as_str(), token.get());
        }
        let sent_at = self.node.now();
        let token = self.send(name, key, action, own).await?;
        if let Some(ttl) = action.ttl() {
            let wants = [Want { name: key.clone(), claim: Claim::Exclusive }];
            self.believe(&wants, &Tokens::from([(key.clone(), token)]), None, sent_at + sure(ttl));
        }
        Some(token)
    }

    async fn send(
        &self,
        name: &str,
        key: &LockName,
        action: KeyAction,
        token: Option<Token>,
    ) -> Option<Token> {
        let (is_local, delay) = self.with_rng(|rng| {
            let longest = Duration::from_millis(*rng.pick(&[0, 0, 800]));
            (rng.chance(500), rng.span(Duration::ZERO, longest))
        });
        let freshness = match action {
            KeyAction::Amend | KeyAction::Release if is_local => Freshness::Local,
            KeyAction::Read if is_local => Freshness::CurrentTimes,
            _ => Freshness::Current,
        };
        let (name, key) = (name.to_owned(), key.clone());
        let command = KeyCommand { name, key, action, token, freshness, delay };
        self.deployment
            .execute_on_key(&self.node, self.any_server(), self.patience(), command)
            .await
    }
}

fn draw_action(rng: &mut Rng, ttl: Duration, is_holder: bool) -> KeyAction {
    match rng.below(if is_holder { 9 } else { 6 }) {
        0 => KeyAction::Read,
        1 | 2 => KeyAction::Amend,
        3 => KeyAction::AmendAndExtend(ttl),
        4 => KeyAction::Extend(ttl),
        5 => KeyAction::ExtendByToken(ttl),
        6 => KeyAction::AmendAndShorten(ttl / 2),
        7 => KeyAction::HandOver,
        _ => KeyAction::Shorten(ttl / 2),
    }
}
