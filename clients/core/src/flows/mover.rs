//! The steps that move a key from the previous vault to the current one (client.md, Moving a key).
//!
//! 1. The registration for the current vault is saved, with the id of the one that it replaces.
//! 2. It is stored as pending, and activated only if the previous vault still has that one.
//! 3. Once three data centers show it as active, the previous vault's record is deleted.
//!
//! Each step may be repeated, and each decision rests on three data centers that agree.

use subtle::ConstantTimeEq;

use super::agreement::agreed_record;
use super::ending::end;
use super::record::Deletion;
use super::registration::{Origin, USED_SINCE};
use super::sealing::{self, Condition};
use super::upload;
use super::{record, recovery, registration};
use crate::bytes::Id;
use crate::crypto::key_digest;
use crate::error::{ErrorKind, Result};
use crate::host::Millis;
use crate::nodes::MAJORITY;
use crate::password::Password;
use crate::session::Session;
use crate::state::{Move, OpenRegistration};
use crate::task::{Recovered, Registered, Status};
use crate::wire::RecordState;

/// A call that has its result waits no longer for the previous vault, which may be switched off.
pub(super) const CLEAN_UP_MS: Millis = 8_000;
const LEFT: &str = "The previous vault also keeps a key for this account. It may be another one, \
                    so it was not deleted. Update the app on all devices of the account.";

/// The two sessions of one call. The state of `old` is saved inside that of `new`.
pub(super) struct Mover<'a> {
    pub new: &'a mut Session,
    pub old: &'a mut Session,
}

impl Mover<'_> {
    /// How far this device has moved the key.
    pub fn progress(&self) -> Move {
        self.new.state.moving.clone().unwrap_or_default()
    }

    /// The session for a flow at the previous vault, whose result must then go to `leave_old`.
    pub fn enter_old(&mut self) -> &mut Session {
        if self.old.outer.is_none() {
            // The previous vault has only the time that the current one has left over.
            self.old.limit = self.old.host.time_left();
        }
        self.old.outer = Some(self.new.state.clone());
        self.old
    }

    pub async fn leave_old<T>(&mut self, result: Result<T>) -> Result<T> {
        let mut result = end(self.old, result).await;
        self.new.state.previous = Some(Box::new(self.old.state.clone()));
        if let Some(error) = result.as_mut().err().filter(|error| error.is_temporary()) {
            error.message.insert_str(0, "at the previous vault: ");
        }
        result
    }

    /// The current vault's record. Once that was used, an interrupted move cannot change it.
    pub async fn read_new(&mut self) -> Result<Status> {
        let record = agreed_record(self.new, MAJORITY).await?;
        if record::was_used(record.era) {
            let moving = self.new.state.moving.as_mut();
            let saved = moving.and_then(|moving| moving.registration.take());
            let id = saved.map(|saved| saved.registration_id);
            if id.is_some() && id == record.registration_id && self.has_made_source() {
                self.new.state.registered = id;
            }
            self.abandon_old().await?;
        } else if self.progress().done {
            self.new.state.moving = Some(Move::default()); // a restore has undone the move
        }
        Ok(record::describe(&self.new.state, &record))
    }

    /// The previous vault's record.
    pub async fn read_old(&mut self) -> Result<Status> {
        let result = agreed_record(self.enter_old(), MAJORITY).await;
        let record = self.leave_old(result).await?;
        Ok(record::describe(&self.old.state, &record))
    }

    /// The previous vault's status, as the app may rely on it.
    pub async fn compare_old(&mut self, agreed: Status) -> Result<Status> {
        let result = record::with_content_compared(self.enter_old(), agreed).await;
        self.leave_old(result).await
    }

    /// Recovers the key from the previous vault.
    pub async fn recover_old(&mut self, password: &Password) -> Result<Recovered> {
        let result = recovery::recover(self.enter_old(), password).await;
        self.leave_old(result).await
    }

    /// Forgets an interrupted registration at the previous vault; true if there was one.
    pub async fn abandon_old(&mut self) -> Result<bool> {
        if self.old.state.registration.is_none() {
            return Ok(false);
        }
        let result = registration::abandon(self.enter_old()).await;
        self.leave_old(result).await
    }

    /// Moves the key that the previous vault has just released for this password.
    ///
    /// Returns its registration in the current vault.
    pub async fn move_key(&mut self, password: &Password, released: &Recovered) -> Result<Id> {
        let (source, key) = (Some(released.registration_id), &released.backup_key);
        let progress = self.progress();
        let saved = match progress.registration {
            Some(saved) if progress.source == source => saved,
            _ => {
                let (saved, _) =
                    sealing::seal(self.new, &password.first, key, Condition::NeverUsed).await?;
                let mut state = self.new.state.clone();
                state.recovered = Some(key_digest(&saved.registration_id, key)?);
                state.moving = Some(Move::of(source, Some(saved.clone())));
                self.new.save(state, "The key was not moved").await?;
                saved
            }
        };
        let registered = self.activate(&saved).await.inspect_err(|error| {
            if error.is_lost_race() {
                self.new.state.moving = Some(Move::of(source, None));
            }
        })?;
        self.new.state.moving = Some(Move {
            registration: None,
            ..self.progress()
        });
        self.new.count_warning = None; // the moved key has all its guesses
        self.new.state.recovered = Some(key_digest(&saved.registration_id, key)?);
        if !self.has_made_source() {
            // To replace another device's key still needs consent.
            self.new.state.registered = None;
        }
        // Otherwise the next login shows whether it opens.
        if registered.confirmed {
            self.clean_up(saved.registration_id, Some(key), None).await;
        }
        Ok(saved.registration_id)
    }

    /// Finishes the account's first registration in the current vault.
    ///
    /// A deletion goes to the previous vault first. So either the check here sees it, or it erases
    /// the pending registration.
    pub async fn activate(&mut self, saved: &OpenRegistration) -> Result<Registered> {
        let stored = self.store_if_source_is_unchanged(saved).await;
        stored.map_err(|error| registration::interrupted(self.new, error))?;
        registration::finish(self.new, saved, Origin::Sealed(&[])).await
    }

    async fn store_if_source_is_unchanged(&mut self, saved: &OpenRegistration) -> Result<()> {
        upload::store(self.new, saved).await?;
        let (old, progress) = (self.read_old().await?, self.progress());
        if old.registration_id != progress.source {
            return Err(ErrorKind::Superseded.error(
                "the key in the previous vault was replaced or removed meanwhile; nothing was \
                 registered. Look at the record's status and start the call again",
            ));
        }
        if progress.source_era.is_some_and(|era| era != old.era) {
            return Err(ErrorKind::Superseded.error(USED_SINCE));
        }
        Ok(())
    }

    /// Deletes the previous vault's copy. If that fails, the next login tries again.
    ///
    /// `active` is the registration that this call has made or opened in the current vault. The
    /// call may know its `key`, and may have opened it with a `password`.
    pub async fn clean_up(&mut self, active: Id, key: Option<&[u8]>, password: Option<&Password>) {
        let _limit = self.new.host.limit(self.new.pace.scaled(CLEAN_UP_MS));
        if let Err(error) = self.try_clean_up(active, key, password).await {
            self.new.host.warn(format!(
                "The previous vault may still keep a key of this account; the next login tries \
                 again: {error}"
            ));
        }
    }

    async fn try_clean_up(
        &mut self,
        active: Id,
        key: Option<&[u8]>,
        password: Option<&Password>,
    ) -> Result<()> {
        let new = self.read_new().await?;
        if new.registration_id != Some(active) {
            return Ok(());
        }
        let old = self.read_old().await?;
        let made_here = new.mine || new.moved_from.is_some();
        let mut progress = if made_here {
            self.progress()
        } else {
            Move::default()
        };
        progress.done = true;
        if let Some(left) = old.registration_id {
            let is_copy = progress.source == Some(left)
                || self.has_released(&left, key)
                || (password.is_none() && self.is_own(&old));
            match password.zip(key) {
                _ if is_copy => self.erase_old(&old, Deletion::Moved).await?,
                Some((password, key)) if self.may_guess(&old) => {
                    match self.erase_if_equal(password, key).await {
                        // The next login compares the keys.
                        Err(error) if error.kind == ErrorKind::Superseded => {
                            progress = Move::default();
                        }
                        result => result?,
                    }
                }
                _ => {
                    self.new.host.warn(LEFT);
                    progress = Move::default();
                }
            }
        }
        self.close_old(progress, password.is_some());
        Ok(())
    }

    /// Forgets the attempts there, which no call will finish: they can test passwords offline.
    ///
    /// A login keeps its proof and its tries, because the call may yet fail and be repeated (I6).
    pub fn close_old(&mut self, progress: Move, is_login: bool) {
        let mut kept = self.old.state.clone();
        kept.retain_attempts(&|each| is_login && each.has_proof_or_tries());
        self.old.forget_attempts();
        self.old.state = kept;
        self.new.state.previous = Some(Box::new(self.old.state.clone()));
        self.new.state.moving = Some(progress);
    }

    /// Whether this device has made, moved or replaced the previous vault's registration.
    pub fn is_own(&self, old: &Status) -> bool {
        old.mine || old.registration_id == self.progress().source
    }

    fn has_made_source(&self) -> bool {
        self.old.state.registered == self.progress().source
    }

    /// Whether this device has recovered this key from that old registration.
    fn has_released(&self, registration: &Id, key: Option<&[u8]>) -> bool {
        let digest = key.and_then(|key| key_digest(registration, key).ok());
        digest.is_some() && digest == self.old.state.recovered
    }

    /// Only while no guess is used, so that no number of logins can lock that key.
    fn may_guess(&self, old: &Status) -> bool {
        let interrupted = u64::from(self.old.state.attempt.is_some());
        !(self.old.has_tried_password || self.progress().done)
            && old.guesses_remaining >= Some(old.limit.saturating_sub(interrupted).max(2))
    }

    /// Another device has left a copy, or an old app has registered something else since.
    async fn erase_if_equal(&mut self, password: &Password, key: &[u8]) -> Result<()> {
        let equal = match self.recover_old(password).await {
            Ok(found) => bool::from(found.backup_key.ct_eq(key)).then_some(found.registration_id),
            Err(error) if matches!(error.kind, ErrorKind::WrongPassword { .. }) => {
                // If a read failed now, a repeat of the call would guess again.
                self.new.host.warn(LEFT);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let old = self.read_old().await?;
        match old.registration_id {
            None => {}
            left if left == equal => self.erase_old(&old, Deletion::Moved).await?,
            Some(_) => self.new.host.warn(LEFT),
        }
        Ok(())
    }

    /// Deletes the previous vault's record as it was seen; a node may only pretend to.
    pub async fn erase_old(&mut self, seen: &Status, deletion: Deletion) -> Result<()> {
        let confirm = deletion == Deletion::Final; // no read shows whether a key is only hidden
        for _ in 0..MAJORITY {
            let result = record::erase(self.enter_old(), seen, deletion, confirm).await;
            let answered = self.leave_old(result).await?;
            if self.read_old().await?.state == RecordState::None {
                return Ok(());
            }
            self.old.nodes.ask_last(answered);
        }
        Err(ErrorKind::Conflict.error("the previous vault still keeps the key; try again"))
    }
}
