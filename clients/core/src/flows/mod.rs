//! The operations, as `async` functions on a [`Session`]. They follow docs/protocol/client.md (The order).

mod agreement;
mod attempt;
mod discovery;
mod ending;
mod failover;
mod mover;
mod proof;
mod record;
mod recovery;
mod registration;
mod round;
mod saved_proof;
mod sealing;
mod start;
mod succession;
mod typed_password;
#[cfg(not(target_family = "wasm"))]
mod undo;
mod upload;

use crate::account_name::NameCheck;
use crate::bytes::{Secret, hex};
use crate::connection::Connection;
use crate::crypto::{self, MAX_BACKUP_KEY_BYTES};
use crate::effect::VaultRole;
use crate::error::{Error, ErrorKind, Result};
use crate::host::{Host, Millis};
use crate::memory::Memory;
use crate::password::Password;
use crate::password_check;
use crate::session::{Caller, Session};
use crate::storage;
use crate::task::{Operation, Outcome, Registered, Replace, Task};
use crate::transport::Transport;
use crate::weak_password;
use ending::end;
use record::Deletion;
use succession::Account;

/// Twice the time of a leader election between continents.
const DEFAULT_TIMEOUT_MS: f64 = 30_000.0;
const MAX_TIMEOUT_MS: f64 = 86_400_000.0;

/// Runs a whole call.
pub(crate) async fn run(host: Host, task: Task, memory: Memory) -> Result<Outcome> {
    let timeout_ms = task.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS);
    if !(1.0..=MAX_TIMEOUT_MS).contains(&timeout_ms) {
        return Err(ErrorKind::InvalidArgument.error("the timeout must be from 1 ms to 24 hours"));
    }
    let _limit = host.limit((timeout_ms as Millis).saturating_sub(task.waited_ms));
    let caller = Caller {
        memory,
        volatile: task.volatile,
        timeout: timeout_ms as Millis,
    };
    let mut account = None;
    let result = perform(&host, &caller, task, &mut account).await;
    match account {
        Some(mut account) => end(&mut account.new, result).await,
        None => result,
    }
}

/// Checks the arguments, and only then opens the account, which is left in `opened`.
async fn perform(
    host: &Host,
    caller: &Caller,
    task: Task,
    opened: &mut Option<Account>,
) -> Result<Outcome> {
    let account =
        async { Ok::<_, Error>(opened.insert(open(host, caller, task.connection).await?)) };
    Ok(match task.operation {
        Operation::Register {
            password,
            backup_key,
            replace,
            allow_weak_password,
        } => {
            let password = Password::of(&password)?;
            let key = match backup_key {
                Some(key) => checked_key(key)?,
                None => crypto::random::<32>()?[..].into(),
            };
            if !allow_weak_password {
                weak_password::refuse(&password)?;
            }
            Outcome::Registered(register(account.await?, &password, &key, replace).await?)
        }
        Operation::Recover { password } => {
            let password = Password::of(&password)?;
            Outcome::Recovered(account.await?.recover(&password).await?)
        }
        Operation::ChangePassword {
            password,
            new_password,
            allow_weak_password,
        } => {
            let (old, new) = (Password::of(&password)?, Password::of(&new_password)?);
            if !allow_weak_password {
                weak_password::refuse(&new)?;
            }
            Outcome::Registered(account.await?.change_password(&old, &new).await?)
        }
        Operation::ResumeRegistration => {
            let resumed = account.await?.resume().await?;
            resumed.map_or(Outcome::NothingToResume, Outcome::Registered)
        }
        Operation::AbandonRegistration => Outcome::Abandoned {
            existed: account.await?.abandon().await?,
        },
        Operation::Status => Outcome::Status(account.await?.status().await?),
        #[cfg(not(target_family = "wasm"))]
        Operation::ConfirmedStatus {
            required,
            mut was_missed,
        } => {
            let status = account
                .await?
                .confirmed_status(required, &mut was_missed)
                .await?;
            Outcome::ConfirmedStatus { status, was_missed }
        }
        Operation::Delete { only, is_final } => {
            let account = account.await?;
            name_checks(account).for_each(|check| check.destroys_key = true);
            let deletion = if is_final {
                Deletion::Final
            } else {
                Deletion::Ordinary
            };
            account.delete(only, deletion).await?;
            Outcome::Deleted
        }
        #[cfg(not(target_family = "wasm"))]
        Operation::Undo { since } => Outcome::Status(undo::undo(account.await?, since).await?),
        Operation::RemoveState { force } => {
            storage::remove(host, &caller.memory, force).await?;
            Outcome::StateRemoved
        }
        Operation::MakePasswordCheck {
            password,
            backup_key,
        } => {
            let (password, key) = (Password::of(&password)?, checked_key(backup_key)?);
            let check = password_check::make(host, &password, &key).await?;
            Outcome::PasswordCheck { check }
        }
        Operation::CheckPassword {
            password,
            backup_key,
            check,
        } => {
            let (password, key) = (Password::of(&password)?, checked_key(backup_key)?);
            let matches = password_check::matches(host, &password, &key, &check).await?;
            Outcome::PasswordChecked { matches }
        }
    })
}

fn name_checks(account: &mut Account) -> impl Iterator<Item = &mut NameCheck> {
    let sessions = std::iter::once(&mut account.new).chain(&mut account.old);
    sessions.map(|session| &mut session.transport.name_check)
}

/// A token that contradicts the account's name may register a first key, but replace none.
async fn register(
    account: &mut Account,
    password: &Password,
    key: &Secret,
    replace: Replace,
) -> Result<Registered> {
    name_checks(account).for_each(|check| check.destroys_key = replace != Replace::Nothing);
    let denied = match account.register(password, key, replace).await {
        Err(error) if name_checks(account).any(|check| check.has_refused) => error,
        result => return result,
    };
    name_checks(account).for_each(|check| check.destroys_key = false);
    let result = account.register(password, key, Replace::Nothing).await;
    result.map_err(|error| match error.kind {
        ErrorKind::AlreadyRegistered { .. } if replace == Replace::Any => denied,
        _ => error,
    })
}

fn checked_key(key: Secret) -> Result<Secret> {
    if (1..=MAX_BACKUP_KEY_BYTES).contains(&key.len()) {
        return Ok(key);
    }
    Err(ErrorKind::InvalidArgument.error(format!(
        "a backup key must have 1 to {MAX_BACKUP_KEY_BYTES} bytes"
    )))
}

/// Locks and reads the state, and makes a session for each vault.
async fn open(host: &Host, caller: &Caller, connection: Option<Connection>) -> Result<Account> {
    let connection = connection
        .ok_or_else(|| "this operation needs one".to_owned())
        .and_then(Connection::checked)
        .map_err(|cause| {
            ErrorKind::InvalidArgument.error(format!("the connection cannot be used: {cause}"))
        })?;
    for warning in &connection.warnings {
        host.warn(warning);
    }
    let state = storage::load(host).await?.for_vaults(&connection);
    let request_id = hex(&*crypto::random::<16>()?);
    let session = |vault, role, state| {
        let mut transport = Transport::new(host.clone(), vault, role, request_id.clone());
        transport.name_check.name.clone_from(&connection.account);
        Session::new(host.clone(), caller.clone(), transport, state)
    };
    let previous_state = state.previous.as_deref().cloned().unwrap_or_default();
    let previous = connection.previous;
    let old = previous.map(|vault| session(vault, VaultRole::Previous, previous_state));
    Ok(Account {
        old: old.transpose()?,
        new: session(connection.current, VaultRole::Current, state)?,
    })
}
