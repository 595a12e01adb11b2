//! Refuses a new password that a thief's ten guesses would be likely to find.
//!
//! Only this check sees the folded text. The vault gets the password as `password.rs` prepares it.

use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

use crate::digits::stand_in;
use crate::error::{ErrorKind, Result, Weakness};
use crate::password::Password;

/// A PIN of four digits must stay possible.
const MIN_CHARACTERS: usize = 4;
/// Folded passwords, between spaces or line ends. Lines that begin with `#` name their sources.
const COMMON_PASSWORDS: &str = include_str!("common-passwords.txt");
/// Folding makes at most this many characters of one byte.
const MAX_GROWTH: usize = 6;
/// Keyboards add it to some emoji, such as the red heart.
const EMOJI_SELECTOR: char = '\u{FE0F}';

/// Fails with [`ErrorKind::WeakPassword`], whose message an app may show to its user.
pub(crate) fn refuse(password: &Password) -> Result<()> {
    let Some(reason) = weakness(&password.first) else {
        return Ok(());
    };
    let flaw = match reason {
        Weakness::TooShort => "has fewer than four characters",
        Weakness::Repeated => "only repeats one character",
        Weakness::Common => "is one of the most common ones",
    };
    Err(ErrorKind::WeakPassword { reason }.error(format!(
        "the new password {flaw}, so a thief could guess it. Choose another one"
    )))
}

fn weakness(password: &[u8]) -> Option<Weakness> {
    // The buffer never grows, and so leaves no copy behind.
    let mut folded = Zeroizing::new(Vec::with_capacity(password.len() * MAX_GROWTH));
    let length = if let Ok(text) = str::from_utf8(password) {
        folded.extend(text.nfkc().filter_map(fold).flat_map(char::to_lowercase));
        text.chars().count()
    } else {
        folded.extend(password.iter().copied().map(char::from));
        password.len()
    };
    let lines = COMMON_PASSWORDS.lines().filter(|it| !it.starts_with('#'));
    let mut common = lines.flat_map(str::split_ascii_whitespace);
    if length < MIN_CHARACTERS {
        Some(Weakness::TooShort)
    } else if folded.iter().all(|each| *each == folded[0]) {
        Some(Weakness::Repeated)
    } else if common.any(|each| each.chars().eq(folded.iter().copied())) {
        Some(Weakness::Common)
    } else {
        None
    }
}

/// Turns a digit of any script into ASCII, and leaves out spaces and invisible characters.
fn fold(character: char) -> Option<char> {
    match character {
        ' ' | EMOJI_SELECTOR => None,
        _ if character.is_ascii() => Some(character),
        _ => match stand_in(character).as_bytes() {
            [] => None,
            [digit @ b'0'..=b'9'] => Some(char::from(*digit)),
            _ => Some(character),
        },
    }
}
