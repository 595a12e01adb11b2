//! The client side of OPAQUE: `opaque-ke` 4 with the vault's settings (crypto.md, OPAQUE):
//! ristretto255, 3DH, SHA-512, empty context, identities = public keys, and Argon2id for key
//! stretching. All lengths must be exact, which the library itself does not require.

use argon2::{Algorithm, Argon2, Block, Params, Version};
use generic_array::{ArrayLength, GenericArray};
use opaque_ke::errors::{InternalError, ProtocolError};
use opaque_ke::{
    CipherSuite, ClientLogin, ClientLoginFinishParameters, ClientRegistration,
    ClientRegistrationFinishParameters, CredentialResponse, Identifiers, RegistrationResponse,
    Ristretto255, TripleDh,
};
use rand::rngs::OsRng;
use sha2::{Digest, Sha512};
use std::fmt;
use zeroize::{Zeroize, Zeroizing};

use crate::group::{self, ELEMENT_BYTES, HASH_BYTES, Malformed, SCALAR_BYTES, exact};

pub const KE1_BYTES: usize = 96;
pub const KE2_BYTES: usize = 320;
pub const RECORD_BYTES: usize = 192;
pub const RESPONSE_BYTES: usize = 2 * ELEMENT_BYTES;

/// Blind ‖ blinded element.
pub const REGISTRATION_STATE_BYTES: usize = SCALAR_BYTES + ELEMENT_BYTES;
/// Blind ‖ KE1 ‖ ephemeral private key ‖ client nonce.
pub const LOGIN_STATE_BYTES: usize = SCALAR_BYTES + KE1_BYTES + SCALAR_BYTES + 32;

/// RFC 9497 encodes the length of an OPRF input in two bytes. The library would refuse a longer
/// password only in the last step, after the guess was counted.
pub const MAX_PASSWORD_BYTES: usize = 65_535;

const ARGON2_MEMORY_KIB: u32 = 65_536;
const ARGON2_PASSES: u32 = 3;
const ARGON2_LANES: u32 = 4;
const ARGON2_SALT: [u8; 16] = [0; 16];

/// The key-stretching function. `Identity` is only for load tests: it does not slow down guessing
/// against a stolen record.
#[derive(Default)]
pub enum Ksf {
    #[default]
    Argon2id,
    Identity,
    /// The caller has already run `argon2id` on the `oprf_output`, perhaps on another thread.
    Stretched(Zeroizing<[u8; HASH_BYTES]>),
}

impl opaque_ke::ksf::Ksf for Ksf {
    fn hash<L: ArrayLength<u8>>(
        &self,
        input: GenericArray<u8, L>,
    ) -> Result<GenericArray<u8, L>, InternalError> {
        match self {
            Self::Identity => Ok(input),
            Self::Stretched(output) => {
                GenericArray::from_exact_iter(output.iter().copied()).ok_or(InternalError::KsfError)
            }
            Self::Argon2id => {
                let mut output = GenericArray::default();
                argon2id(&input, &mut output).map_err(|_| InternalError::KsfError)?;
                Ok(output)
            }
        }
    }
}

/// Argon2id with the vault's parameters; its memory is wiped afterwards.
pub fn argon2id(input: &[u8], output: &mut [u8]) -> Result<(), argon2::Error> {
    let params = Params::new(
        ARGON2_MEMORY_KIB,
        ARGON2_PASSES,
        ARGON2_LANES,
        Some(output.len()),
    )?;
    let mut memory = argon2id_memory()?;
    let result = Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into_with_memory(input, &ARGON2_SALT, output, &mut memory);
    memory.iter_mut().for_each(Zeroize::zeroize);
    result
}

/// Whether this process can get the memory of `argon2id` now.
///
/// The memory is also written, because most systems promise pages that they do not have. If the
/// system then kills the process, it does so before a guess was spent.
pub fn has_memory_for_argon2id() -> bool {
    std::hint::black_box(argon2id_memory()).is_ok()
}

fn argon2id_memory() -> Result<Vec<Block>, argon2::Error> {
    let blocks = ARGON2_MEMORY_KIB as usize; // a block has 1 KiB
    let mut memory = Vec::new();
    memory
        .try_reserve_exact(blocks)
        .map_err(|_| argon2::Error::OutOfMemory)?;
    memory.resize(blocks, Block::default());
    Ok(memory)
}

struct Suite;

impl CipherSuite for Suite {
    type OprfCs = Ristretto255;
    type KeyExchange = TripleDh<Ristretto255, Sha512>;
    type Ksf = Ksf;
}

/// Why a client step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientError {
    Malformed(Malformed),
    /// The envelope or the server's MAC did not verify under this password.
    DoesNotOpen,
    /// Argon2id did not get its memory, so nothing is known about the password.
    NoMemory,
}

impl fmt::Display for ClientError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(error) => error.fmt(formatter),
            Self::DoesNotOpen => {
                formatter.write_str("KE2 does not open: a wrong password, or a wrong share in it")
            }
            Self::NoMemory => formatter.write_str("Argon2id cannot get 64 MiB of memory"),
        }
    }
}

impl std::error::Error for ClientError {}

impl From<Malformed> for ClientError {
    fn from(error: Malformed) -> Self {
        Self::Malformed(error)
    }
}

fn malformed(name: &str) -> impl Fn(ProtocolError) -> ClientError + '_ {
    move |error| match error {
        ProtocolError::LibraryError(InternalError::KsfError) => ClientError::NoMemory,
        _ => ClientError::Malformed(Malformed::new(format!("{name}: {error}"))),
    }
}

fn checked(password: &[u8]) -> Result<&[u8], Malformed> {
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(Malformed::new(format!(
            "password must be at most {MAX_PASSWORD_BYTES} bytes, not {}",
            password.len()
        )));
    }
    Ok(password)
}

/// A client state, and the message to send.
pub struct Started<const N: usize, const M: usize> {
    pub state: Zeroizing<[u8; N]>,
    pub message: [u8; M],
}

/// The result of a registration.
pub struct Registered {
    pub record: [u8; RECORD_BYTES],
    pub export_key: Zeroizing<[u8; HASH_BYTES]>,
    pub server_public_key: [u8; ELEMENT_BYTES],
}

/// The result of a login.
pub struct Opened {
    pub export_key: Zeroizing<[u8; HASH_BYTES]>,
    pub server_public_key: [u8; ELEMENT_BYTES],
}

/// Blinds the password for a registration.
pub fn registration_start(
    password: &[u8],
) -> Result<Started<REGISTRATION_STATE_BYTES, ELEMENT_BYTES>, ClientError> {
    let start = ClientRegistration::<Suite>::start(&mut OsRng, checked(password)?)
        .map_err(malformed("password"))?;
    let mut state = start.state.serialize();
    let started = Started {
        state: Zeroizing::new(*exact("registration state", &state)?),
        message: *exact("registration request", &start.message.serialize())?,
    };
    state.zeroize();
    Ok(started)
}

/// The value that a registration or a login stretches: Finalize of RFC 9497 (section 3.3.1).
///
/// Both kinds of `state` begin with the blind, and both kinds of `response` with the evaluated
/// element.
pub fn oprf_output(
    state: &[u8],
    password: &[u8],
    response: &[u8],
) -> Result<Zeroizing<[u8; HASH_BYTES]>, Malformed> {
    let blind = group::secret_scalar("blind", state.get(..SCALAR_BYTES).unwrap_or_default())?;
    let evaluated = response.get(..ELEMENT_BYTES).unwrap_or_default();
    let unblinded = blind.invert() * group::element("evaluated element", evaluated)?;
    let hash = Sha512::new()
        .chain_update((checked(password)?.len() as u16).to_be_bytes())
        .chain_update(password)
        .chain_update((ELEMENT_BYTES as u16).to_be_bytes())
        .chain_update(Zeroizing::new(unblinded.compress().to_bytes()))
        .chain_update(b"Finalize");
    Ok(group::into_wiped(hash.finalize()))
}

/// Whether the KE1 in this login state was made from this password.
pub fn login_has_password(state: &[u8], password: &[u8]) -> Result<bool, Malformed> {
    let (blind, ke1) = exact::<LOGIN_STATE_BYTES>("login state", state)?.split_at(SCALAR_BYTES);
    let blinded = *group::secret_scalar("blind", blind)? * group::hash_to_group(password)?;
    Ok(blinded == group::element("blinded element", &ke1[..ELEMENT_BYTES])?)
}

/// Creates the record from the server's response. Stretches the password.
pub fn registration_finish(
    state: &[u8],
    password: &[u8],
    response: &[u8],
    ksf: Ksf,
) -> Result<Registered, ClientError> {
    let state = exact::<REGISTRATION_STATE_BYTES>("registration state", state)?;
    let response = exact::<RESPONSE_BYTES>("registration response", response)?;
    let client =
        ClientRegistration::<Suite>::deserialize(state).map_err(malformed("registration state"))?;
    let response = RegistrationResponse::<Suite>::deserialize(response)
        .map_err(malformed("registration response"))?;
    let parameters = ClientRegistrationFinishParameters::new(Identifiers::default(), Some(&ksf));
    let mut finish = client
        .finish(&mut OsRng, checked(password)?, response, parameters)
        .map_err(malformed("registration response"))?;
    let registered = Registered {
        record: *exact("OPAQUE record", &finish.message.serialize())?,
        export_key: Zeroizing::new(*exact("export_key", &finish.export_key)?),
        server_public_key: *exact("server public key", &finish.server_s_pk.serialize())?,
    };
    finish.export_key.zeroize();
    Ok(registered)
}

/// Blinds the password for a login and returns KE1.
pub fn login_start(password: &[u8]) -> Result<Started<LOGIN_STATE_BYTES, KE1_BYTES>, ClientError> {
    let start = ClientLogin::<Suite>::start(&mut OsRng, checked(password)?)
        .map_err(malformed("password"))?;
    let mut state = start.state.serialize();
    let started = Started {
        state: Zeroizing::new(*exact("login state", &state)?),
        message: *exact("KE1", &start.message.serialize())?,
    };
    state.zeroize();
    Ok(started)
}

/// Opens KE2. Stretches the password.
///
/// If the server returns the client's own element, the error is the same as for a wrong password,
/// because only a wrong share can cause that.
pub fn login_finish(
    state: &[u8],
    password: &[u8],
    ke2: &[u8],
    ksf: Ksf,
) -> Result<Opened, ClientError> {
    let state = exact::<LOGIN_STATE_BYTES>("login state", state)?;
    let ke2 = exact::<KE2_BYTES>("KE2", ke2)?;
    let client = ClientLogin::<Suite>::deserialize(state).map_err(malformed("login state"))?;
    let response = CredentialResponse::<Suite>::deserialize(ke2).map_err(malformed("KE2"))?;
    let parameters = ClientLoginFinishParameters::new(None, Identifiers::default(), Some(&ksf));
    let mut finish = client
        .finish(&mut OsRng, checked(password)?, response, parameters)
        .map_err(|error| match error {
            ProtocolError::InvalidLoginError | ProtocolError::ReflectedValueError => {
                ClientError::DoesNotOpen
            }
            other => malformed("KE2")(other),
        })?;
    let opened = Opened {
        export_key: Zeroizing::new(*exact("export_key", &finish.export_key)?),
        server_public_key: *exact("server public key", &finish.server_s_pk.serialize())?,
    };
    finish.export_key.zeroize();
    finish.session_key.zeroize();
    Ok(opened)
}
