//! What calls leave to later calls of the same process. Nothing of it is stored.
//!
//! An app without a durable state may make a new client for each call, and each interrupted call
//! would then cost a guess. So the process keeps those attempts. An attempt is either here or with
//! one call, never both, because it may be signed only once (I6).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::bytes::Id;
use crate::effect::VaultRole;
use crate::host::Millis;
use crate::nodes::Nodes;
use crate::state::OpenAttempt;

/// No host of WebAssembly keeps a memory, so that build leaves out most of the code for it.
pub(crate) const OUTLIVES_CALLS: bool = !cfg!(target_family = "wasm");

const MAX_ATTEMPTS: usize = 10_000;
const MAX_USED_UP: usize = 64;
/// For so long after a wrong last guess, no other device is likely to give guesses back.
const USED_UP_MS: f64 = 120_000.0;

/// The memory of one client. A clone shares all of it.
#[derive(Clone, Default)]
pub struct Memory {
    process: Arc<Mutex<OfProcess>>,
    vaults: Arc<Mutex<[OfVault; 2]>>,
    account: Arc<Mutex<[OfAccount; 2]>>,
}

/// Both lists have the id of a registration in each entry, and the oldest entry first.
#[derive(Default)]
struct OfProcess {
    attempts: Vec<(Id, OpenAttempt)>,
    used_up_at: Vec<(Id, f64)>,
}

/// What the calls of all accounts have learned about the nodes of one vault.
#[derive(Default)]
pub(crate) struct OfVault {
    /// Rises when the nodes are forgotten, so that a running call does not bring them back.
    pub generation: u64,
    pub nodes: Option<Nodes>,
    pub quickest: Option<Millis>,
}

/// What the calls of one account have learned at one vault.
#[derive(Clone, Default)]
pub(crate) struct OfAccount {
    /// The last registration that a node named during a recovery.
    pub registration_id: Option<Id>,
    /// The record has passed the checks against the state.
    pub has_read_record: bool,
    /// When each node's `Retry-After` ends, on the host's clock.
    pub retry_at: Vec<f64>,
}

/// No change of the memory takes several steps, so a panic leaves it usable.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Memory {
    /// The memory for a client of another connection in this process.
    #[must_use]
    pub fn for_connection(&self) -> Self {
        Self {
            process: self.process.clone(),
            ..Self::default()
        }
    }

    /// The memory for another account of this connection.
    #[must_use]
    pub fn for_account(&self) -> Self {
        Self {
            account: Arc::default(),
            ..self.clone()
        }
    }

    /// Lets the nodes race again, so that a near one that had failed returns.
    pub fn forget_nodes(&self) {
        for vault in lock(&self.vaults).iter_mut() {
            (vault.nodes, vault.quickest) = (None, None);
            vault.generation += 1;
        }
    }

    /// Forgets the guesses of the process. A forked child must do that first.
    pub fn forget_guesses(&self) {
        *lock(&self.process) = OfProcess::default();
    }

    pub(crate) fn of_vault<T>(&self, role: VaultRole, work: impl FnOnce(&mut OfVault) -> T) -> T {
        work(&mut lock(&self.vaults)[role as usize])
    }

    pub(crate) fn of_account(&self, role: VaultRole) -> OfAccount {
        lock(&self.account)[role as usize].clone()
    }

    pub(crate) fn set_account(&self, role: VaultRole, learned: OfAccount) {
        lock(&self.account)[role as usize] = learned;
    }

    /// Whether the process keeps an attempt of this account, at either vault.
    pub(crate) fn has_attempts(&self) -> bool {
        let ids = lock(&self.account).each_ref().map(|it| it.registration_id);
        let process = lock(&self.process);
        let mut kept = process.attempts.iter();
        kept.any(|(id, _)| ids.contains(&Some(*id)))
    }

    /// Forgets the account, with its attempts.
    pub(crate) fn forget_account(&self) {
        for each in std::mem::take(&mut *lock(&self.account)) {
            self.take_attempts(each.registration_id);
        }
    }

    pub(crate) fn keep_attempt(&self, registration_id: Option<Id>, attempt: OpenAttempt) {
        let attempts = &mut lock(&self.process).attempts;
        attempts.extend(registration_id.map(|id| (id, attempt)));
        if attempts.len() > MAX_ATTEMPTS {
            attempts.remove(0);
        }
    }

    pub(crate) fn take_attempts(&self, registration_id: Option<Id>) -> Vec<OpenAttempt> {
        let attempts = &mut lock(&self.process).attempts;
        let taken = attempts.extract_if(.., |(id, _)| Some(*id) == registration_id);
        taken.map(|(_, attempt)| attempt).collect()
    }

    /// This process has spent the registration's last guess on a wrong password.
    pub(crate) fn note_used_up(&self, registration_id: Option<Id>, now_ms: f64) {
        let used_up_at = &mut lock(&self.process).used_up_at;
        used_up_at.extend(registration_id.map(|id| (id, now_ms)));
        if used_up_at.len() > MAX_USED_UP {
            used_up_at.remove(0);
        }
    }

    pub(crate) fn was_just_used_up(&self, registration_id: Option<Id>, now_ms: f64) -> bool {
        let process = lock(&self.process);
        let mut all = process.used_up_at.iter();
        all.any(|(id, at)| Some(*id) == registration_id && now_ms < at + USED_UP_MS)
    }
}
