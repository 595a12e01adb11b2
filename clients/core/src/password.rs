//! Turns a typed password into the bytes that OPAQUE gets (docs/protocol/client.md, Passwords).
//!
//! Keyboards encode the same letters differently, so text is prepared by the `OpaqueString` profile
//! of RFC 8265. The profile applies only to text of Unicode 14.0, which every client normalises
//! alike. Earlier clients sent other bytes for some texts; the second form finds their keys.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::canonical_combining_class;
use zeroize::Zeroizing;

use crate::bytes::Secret;
use crate::error::{ErrorKind, Result};
use crate::task::Typed;

const MAX_PASSWORD_BYTES: usize = 4096;
/// NFC and NFD make UTF-8 at most three times as long.
const MAX_GROWTH: usize = 3;
const VIRAMA: u8 = 9;
const ARABIC_DIGITS: RangeInclusive<char> = '\u{0660}'..='\u{0669}';
const EXTENDED_ARABIC_DIGITS: RangeInclusive<char> = '\u{06F0}'..='\u{06F9}';

static TABLES: LazyLock<Tables> = LazyLock::new(Tables::read);

/// A typed password in the forms that are sent.
pub struct Password {
    /// The bytes to register, and to try first.
    pub first: Secret,
    /// The bytes that another client most likely registered, if they differ.
    second: Option<Secret>,
    /// Only version 0.1.0 with another keyboard can have registered the second form.
    second_is_nfd_guess: bool,
}

impl Password {
    /// Prepares text, and takes bytes as they are.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidArgument`] if the password is empty or too long.
    pub fn of(typed: &Typed) -> Result<Self> {
        match typed {
            Typed::Text(text) => Self::new(text),
            Typed::Verbatim { bytes } => Self::verbatim(bytes),
        }
    }

    fn verbatim(bytes: &[u8]) -> Result<Self> {
        if !(1..=MAX_PASSWORD_BYTES).contains(&bytes.len()) {
            return Err(ErrorKind::InvalidArgument.error(format!(
                "a password must have 1 to {MAX_PASSWORD_BYTES} bytes in UTF-8"
            )));
        }
        Ok(Self {
            first: bytes.into(),
            second: None,
            second_is_nfd_guess: false,
        })
    }

    pub(crate) fn new(typed: &str) -> Result<Self> {
        let mut password = Self::verbatim(typed.as_bytes())?;
        if typed.is_ascii() {
            return Ok(password);
        }
        let Some(prepared) = prepare(typed) else {
            return Ok(password);
        };
        let is_too_new = typed.chars().any(|each| TABLES.unassigned.has(each));
        if *prepared == *password.first {
            let decomposed = utf8(typed.nfd(), typed.len());
            password.second_is_nfd_guess = !is_too_new;
            password.second = Some(decomposed)
                .filter(|form| *form != prepared && form.len() <= MAX_PASSWORD_BYTES);
        } else if is_too_new {
            password.second = Some(prepared);
        } else {
            password.second = Some(std::mem::replace(&mut password.first, prepared));
        }
        Ok(password)
    }

    /// The form to try after a wrong first one, in a vault with this setting.
    #[must_use]
    pub fn second(&self, nfd_guess: bool) -> Option<&Secret> {
        let is_wanted = nfd_guess || !self.second_is_nfd_guess;
        self.second.as_ref().filter(|_| is_wanted)
    }
}

/// The result of the profile, for which code points after Unicode 14.0 count as symbols.
fn prepare(typed: &str) -> Option<Secret> {
    let spaced = typed.chars().map(|each| match each {
        '\u{A0}' | '\u{1680}' | '\u{2000}'..='\u{200A}' | '\u{202F}' | '\u{205F}' | '\u{3000}' => {
            ' '
        }
        _ => each,
    });
    let mut text = Zeroizing::new(Vec::with_capacity(typed.len() * MAX_GROWTH));
    text.extend(spaced.nfc());
    let prepared = utf8(text.iter().copied(), typed.len());
    let is_allowed = (0..text.len()).all(|position| TABLES.allows(&text, position));
    (is_allowed && prepared.len() <= MAX_PASSWORD_BYTES).then_some(prepared)
}

/// Encodes into a buffer that never grows, and so leaves no copy behind.
fn utf8(letters: impl Iterator<Item = char>, typed_bytes: usize) -> Secret {
    let mut text = String::with_capacity(typed_bytes * MAX_GROWTH);
    text.extend(letters);
    text.into_bytes().into()
}

/// A set of code points.
struct CodePoints(Vec<RangeInclusive<u32>>);

impl CodePoints {
    /// Reads the words of the form `0378..0379`.
    fn read(text: &str) -> Self {
        let range = |word: &str| {
            let (first, last) = word.split_once("..")?;
            Some(u32::from_str_radix(first, 16).ok()?..=u32::from_str_radix(last, 16).ok()?)
        };
        Self(text.split_ascii_whitespace().filter_map(range).collect())
    }

    /// Reads from a heading such as `[greek]` to the next one.
    fn of_section(text: &str, name: &str) -> Self {
        let mut sections = text.split('[');
        let section = sections.find_map(|each| each.strip_prefix(name)?.strip_prefix(']'));
        Self::read(section.expect("the tables have every section"))
    }

    fn has(&self, letter: char) -> bool {
        self.0.iter().any(|range| range.contains(&letter.into()))
    }
}

struct Tables {
    unassigned: CodePoints,
    refused: CodePoints,
    greek: CodePoints,
    hebrew: CodePoints,
    japanese: CodePoints,
    joins_next: CodePoints,
    joins_previous: CodePoints,
    transparent: CodePoints,
}

impl Tables {
    fn read() -> Self {
        let section = |name| CodePoints::of_section(include_str!("password-tables.txt"), name);
        Self {
            unassigned: CodePoints::read(include_str!("unicode-14.txt")),
            refused: section("refused"),
            greek: section("greek"),
            hebrew: section("hebrew"),
            japanese: section("japanese"),
            joins_next: section("joins-next"),
            joins_previous: section("joins-previous"),
            transparent: section("transparent"),
        }
    }

    /// Whether the profile allows this letter here (RFC 5892, appendix A).
    fn allows(&self, text: &[char], position: usize) -> bool {
        let (before, after) = (&text[..position], &text[position + 1..]);
        let (previous, next) = (before.last().copied(), after.first().copied());
        let follows_virama = previous.map(canonical_combining_class) == Some(VIRAMA);
        let has = |digits: RangeInclusive<char>| text.iter().any(|each| digits.contains(each));
        match text[position] {
            '\u{200C}' => follows_virama || self.would_join(before, after),
            '\u{200D}' => follows_virama,
            '\u{B7}' => previous == Some('l') && next == Some('l'),
            '\u{375}' => next.is_some_and(|each| self.greek.has(each)),
            '\u{5F3}' | '\u{5F4}' => previous.is_some_and(|each| self.hebrew.has(each)),
            '\u{30FB}' => text.iter().any(|each| self.japanese.has(*each)),
            digit if ARABIC_DIGITS.contains(&digit) => !has(EXTENDED_ARABIC_DIGITS),
            digit if EXTENDED_ARABIC_DIGITS.contains(&digit) => !has(ARABIC_DIGITS),
            letter => !self.refused.has(letter),
        }
    }

    fn would_join(&self, before: &[char], after: &[char]) -> bool {
        let is_letter = |each: &&char| !self.transparent.has(**each);
        let (previous, next) = (before.iter().rfind(is_letter), after.iter().find(is_letter));
        previous.is_some_and(|each| self.joins_next.has(*each))
            && next.is_some_and(|each| self.joins_previous.has(*each))
    }
}

#[cfg(test)]
mod tests {
    use super::CodePoints;

    #[test]
    fn a_section_does_not_depend_on_line_ends() {
        for end in ["\n\n", "\r\n\r\n", "\n", " "] {
            let text = [
                "# A title",
                "[a]\n0001..0002",
                "[b]\n0003..0004",
                "[c]\n0005..0006",
            ];
            let section = CodePoints::of_section(&text.join(end), "b");
            assert_eq!(section.0, std::slice::from_ref(&(3..=4)));
        }
    }

    #[test]
    #[should_panic(expected = "every section")]
    fn a_missing_section_is_not_taken_for_an_empty_one() {
        CodePoints::of_section("[a]\n0001..0002", "b");
    }
}
