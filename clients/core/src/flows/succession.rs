//! Decides for each operation which vault answers: the current one or the previous one.
//!
//! An account belongs to the current vault from its first key there, also after that key is deleted
//! or locked. Until then the previous vault answers, and a login moves the key. New keys always go
//! to the current vault. Without a previous vault, each method is the plain operation.

use super::discovery::discover;
use super::mover::{CLEAN_UP_MS, Mover};
use super::record::{self, Deletion, was_used};
use super::registration::Origin;
use super::sealing::{self, Condition};
use super::{recovery, registration, typed_password};
use crate::bytes::{Id, Secret};
use crate::error::{Charged, Error, ErrorKind, Result};
use crate::nodes::MAJORITY;
use crate::password::Password;
use crate::session::Session;
use crate::state::Move;
use crate::task::{MoveStatus, Recovered, Registered, Replace, Status};
use crate::wire::RecordState;

const NOT_SAVED: &str = "Nothing was registered";

/// The sessions of one call.
pub(super) struct Account {
    pub new: Session,
    pub old: Option<Session>,
}

impl Account {
    fn both(&mut self) -> Option<Mover<'_>> {
        let (new, old) = (&mut self.new, self.old.as_mut()?);
        Some(Mover { new, old })
    }

    /// None if the current vault is the only one that matters to this device.
    async fn mover(&mut self) -> Result<Option<Mover<'_>>> {
        let is_done = self.both().is_some_and(|both| both.progress().done);
        // A restore of the current vault can undo a finished move.
        if is_done && was_used(record::status(&mut self.new).await?.era) {
            return Ok(None);
        }
        Ok(self.both())
    }

    /// The record of the vault that answers for the account.
    pub async fn status(&mut self) -> Result<Status> {
        match self.mover().await? {
            Some(mover) => Self::status_of_both(mover).await,
            None => record::status(&mut self.new).await,
        }
    }

    /// As `status`, for a decision that one node must not make.
    #[cfg(not(target_family = "wasm"))]
    pub async fn confirmed_status(
        &mut self,
        required: bool,
        was_missed: &mut bool,
    ) -> Result<Status> {
        match self.mover().await? {
            Some(mover) => Self::status_of_both(mover).await,
            None => record::confirmed_status(&mut self.new, required, was_missed).await,
        }
    }

    /// Reads each vault at three data centers.
    async fn status_of_both(mut mover: Mover<'_>) -> Result<Status> {
        let mut new = mover.read_new().await?;
        if !was_used(new.era) {
            let old = mover.read_old().await?;
            if old.state != RecordState::None {
                let old = mover.compare_old(old).await?;
                return Ok(Status {
                    moving: old.registration_id.and(Some(MoveStatus::Due)),
                    unfinished_registration: new.unfinished_registration,
                    abandoned_is_active: old.abandoned_is_active
                        && mover.new.state.abandoned.is_none(),
                    ..old
                });
            }
            new = mover.read_new().await?; // another device may have moved it between the reads
            #[cfg(not(target_family = "wasm"))]
            if !was_used(new.era) {
                new.deleted = old.deleted;
            }
        }
        new = record::with_content_compared(mover.new, new).await?;
        let progress = mover.progress();
        let knows_only_old =
            mover.old.state.pins.record_id.is_some() && mover.new.state.pins.record_id.is_none();
        if new.registration_id.is_some() && !progress.done {
            new.moving = match progress.source {
                Some(_) => Some(MoveStatus::Unfinished),
                None => knows_only_old.then_some(MoveStatus::Elsewhere),
            };
        }
        Ok(new)
    }

    /// The key. It is returned even if it cannot be moved now.
    pub async fn recover(&mut self, password: &Password) -> Result<Recovered> {
        typed_password::begin_call(&mut self.new, &mut self.old).await;
        let result = self.log_in(password, true).await;
        // A saved proof may leave the era as it is, so `resume` would not notice this login.
        let mut sessions = std::iter::once(&self.new).chain(&self.old);
        if sessions.any(|each| each.has_used_saved_proof) {
            self.new.state.abandon_registration();
        }
        if let Some(warning) = &self.new.count_warning {
            self.new.host.warn(warning);
        }
        typed_password::end_call(&mut self.new, &mut self.old, result)
    }

    async fn log_in(&mut self, password: &Password, may_move: bool) -> Result<Recovered> {
        let Some(mut mover) = self.mover().await? else {
            return recovery::recover(&mut self.new, password).await;
        };
        if !was_used(mover.read_new().await?.era) {
            match mover.recover_old(password).await {
                Ok(mut recovered) => {
                    mover.new.charged = Charged::Yes;
                    mover.new.count_warning = mover.old.count_warning.take();
                    // An interrupted change of the password is for the user to resume or abandon.
                    if may_move && !mover.new.state.has_open_registration() {
                        match mover.move_key(password, &recovered).await {
                            Ok(moved) => recovered.registration_id = moved,
                            Err(error) => mover.new.host.warn(format!(
                                "The move to the new vault is not finished; the next login \
                                 continues it: {error}"
                            )),
                        }
                    }
                    return Ok(recovered);
                }
                Err(error) => {
                    mover.new.charged = error.charged;
                    // Another device may have moved it meanwhile.
                    let is_gone =
                        matches!(error.kind, ErrorKind::NotRegistered | ErrorKind::Superseded);
                    if !(is_gone && has_moved(&mut mover, &error).await?) {
                        return Err(error);
                    }
                }
            }
        }
        let recovered = recovery::recover(mover.new, password).await?;
        let (active, key) = (recovered.registration_id, &recovered.backup_key);
        mover.clean_up(active, Some(key), Some(password)).await;
        Ok(recovered)
    }

    /// Registers in the current vault, in place of the key in either.
    ///
    /// The saved requests are bound to the era in which the record was read, and an activation ends
    /// that era. So the vault itself refuses the slower of two devices, also after a kill.
    pub async fn register(
        &mut self,
        password: &Password,
        key: &Secret,
        replace: Replace,
    ) -> Result<Registered> {
        match self.try_register(&password.first, key, replace).await {
            Ok(registered) => Ok(Registered {
                backup_key: Some(key.clone()),
                ..registered
            }),
            Err(error) if replace == Replace::Nothing && error.is_lost_race() => {
                let winner = self.status().await?.registration_id;
                Err(winner.map_or(error, sealing::already_registered))
            }
            Err(error) => Err(error),
        }
    }

    async fn try_register(
        &mut self,
        password: &[u8],
        key: &[u8],
        replace: Replace,
    ) -> Result<Registered> {
        let Some(mut mover) = self.mover().await? else {
            return register_in(&mut self.new, password, key, replace, self.old.is_some()).await;
        };
        let registered = if was_used(mover.read_new().await?.era) {
            register_in(mover.new, password, key, replace, true).await?
        } else {
            sealing::refuse_unfinished(&mover.new.state)?;
            let old = mover.read_old().await?;
            sealing::check_replaceable(&mover.old.state, &old, key, replace)?;
            let (saved, _) = sealing::seal(mover.new, password, key, Condition::NeverUsed).await?;
            let mut state = mover.new.state.clone();
            state.registration = Some(saved.clone());
            state.moving = Some(Move {
                source_era: Some(old.era),
                ..Move::of(old.registration_id, None)
            });
            mover.new.save(state, NOT_SAVED).await?;
            mover.activate(&saved).await?
        };
        mover
            .clean_up(registered.registration_id, Some(key), None)
            .await;
        Ok(registered)
    }

    /// Recovers the key, and registers it under another password.
    pub async fn change_password(&mut self, old: &Password, new: &Password) -> Result<Registered> {
        typed_password::begin_call(&mut self.new, &mut self.old).await;
        // These two would fail later as well, after a guess was used.
        sealing::refuse_unfinished(&self.new.state)?;
        discover(&mut self.new, MAJORITY).await?;
        let result = match self.log_in(old, false).await {
            Ok(found) => self.register(new, &found.backup_key, Replace::Same).await,
            Err(error) => Err(error),
        };
        typed_password::end_call(&mut self.new, &mut self.old, result)
    }

    /// Finishes an interrupted registration in the vault where it began, if there is one.
    pub async fn resume(&mut self) -> Result<Option<Registered>> {
        if !self.new.state.has_open_registration() {
            return Ok(None);
        }
        let Some(mut mover) = self.mover().await? else {
            return registration::resume(&mut self.new).await;
        };
        let is_used = was_used(mover.read_new().await?.era);
        let registered = match mover.new.state.registration.clone() {
            Some(saved) if is_used => {
                registration::finish(mover.new, &saved, Origin::Resumed).await?
            }
            Some(saved) => mover.activate(&saved).await?,
            None if is_used => {
                return Err(ErrorKind::Superseded.error(
                    "another device has moved the account to the new vault; register again",
                ));
            }
            None => {
                let result = registration::resume(mover.enter_old()).await;
                return mover.leave_old(result).await;
            }
        };
        mover.clean_up(registered.registration_id, None, None).await;
        Ok(Some(registered))
    }

    /// Forgets an interrupted registration in either vault; true if there was one.
    pub async fn abandon(&mut self) -> Result<bool> {
        let was_in_old = match self.both() {
            Some(mut both) => both.abandon_old().await?,
            None => false,
        };
        let existed = was_in_old || registration::abandon(&mut self.new).await?;
        if existed {
            let warning = "The abandoned registration may be active; the status says whether it is";
            self.new.host.warn(warning);
        }
        Ok(existed)
    }

    /// Erases the key in both vaults: in the previous one first, so that a kill leaves no copy.
    pub async fn delete(&mut self, only: Option<Id>, deletion: Deletion) -> Result<()> {
        let Some(mut mover) = self.mover().await? else {
            if let Err(error) = self.erase_old_again(only, deletion).await {
                self.new.host.warn(format!(
                    "The previous vault was not checked for a key of this account: {error}"
                ));
            }
            return record::delete(&mut self.new, only, deletion).await;
        };
        let (new, old) = (mover.read_new().await?, mover.read_old().await?);
        if was_used(new.era) {
            record::require_named(&mover.new.state, &new, only, deletion)?;
        } else {
            record::require_named(&mover.old.state, &old, only, deletion)?;
        }
        if only.is_none() || only == old.registration_id || is_empty(&old) || mover.is_own(&old) {
            mover.erase_old(&old, deletion).await?;
        }
        record::erase(mover.new, &new, deletion, true).await?;
        mover.close_old(Move::default(), false);
        Ok(())
    }

    /// After a finished move, an old app or a restore may have put a key into the previous vault.
    async fn erase_old_again(&mut self, only: Option<Id>, deletion: Deletion) -> Result<()> {
        let Some(mut both) = self.both() else {
            return Ok(());
        };
        let _limit = both.new.host.limit(both.new.pace.scaled(CLEAN_UP_MS));
        let old = both.read_old().await?;
        let is_copy =
            old.registration_id.is_some() && old.registration_id == both.progress().source;
        if only.is_some() {
            if !is_copy && !is_empty(&old) {
                return Ok(());
            }
            let new = both.read_new().await?;
            if record::require_named(&both.new.state, &new, only, deletion).is_err() {
                return Ok(());
            }
        }
        both.erase_old(&old, deletion).await
    }
}

/// Whether the previous vault has refused a login because the key is in the current one.
async fn has_moved(mover: &mut Mover<'_>, refusal: &Error) -> Result<bool> {
    let was_free = refusal.kind == ErrorKind::NotRegistered && refusal.charged == Charged::No;
    match mover.read_new().await {
        Ok(new) => Ok(was_used(new.era)),
        Err(error) if was_free => Err(error),
        // The app might repeat the call after this error, and each repeat would be a new guess.
        Err(_) => Err(ErrorKind::Superseded.error(
            "the previous vault has refused the login, and the new one could not be read. Next: \
             type the password again",
        )),
    }
}

/// Such a record is deleted too. Otherwise a restore could bring back a key that has moved.
fn is_empty(old: &Status) -> bool {
    old.state == RecordState::None
}

/// Registers in one vault. Beside a previous vault, the activation is always a separate step.
async fn register_in(
    session: &mut Session,
    password: &[u8],
    key: &[u8],
    replace: Replace,
    has_previous: bool,
) -> Result<Registered> {
    let (saved, activators) =
        sealing::seal(session, password, key, Condition::MayReplace(replace)).await?;
    let mut state = session.state.clone();
    state.registration = Some(saved.clone());
    session.save(state, NOT_SAVED).await?;
    let activators = if has_previous { &[] } else { &activators[..] };
    registration::finish(session, &saved, Origin::Sealed(activators)).await
}
