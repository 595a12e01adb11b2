//! The 64 digits: a backup key for people to write down, and the location of typing errors in it.
//!
//! When the digits are typed back, only they matter: not case, spaces and punctuation, nor a label
//! or line numbers, and an o counts as a zero, an l or i as a one. An error is reported by its
//! position, never with the digit (I11). `quorumvault/backup/key/digits.py` is the reference, and
//! `clients/tests/test_core_digits.py` compares the two.

mod comparing;
mod reading;
mod similar;

use zeroize::Zeroizing;

use crate::bytes::{SecretText, hex};
use crate::error::{Error, ErrorKind, Result};
use crate::key::Key;
use reading::Readings;
pub(crate) use reading::stand_in;

/// The longest text that is read.
pub const MAX_TEXT_BYTES: usize = 65_536;

const DIGITS: usize = 64;
const GROUP: usize = 4;
const GROUPS: usize = DIGITS / GROUP;
const GROUPS_IN_LINE: usize = 4;
/// Longer input is not searched for typing errors.
const MAX_TYPED: usize = 2 * DIGITS;
/// The most mistakes that a message names.
const MAX_NAMED: usize = 8;
/// Stands for a character that is not a digit.
const UNREADABLE: u8 = b'?';
const HEX: &[u8] = b"0123456789abcdef";

/// Each byte is one of `HEX`, or `UNREADABLE`.
type Digits = Zeroizing<Vec<u8>>;

/// Shows the key as four lines of four groups of four lower-case hexadecimal digits.
#[must_use]
pub fn show(key: &Key) -> SecretText {
    let mut text = String::with_capacity(DIGITS + GROUPS);
    for (index, &digit) in digits_of(key).iter().enumerate() {
        if index > 0 && index % GROUP == 0 {
            let ends_line = index % (GROUP * GROUPS_IN_LINE) == 0;
            text.push(if ends_line { '\n' } else { ' ' });
        }
        text.push(digit.into());
    }
    text.into()
}

/// Reads a key. A wrong digit gives another key; [`locate`] and [`check`] notice that.
///
/// # Errors
/// `MistypedDigits` unless the text has 64 digits, with the positions of invalid characters.
pub fn read(text: &str) -> Result<Key> {
    let readings = Readings::of(text)?;
    key_of(readings.best()).ok_or_else(|| not_a_key(readings.best()))
}

/// Checks that the user has typed the digits of this key.
///
/// # Errors
/// `MistypedDigits` with positions in the right key: of a wrong digit, of both swapped digits, of a
/// missing digit, of the digit before an extra one, or of all digits of exchanged groups.
pub fn check(text: &str, key: &Key) -> Result<()> {
    let (readings, right) = (Readings::of(text)?, digits_of(key));
    let typed = readings.best();
    if readings.all().contains(&right) {
        Ok(())
    } else if typed.is_empty() || typed.len() > MAX_TYPED {
        Err(wrong_length(typed.len()))
    } else {
        Err(comparing::mistakes(typed, &right))
    }
}

/// Reads a key that has one of these ids, for a new device that has no key to compare with.
///
/// Groups in another order, or one that was typed twice, are put right. To name other mistakes, it
/// tries the keys within one or two typing errors. That is about a million at most, which takes
/// seconds, and nearly always under 1,300.
///
/// # Errors
/// `MistypedDigits` as for [`check`] if a similar key has one of the ids, or else as for [`read`],
/// or else without positions.
pub fn locate(text: &str, key_ids: &[String]) -> Result<Key> {
    let readings = Readings::of(text)?;
    let typed = readings.best();
    let accept = |digits: &[u8]| key_of(digits).filter(|key| key_ids.contains(&key.id()));
    let regrouped = similar::other_groups(typed);
    let mut meant = readings.all().iter().chain(&regrouped);
    if let Some(key) = meant.find_map(|digits| accept(digits)) {
        return Ok(key);
    }
    match similar::find(typed, &accept) {
        Some(key) => check(text, &key).map(|()| key),
        None if key_of(typed).is_none() => Err(not_a_key(typed)),
        None => Err(mistyped(
            "neither these 64 digits nor any similar ones belong to a backup here".into(),
            Vec::new(),
        )),
    }
}

fn digits_of(key: &Key) -> Digits {
    hex(key.as_bytes()).into_bytes().into()
}

fn key_of(digits: &[u8]) -> Option<Key> {
    if digits.len() != DIGITS {
        return None;
    }
    let mut bytes = Zeroizing::new([0; DIGITS / 2]);
    for (index, &digit) in digits.iter().enumerate() {
        let value = u8::try_from(char::from(digit).to_digit(16)?).ok()?;
        bytes[index / 2] = bytes[index / 2] << 4 | value;
    }
    Key::from_bytes(&*bytes).ok()
}

fn mistyped(message: String, positions: Vec<usize>) -> Error {
    ErrorKind::MistypedDigits { positions }.error(message)
}

fn not_a_key(typed: &[u8]) -> Error {
    let invalid: Vec<usize> = (1..=typed.len())
        .filter(|position| typed[position - 1] == UNREADABLE)
        .collect();
    if invalid.is_empty() || typed.len() > MAX_TYPED {
        return wrong_length(typed.len());
    }
    let places = listed(invalid.iter().copied().map(place).collect());
    let verb = if invalid.len() == 1 { "is" } else { "are" };
    mistyped(format!("{places} {verb} not one of 0-9 and a-f"), invalid)
}

fn wrong_length(length: usize) -> Error {
    let typed = format!("{length} digits were typed, the key has {DIGITS}");
    let message = match length {
        0 => format!("no digits were typed; the key has {DIGITS}, in {GROUPS} groups of {GROUP}"),
        _ if length > DIGITS => format!("{typed}: {} too many", length - DIGITS),
        _ if length == DIGITS - 1 => format!("{typed}: one is missing"),
        _ => format!("{typed}: {} are missing", DIGITS - length),
    };
    mistyped(message, Vec::new())
}

/// Names a position, which counts from 1.
fn place(position: usize) -> String {
    let index = position - 1;
    format!("group {}, digit {}", index / GROUP + 1, index % GROUP + 1)
}

fn listed(mut names: Vec<String>) -> String {
    if names.len() > MAX_NAMED {
        let more = names.split_off(MAX_NAMED).len();
        names.push(format!("and {more} more"));
    }
    names.join("; ")
}
