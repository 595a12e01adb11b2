//! Finds the digits in typed or pasted text.

use std::sync::LazyLock;

use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

use super::{DIGITS, Digits, GROUP, GROUPS, MAX_TEXT_BYTES, UNREADABLE};
use crate::error::{ErrorKind, Result};

/// Those of Python's `str.splitlines`.
const LINE_ENDS: [char; 10] = [
    '\n', '\r', '\x0b', '\x0c', '\x1c', '\x1d', '\x1e', '\u{85}', '\u{2028}', '\u{2029}',
];

/// From each code point on, the ASCII text that is read in its place: a digit for that of another
/// script, "x" for a letter, "?" for another number, "-" for a separator, and nothing for an
/// invisible character. `clients/tests/test_digit_characters.py` writes the file.
static STAND_INS: LazyLock<Vec<(u32, &str)>> = LazyLock::new(|| {
    let rows = include_str!("characters.txt").lines().filter_map(|line| {
        let (first, text) = line.split_once('=')?;
        Some((u32::from_str_radix(first, 16).ok()?, text))
    });
    rows.collect()
});

/// The ways to read a text: with or without its words, labels and line numbers.
pub(super) struct Readings {
    all: Vec<Digits>,
    best: Digits,
}

impl Readings {
    pub(super) fn of(text: &str) -> Result<Self> {
        if text.len() > MAX_TEXT_BYTES {
            return Err(ErrorKind::InvalidArgument.error(format!(
                "the text has more than {MAX_TEXT_BYTES} bytes: give only the {DIGITS} digits"
            )));
        }
        let text = Zeroizing::new(text.nfkc().collect::<String>());
        let tokens: Vec<Token> = text.split(LINE_ENDS).flat_map(tokens_of_line).collect();
        let everything: Vec<&Token> = tokens.iter().collect();
        let cells: Vec<&Token> = tokens.iter().filter(|token| !token.is_word).collect();
        let mut unlabelled = cells.clone();
        unlabelled.retain(|token| !token.is_label);
        let mut all = vec![
            joined(&everything),
            joined(&cells),
            joined(&without_numbers(&cells)),
            joined(&unlabelled),
            joined(&without_numbers(&unlabelled)),
        ];
        let best = all.iter().min_by_key(|digits| distance(digits));
        let best = best.cloned().unwrap_or_default();
        all.insert(0, best.clone());
        all.extend(with_leading_zeros(&cells));
        Ok(Self { all, best })
    }

    /// The reading whose number of digits is closest to 64.
    pub(super) fn best(&self) -> &[u8] {
        &self.best
    }

    /// All readings, beginning with the best one.
    pub(super) fn all(&self) -> &[Digits] {
        &self.all
    }
}

/// Letters and digits without a separator in between.
struct Token {
    digits: Digits,
    /// It has only letters, and some of them are not digits, as in "Key"; or it is in a line that
    /// has such a word and no decimal digit.
    is_word: bool,
    /// A colon follows.
    is_label: bool,
}

fn distance(digits: &[u8]) -> (usize, usize) {
    let invalid = digits.iter().filter(|&&digit| digit == UNREADABLE);
    (digits.len().abs_diff(DIGITS), invalid.count())
}

fn joined(tokens: &[&Token]) -> Digits {
    let parts: Vec<&[u8]> = tokens.iter().map(|token| &token.digits[..]).collect();
    parts.concat().into()
}

/// Removes the numbering of lines or groups: 1, 2, 3 and so on.
fn without_numbers<'a>(tokens: &[&'a Token]) -> Vec<&'a Token> {
    let mut number = 1_usize;
    let mut left = tokens.to_vec();
    left.retain(|token| {
        let width = token.digits.len();
        let is_number = width < GROUP && format!("{number:0width$}").as_bytes() == *token.digits;
        number += usize::from(is_number);
        !is_number
    });
    left
}

/// Spreadsheets drop leading zeros.
fn with_leading_zeros(cells: &[&Token]) -> Option<Digits> {
    if cells.len() != GROUPS {
        return None;
    }
    let mut digits = Digits::new(vec![b'0'; DIGITS]);
    for (group, cell) in digits.chunks_mut(GROUP).zip(cells) {
        let zeros = GROUP.checked_sub(cell.digits.len())?;
        group[zeros..].copy_from_slice(&cell.digits);
    }
    Some(digits)
}

fn tokens_of_line(line: &str) -> Vec<Token> {
    let line = in_ascii(line);
    let mut tokens = Vec::new();
    let (mut digits, mut only_letters) = (Digits::default(), true);
    for &character in line.iter().chain(b" ") {
        if character.is_ascii_alphanumeric() || character == UNREADABLE {
            digits.push(digit(character));
            only_letters &= character.is_ascii_alphabetic();
        } else if !digits.is_empty() {
            tokens.push(Token {
                is_word: only_letters && digits.contains(&UNREADABLE),
                is_label: character == b':',
                digits: std::mem::take(&mut digits),
            });
            only_letters = true;
        }
    }
    let is_title = tokens.iter().any(|token| token.is_word) && !line.iter().any(u8::is_ascii_digit);
    for token in &mut tokens {
        token.is_word |= is_title;
    }
    tokens
}

fn in_ascii(line: &str) -> Zeroizing<Vec<u8>> {
    let mut text = Zeroizing::new(Vec::with_capacity(line.len()));
    for character in line.chars() {
        if character.is_ascii() {
            text.push(character as u8);
        } else {
            text.extend(stand_in(character).bytes());
        }
    }
    text
}

/// The entry of `STAND_INS` for a character that is not ASCII.
pub(crate) fn stand_in(character: char) -> &'static str {
    let rows = STAND_INS.partition_point(|(first, _)| *first <= character.into());
    STAND_INS[rows - 1].1
}

fn digit(character: u8) -> u8 {
    match character.to_ascii_lowercase() {
        b'o' => b'0',
        b'l' | b'i' => b'1',
        digit if digit.is_ascii_hexdigit() => digit,
        _ => UNREADABLE,
    }
}
