//! Reads stored records and ledger rows where there are millions of them: at a start and in a
//! snapshot (I9). It accepts exactly what `decode_record` and `decode_row` of
//! `cluster/state_machine/` accept, which explain the fields; `tests/cluster/test_census.py`
//! compares the two. An error continues the sentence "a stored record …".

use crate::packed::Id;

const MAX_COUNTER: u64 = 1 << 53;
const MAX_TIME_MS: u64 = 1 << 47;
const MAX_LIMIT: usize = 100;
const MAX_ROW_IDS: usize = 4 * MAX_LIMIT;
const SEALED_BYTES: std::ops::RangeInclusive<usize> = 309..=1332;
const TENANT_CHARACTERS: std::ops::RangeInclusive<usize> = 1..=255;
const MALFORMED: &str = "is malformed, out of limits or not in its canonical encoding";

#[derive(Clone, Copy, PartialEq)]
pub struct Registration<'a> {
    pub registration_id: &'a Id,
    pub birth_era: u64,
    pub request: &'a Id,
    pub proof_key: &'a Id,
    /// Empty in a ledger row.
    pub sealed: &'a [u8],
}

#[derive(Clone, Copy, PartialEq)]
pub struct Proof<'a> {
    pub attempt_id: &'a Id,
    pub era: u64,
    pub signature: &'a [u8; 64],
}

/// A record with a hidden key is read as `shown` in `record.py` returns it, with `deleted_ms`.
pub struct Record<'a> {
    pub version: u64,
    pub era: u64,
    pub active: Option<Registration<'a>>,
    pub pending: Option<Registration<'a>>,
    pub attempts: Vec<&'a Id>,
    pub last_proof: Option<Proof<'a>>,
    pub locked: bool,
    extension: Option<Extension>,
    /// Only the formats of a hidden key and of an undone deletion have it.
    pub list_era: Option<u64>,
    /// If it is set, `active` is not active but hidden.
    pub deleted_ms: Option<u64>,
}

#[derive(Default, PartialEq)]
struct Extension {
    blocked_through: u64,
    latest: u64,
    guesses: u64,
    has_owner: bool,
}

pub struct LedgerRow<'a> {
    pub floor: u64,
    pub current: Option<Registration<'a>>,
    pub proved: Option<Proof<'a>>,
    pub ids: Vec<&'a Id>,
}

impl<'a> Record<'a> {
    pub fn parse(value: &'a [u8]) -> Result<Self, &'static str> {
        let record = Reader(value).record().ok_or(MALFORMED)?;
        record.check()?;
        if let Some(known) = &record.extension {
            let has_contents = record.list_era.is_some() || *known != Extension::default();
            let needed = record.active.is_some() && has_contents;
            require(needed, "is extended without need")?;
            let ordered = match known.guesses {
                0 => known.latest == 0,
                _ => known.latest > known.blocked_through,
            };
            let fits = ordered && known.guesses <= record.attempts.len() as u64;
            require(fits, "has sign-ins that do not fit its attempts")?;
        }
        Ok(record)
    }

    /// Whether it has any format but the first, which is the only one that `row_writer` knows.
    pub fn is_extended(&self) -> bool {
        self.extension.is_some()
    }

    fn check(&self) -> Result<(), &'static str> {
        require(self.version > self.era, "has no more versions than eras")?;
        require(
            self.pending.is_none_or(|p| p.birth_era <= self.era),
            "has a pending registration from a later era",
        )?;
        let Some(active) = self.active else {
            return require(
                self.attempts.is_empty() && self.last_proof.is_none(),
                "lists attempts or a proof without an active registration",
            );
        };
        require(!self.locked, "is locked and has an active registration")?;
        let list_era = self.list_era.unwrap_or(self.era);
        require(
            active.birth_era < list_era && list_era <= self.era,
            "has an active registration from its own era or a later one",
        )?;
        require(
            self.pending.map(|p| p.registration_id) != Some(active.registration_id),
            "has one registration both active and pending",
        )?;
        require(distinct(&self.attempts), "lists an attempt twice")?;
        let Some(last) = self.last_proof else {
            return Ok(());
        };
        require(
            last.era + 1 == list_era,
            "has a last proof that did not end the era before",
        )?;
        require(
            last.era > active.birth_era,
            "has a last proof from before its registration was active",
        )?;
        require(
            !self.attempts.contains(&last.attempt_id),
            "lists the attempt of its last proof",
        )
    }
}

impl<'a> LedgerRow<'a> {
    pub fn parse(value: &'a [u8]) -> Result<Self, &'static str> {
        let row = Reader(value).ledger_row().ok_or(MALFORMED)?;
        match row.current {
            None => require(
                row.proved.is_none() && row.ids.is_empty(),
                "keeps a proof or attempts without a current registration",
            ),
            Some(current) => require(
                row.floor == current.birth_era + 1,
                "has a floor other than its current registration's birth era + 1",
            ),
        }?;
        require(distinct(&row.ids), "lists an attempt twice")?;
        Ok(row)
    }
}

fn require(condition: bool, otherwise: &'static str) -> Result<(), &'static str> {
    condition.then_some(()).ok_or(otherwise)
}

fn distinct(ids: &[&Id]) -> bool {
    (1..ids.len()).all(|at| !ids[..at].contains(&ids[at]))
}

/// The unread bytes of msgpack, in which every number and length must have its shortest form.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn record(mut self) -> Option<Record<'a>> {
        let (fields, tag) = (self.array()?, self.counter()?);
        let mut record = Record {
            version: self.counter()?,
            era: self.counter()?,
            active: self.optional(5, Self::sealed_registration)?,
            pending: self.optional(5, Self::sealed_registration)?,
            attempts: self.ids(MAX_LIMIT)?,
            last_proof: self.optional(3, Self::last_proof)?,
            locked: self.boolean()?,
            extension: None,
            list_era: None,
            deleted_ms: None,
        };
        match (fields, tag) {
            (8, 1) => {}
            (10, 2) => record.extension = Some(self.extension()?),
            (9, 3) => self.hidden_key(&mut record)?,
            (11, 4) => {
                record.extension = Some(self.extension()?);
                record.list_era = Some(self.counter()?);
            }
            _ => return None,
        }
        self.0.is_empty().then_some(record)
    }

    fn last_proof(&mut self) -> Option<Proof<'a>> {
        Some(Proof {
            attempt_id: self.fixed()?,
            era: self.counter()?,
            signature: self.fixed()?,
        })
    }

    /// Moves the hidden key into the record's own fields, which must be empty.
    fn hidden_key(&mut self, record: &mut Record<'a>) -> Option<()> {
        let is_empty =
            record.active.is_none() && record.attempts.is_empty() && record.last_proof.is_none();
        self.array().filter(|&fields| fields == 6 && is_empty)?;
        record.active = Some(self.optional(5, Self::sealed_registration)??);
        record.attempts = self.ids(MAX_LIMIT)?;
        record.last_proof = self.optional(3, Self::last_proof)?;
        record.extension = Some(self.sign_ins()?);
        record.list_era = Some(self.counter()?);
        record.deleted_ms = Some(self.counter().filter(|&time| time < MAX_TIME_MS)?);
        Some(())
    }

    fn extension(&mut self) -> Option<Extension> {
        let sign_ins = self.sign_ins()?;
        Some(Extension {
            has_owner: self.optional(2, Self::owner)?.is_some(),
            ..sign_ins
        })
    }

    fn sign_ins(&mut self) -> Option<Extension> {
        self.array().filter(|&fields| fields == 3)?;
        Some(Extension {
            blocked_through: self.counter()?,
            latest: self.counter()?,
            guesses: self.counter()?,
            has_owner: false,
        })
    }

    fn owner(&mut self) -> Option<()> {
        let characters = self.text()?.chars().count();
        self.fixed::<16>()?;
        TENANT_CHARACTERS.contains(&characters).then_some(())
    }

    fn ledger_row(mut self) -> Option<LedgerRow<'a>> {
        if (self.array()?, self.counter()?) != (5, 1) {
            return None;
        }
        let row = LedgerRow {
            floor: self.counter()?,
            current: self.optional(4, Self::registration)?,
            proved: self.optional(3, |reader| {
                Some(Proof {
                    era: reader.counter()?,
                    attempt_id: reader.fixed()?,
                    signature: reader.fixed()?,
                })
            })?,
            ids: self.ids(MAX_ROW_IDS)?,
        };
        self.0.is_empty().then_some(row)
    }

    fn registration(&mut self) -> Option<Registration<'a>> {
        Some(Registration {
            registration_id: self.fixed()?,
            birth_era: self.counter()?,
            request: self.fixed()?,
            proof_key: self.fixed()?,
            sealed: &[],
        })
    }

    fn sealed_registration(&mut self) -> Option<Registration<'a>> {
        let (registration, sealed) = (self.registration()?, self.bytes()?);
        SEALED_BYTES
            .contains(&sealed.len())
            .then_some(Registration {
                sealed,
                ..registration
            })
    }

    fn ids(&mut self, most: usize) -> Option<Vec<&'a Id>> {
        let count = self.array().filter(|&count| count <= most)?;
        (0..count).map(|_| self.fixed()).collect()
    }

    /// Nil, or an array of so many `fields`.
    fn optional<T>(
        &mut self,
        fields: usize,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<Option<T>> {
        if let Some(rest) = self.0.strip_prefix(&[0xc0]) {
            self.0 = rest;
            return Some(None);
        }
        self.array().filter(|&found| found == fields)?;
        read(self).map(Some)
    }

    fn boolean(&mut self) -> Option<bool> {
        match self.number(1, 0)? {
            0xc2 => Some(false),
            0xc3 => Some(true),
            _ => None,
        }
    }

    fn counter(&mut self) -> Option<u64> {
        match self.number(1, 0)? {
            small @ ..=0x7f => Some(small),
            0xcc => self.number(1, 1 << 7),
            0xcd => self.number(2, 1 << 8),
            0xce => self.number(4, 1 << 16),
            0xcf => self.number(8, 1 << 32).filter(|&n| n < MAX_COUNTER),
            _ => None,
        }
    }

    fn array(&mut self) -> Option<usize> {
        match self.number(1, 0)? {
            short @ 0x90..=0x9f => Some(short as usize - 0x90),
            0xdc => Some(self.number(2, 16)? as usize),
            _ => None,
        }
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = match self.number(1, 0)? {
            short @ 0xa0..=0xbf => short - 0xa0,
            0xd9 => self.number(1, 32)?,
            0xda => self.number(2, 1 << 8)?,
            _ => return None,
        };
        std::str::from_utf8(self.take(length as usize)?).ok()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = match self.number(1, 0)? {
            0xc4 => self.number(1, 0)?,
            0xc5 => self.number(2, 1 << 8)?,
            _ => return None,
        };
        self.take(length as usize)
    }

    fn fixed<const N: usize>(&mut self) -> Option<&'a [u8; N]> {
        self.bytes()?.try_into().ok()
    }

    /// A big-endian number; one below `least` would have a shorter form.
    fn number(&mut self, width: usize, least: u64) -> Option<u64> {
        let bytes = self.take(width)?.iter();
        Some(bytes.fold(0, |n, byte| n << 8 | u64::from(*byte))).filter(|&n| n >= least)
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }
}
