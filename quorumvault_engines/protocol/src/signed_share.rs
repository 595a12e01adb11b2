//! The share that a seat signs when a registration starts, and the client's checks of such shares
//! (crypto.md, Signed shares).
//!
//! OPAQUE does not authenticate the server at registration. Whoever chooses the OPRF key of a
//! registration can test passwords against its record offline. So a client that knows the seats'
//! signing keys accepts an evaluation only if it can compute the same one from the shares of three
//! seats. Three seats include an honest one, whose part of the key the others do not know.
//!
//! It would not be enough to check a signature of the *result*. An honest node combines whatever
//! its peers send, and two seats that also pose as a third can cancel the honest seat's part.

use crate::dleq::{self, Binding, Proven};
use crate::enc::enc;
use crate::group::{ELEMENT_BYTES, Malformed};
use crate::{sign, threshold};

/// A vault has this many seats, and a client needs the signing key of each.
pub const SEATS: usize = 5;
/// The shares of this many seats give an evaluation.
pub const THRESHOLD: usize = 3;

/// The message that a seat signs for its own share.
pub fn message(binding: Binding<'_>, share: &[u8]) -> Result<Vec<u8>, Malformed> {
    let Binding {
        cluster_id,
        registration_id,
        seat,
    } = binding;
    enc(
        "start-share",
        &[cluster_id, registration_id, &[seat], share],
    )
}

/// Refuses everything but five different Ed25519 public keys.
pub fn check_keys(keys: &[&[u8]]) -> Result<(), Malformed> {
    if keys.len() != SEATS {
        return Err(Malformed::new(format!(
            "signing_keys has {} keys; give the keys of all {SEATS} seats, seat 1 first",
            keys.len()
        )));
    }
    for (position, key) in keys.iter().enumerate() {
        let seat = position + 1;
        if !sign::is_usable(key) {
            return Err(Malformed::new(format!(
                "signing_keys: the key of seat {seat} is not an Ed25519 public key; copy it again"
            )));
        }
        if let Some(earlier) = keys[..position].iter().position(|other| other == key) {
            return Err(Malformed::new(format!(
                "signing_keys has the same key for seats {} and {seat}; each seat has its own",
                earlier + 1
            )));
        }
    }
    Ok(())
}

/// Says what is wrong with a seat's share, as the end of a sentence that begins with the node.
///
/// `signed` is the share with its signature, if the answer has one. `keys` are those of all seats.
/// The signature shows whose share it is. The proof shows that the seat knows the share's scalar,
/// so the seat cannot have computed its share from the shares of others.
#[must_use]
pub fn flaw(
    keys: &[&[u8]],
    binding: Binding<'_>,
    blinded: &[u8],
    signed: Option<(&Proven, &[u8])>,
) -> Option<String> {
    let seat = binding.seat;
    let Some((proven, signature)) = signed else {
        return Some(format!(
            "gave no signed share for seat {seat}; tell the operator"
        ));
    };
    let key = keys.get(usize::from(seat).wrapping_sub(1));
    let is_signed = key
        .zip(message(binding, &proven.share).ok())
        .is_some_and(|(key, message)| sign::verify(key, &message, signature));
    if !is_signed {
        return Some(format!(
            "gave a share that the signing key of seat {seat} does not verify; check that key in \
             signing_keys"
        ));
    }
    let Proven {
        share,
        point,
        proof,
    } = proven;
    (!dleq::verify(binding, blinded, share, point, proof))
        .then(|| format!("gave a share of seat {seat} with a wrong proof"))
}

/// A seat's answer to a start, whose share has no [`flaw`].
#[derive(Debug, Clone, Copy)]
pub struct Answer<'a> {
    pub seat: u8,
    pub share: &'a [u8],
    pub registration_id: &'a [u8],
    /// OPAQUE's registration response, which begins with the evaluation.
    pub response: &'a [u8],
}

/// Finds three seats that give the same response, and whose shares combine to its evaluation.
///
/// Returns their positions in `answers`. The caller must use their response, and never a
/// combination that they did not all give: with a wrong share in it, the registration would have
/// an OPRF key that the vault cannot compute again, and the key could never be recovered.
#[must_use]
pub fn agreeing(answers: &[Answer<'_>]) -> Option<[usize; THRESHOLD]> {
    (0..answers.len())
        .flat_map(|third| (0..third).map(move |second| (second, third)))
        .flat_map(|(second, third)| (0..second).map(move |first| [first, second, third]))
        .find(|positions| agree(positions.map(|position| answers[position])))
}

fn agree(three: [Answer<'_>; THRESHOLD]) -> bool {
    let [first, others @ ..] = three;
    let is_same = |other: &Answer<'_>| {
        (other.registration_id, other.response) == (first.registration_id, first.response)
    };
    others.iter().all(is_same)
        && threshold::combine(&three.map(|answer| (answer.seat, answer.share)))
            .is_ok_and(|combined| first.response.get(..ELEMENT_BYTES) == Some(&combined))
}
