//! Has the host run Argon2id, and finds out before a guess is spent whether it can (I13).

use zeroize::Zeroizing;

use crate::crypto::Hash;
use crate::effect::{Effect, EffectResult};
use crate::error::{ErrorKind, Result};
use crate::host::{Host, Running, failure};

/// Has the host call [`crate::stretch`].
pub(crate) async fn stretch_in(host: &Host, input: &Hash) -> Result<Hash> {
    EarlyStretch::start(host, input).finish(host).await
}

/// Argon2id, begun before its input is certain.
pub(crate) struct EarlyStretch(Running);

impl EarlyStretch {
    pub fn start(host: &Host, input: &Hash) -> Self {
        let input = input[..].into();
        Self(host.start(Effect::Stretch { input }))
    }

    pub async fn finish(self, host: &Host) -> Result<Hash> {
        stretched(host, self.0).await
    }

    /// Waits for its end, because two runs at once would need twice the memory.
    pub async fn discard(self, host: &Host) -> Result<()> {
        host.wait_in_time(self.0, "Argon2id").await.map(drop)
    }
}

/// Finds out whether the device can run Argon2id, while the call does other work.
pub(crate) struct DeviceCheck(Running);

impl DeviceCheck {
    pub fn start(host: &Host) -> Self {
        let input = Vec::new().into();
        Self(host.start(Effect::Stretch { input }))
    }

    pub async fn finish(self, host: &Host) -> Result<()> {
        stretched::<0>(host, self.0).await.map(drop)
    }
}

async fn stretched<const N: usize>(host: &Host, running: Running) -> Result<Zeroizing<[u8; N]>> {
    match host.wait_in_time(running, "Argon2id").await? {
        EffectResult::Stretched { output } => match output[..].try_into() {
            Ok(output) => Ok(Zeroizing::new(output)),
            Err(_) => Err(ErrorKind::Device.error("Argon2id gave an output of the wrong length")),
        },
        other => Err(failure(ErrorKind::Device, "Argon2id failed", &other)),
    }
}
