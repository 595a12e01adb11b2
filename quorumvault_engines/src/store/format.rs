//! The MAC of a stored value, the sum of a table, and the row that ties all sums to one
//! transaction (I9). `cluster/storage/format.py` describes the format.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::Error;
use crate::enc::LABEL_PREFIX;

/// A position in `TABLES`.
pub type Table = usize;
pub const TABLES: [&str; 7] = [
    "meta", "group", "log", "records", "ledger", "marks", "store",
];
/// It has the format, and the sums of the tables before it.
pub const STORE: Table = 6;
pub const TXN_KEY: &[u8] = b"txn";
pub const MAC_BYTES: usize = 16;

pub type Mac = [u8; MAC_BYTES];
/// A key, and the MAC and value stored under it.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// HMAC-SHA-256(K_state, enc("state", table, key, value))[:16] (RFC 2104).
pub struct Macs(Hmac<Sha256>);

impl Macs {
    pub fn new(state_key: &[u8; 32]) -> Self {
        const LABEL: &str = "state";
        let mut hmac = Hmac::new_from_slice(state_key).expect("HMAC takes a key of any length");
        // Every row's encoding begins with the label and the number of fields.
        hmac.update(&[(LABEL_PREFIX.len() + LABEL.len()) as u8]);
        hmac.update(LABEL_PREFIX.as_bytes());
        hmac.update(LABEL.as_bytes());
        hmac.update(&[3]);
        Self(hmac)
    }

    /// The MAC of one row.
    pub fn of(&self, table: &str, key: &[u8], value: &[u8]) -> Mac {
        let mut hmac = self.0.clone();
        // The fields are encoded here because `enc` would allocate for every row. Their lengths
        // fit in 32 bits, because LMDB stores nothing larger.
        for field in [table.as_bytes(), key, value] {
            hmac.update(&(field.len() as u32).to_be_bytes());
            hmac.update(field);
        }
        split(&hmac.finalize().into_bytes()).0
    }

    /// Checks the MAC of every row.
    pub fn check(&self, table: Table, rows: &[Row]) -> Result<(), Error> {
        rows.iter()
            .try_for_each(|(key, stored)| self.open(table, key, stored).map(drop))
    }

    /// The value of one row, if its MAC is right.
    pub fn open<'a>(&self, table: Table, key: &[u8], stored: &'a [u8]) -> Result<&'a [u8], Error> {
        let (mac, value) = split(stored);
        let expected = self.of(TABLES[table], key, value);
        let equal = u128::from_ne_bytes(expected).ct_eq(&u128::from_ne_bytes(mac));
        if stored.len() < MAC_BYTES || !bool::from(equal) {
            return Err(damaged_row(table, key, "its MAC is wrong"));
        }
        Ok(value)
    }
}

/// MAC and value of stored bytes, unchecked; zeros and nothing if they are too short.
pub fn split(stored: &[u8]) -> (Mac, &[u8]) {
    let parts = stored.split_first_chunk();
    parts.map_or_else(Default::default, |(mac, value)| (*mac, value))
}

pub fn damaged_row(table: Table, key: &[u8], why: &str) -> Error {
    let name = TABLES[table];
    let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    Error::Damaged(format!(
        "the stored value of table '{name}', key {key} is damaged ({why})"
    ))
}

/// The number of rows of a table, and the sum of their MACs mod 2^128.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Sum {
    pub rows: u64,
    total: u128,
}

pub type Sums = [Sum; STORE];

impl Sum {
    /// The sum of one row.
    pub fn of(stored: &[u8]) -> Self {
        let total = u128::from_be_bytes(split(stored).0);
        Self { rows: 1, total }
    }

    pub fn add(&mut self, other: Self) {
        self.rows = self.rows.wrapping_add(other.rows);
        self.total = self.total.wrapping_add(other.total);
    }

    pub fn remove(&mut self, other: Self) {
        self.rows = self.rows.wrapping_sub(other.rows);
        self.total = self.total.wrapping_sub(other.total);
    }

    pub fn encode(&self) -> Vec<u8> {
        [&self.rows.to_be_bytes()[..], &self.total.to_be_bytes()].concat()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (rows, total) = value.split_first_chunk()?;
        Some(Self {
            rows: u64::from_be_bytes(*rows),
            total: u128::from_be_bytes(total.try_into().ok()?),
        })
    }
}

/// The key of a table's sum in `STORE`.
pub fn sum_key(table: Table) -> Vec<u8> {
    [b"sum/", TABLES[table].as_bytes()].concat()
}

/// The value under `TXN_KEY`.
pub fn txn_row(txn: u64, sums: &Sums) -> Vec<u8> {
    let digest = Sha256::digest(sums.map(|sum| sum.encode()).concat());
    [&txn.to_be_bytes()[..], &digest].concat()
}

/// The sums in `STORE`, which `get` reads, if one transaction wrote them all.
pub fn read_sums(
    macs: &Macs,
    get: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, Error>,
) -> Result<Sums, Error> {
    let mut sums = Sums::default();
    for (table, sum) in sums.iter_mut().enumerate() {
        let missing = || Error::Damaged(format!("table '{}' has no sum", TABLES[table]));
        let key = sum_key(table);
        let stored = get(&key)?.ok_or_else(missing)?;
        *sum = Sum::decode(macs.open(STORE, &key, &stored)?).ok_or_else(missing)?;
    }
    let stored = get(TXN_KEY)?.unwrap_or_default();
    if macs.open(STORE, TXN_KEY, &stored)? != txn_row(writer(&stored), &sums) {
        return Err(Error::Damaged(
            "the sums of its tables are not of one transaction".into(),
        ));
    }
    Ok(sums)
}

/// The number of the transaction in what is stored under `TXN_KEY`, unchecked.
pub fn writer(stored: &[u8]) -> u64 {
    let number = split(stored).1.first_chunk();
    number.map_or(0, |number| u64::from_be_bytes(*number))
}

/// Checks that transaction `txn` wrote the tree to which its meta page points.
pub fn check_txn(macs: &Macs, stored: Option<&[u8]>, txn: u64) -> Result<(), Error> {
    let missing = || Error::Damaged(format!("transaction {txn} did not store its number"));
    let stored = stored.ok_or_else(missing)?;
    macs.open(STORE, TXN_KEY, stored)?;
    match writer(stored) {
        writer if writer == txn => Ok(()),
        writer => Err(Error::Damaged(format!(
            "the store of transaction {txn} was written by transaction {writer}"
        ))),
    }
}
