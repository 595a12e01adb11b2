//! Makes all choices of one run from a string of bytes, and damages valid input with them.
//!
//! A zero byte, like the end of the string, leaves the input valid. So a string that is mostly
//! zeros gets deep into a call before it does harm.

use serde_json::{Value, json};

pub struct Dice<'a>(pub &'a [u8]);

impl Dice<'_> {
    pub fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or_default()
    }

    /// A number below `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        let bytes = if bound > 256 { 3 } else { 1 };
        (0..bytes).fold(0, |sum, _| sum << 8 | usize::from(self.byte())) % bound.max(1)
    }

    pub fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// True once in about `times`.
    pub fn rarely(&mut self, times: u8) -> bool {
        self.byte() > u8::MAX - u8::MAX / times
    }

    pub fn bytes(&mut self) -> Vec<u8> {
        (0..self.byte()).map(|_| self.byte()).collect()
    }

    pub fn damage_bytes(&mut self, bytes: &mut Vec<u8>) {
        let at = self.below(bytes.len() + 1);
        let end = bytes.len().min(at + self.below(40));
        let new = match self.below(6) {
            0 => return bytes.truncate(at),
            1 if at < bytes.len() => return bytes[at] = self.byte(),
            2 => bytes[at..end].repeat(self.below(200)),
            3 => self.bytes(),
            4 => self.one_of(TEXTS).into(),
            _ => Vec::new(),
        };
        bytes.splice(at..end, new);
    }

    pub fn damage_text(&mut self, text: &str) -> String {
        let mut bytes = text.into();
        self.damage_bytes(&mut bytes);
        String::from_utf8_lossy(&bytes).into()
    }

    /// The JSON of the value; once in about `times` with one fault or more.
    pub fn perhaps_damaged(&mut self, times: u8, mut value: Value) -> String {
        if !self.rarely(times) {
            return value.to_string();
        }
        if self.rarely(8) {
            return self.damage_text(&value.to_string());
        }
        self.damage_value(&mut value);
        while self.rarely(3) {
            self.damage_value(&mut value);
        }
        value.to_string()
    }

    fn damage_value(&mut self, value: &mut Value) {
        let is_replaced = self.rarely(10);
        match value {
            Value::Object(fields) if !fields.is_empty() && !is_replaced => {
                let name = self.one_of(&fields.keys().cloned().collect::<Vec<_>>());
                if self.rarely(12) {
                    fields.remove(&name);
                } else {
                    self.damage_value(&mut fields[&name]);
                }
            }
            Value::Array(items) if !items.is_empty() && !is_replaced => {
                let at = self.below(items.len());
                match self.below(4) {
                    0 => items.truncate(at),
                    1 => items.push(items[at].clone()),
                    _ => self.damage_value(&mut items[at]),
                }
            }
            Value::String(text) if !is_replaced => *text = self.other_text(text),
            Value::Number(number) if !is_replaced => {
                *value = self.other_number(number.as_i64().unwrap_or_default());
            }
            Value::Bool(flag) if !is_replaced => *flag = !*flag,
            _ => {
                let (text, number) = (json!(self.one_of(TEXTS)), self.other_number(0));
                *value =
                    self.one_of(&[json!(null), json!([]), json!({}), json!(true), text, number]);
            }
        }
    }

    fn other_text(&mut self, text: &str) -> String {
        match self.below(4) {
            0 => self.one_of(TEXTS).into(),
            1 => self.damage_text(text),
            // This keeps base64 valid and of the same length.
            _ => {
                let (at, new) = (self.below(text.len()), self.one_of(&['A', '0', '8', 'c']));
                let changed = |(index, old)| if index == at { new } else { old };
                text.char_indices().map(changed).collect()
            }
        }
    }

    fn other_number(&mut self, old: i64) -> Value {
        match self.below(4) {
            0 => json!(old.saturating_add(self.one_of(&[1, -1]))),
            1 => json!(self.below(7)),
            2 => json!(self.one_of(&[255, 65_536, 1 << 32, (1 << 53) - 1, 1 << 63, u64::MAX])),
            _ => json!(self.one_of(&[-1.0, 0.5, 1e19, f64::MAX, f64::MIN])),
        }
    }
}

const TEXTS: &[&str] = &[
    "",
    " ",
    "\n",
    "\0",
    "?",
    ":",
    "/",
    "..",
    "[",
    "{",
    "\"",
    "\\",
    "\\ud800",
    "0",
    "1. ",
    "-1",
    "NaN",
    "inf",
    "1e999",
    "18446744073709551615",
    "Key: ",
    "é",
    "e\u{301}",
    "\u{200d}",
    "\u{663}",
    "\u{fdfa}",
    "\u{10ffff}",
    "none",
    "active",
    "pending",
    "exhausted",
    "locked",
    "yes",
    "unknown",
    "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
    "ffeeddcc-bbaa-9988-7766-554433221100",
];
