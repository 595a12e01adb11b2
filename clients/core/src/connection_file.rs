//! Reads the three kinds of connection file (docs/spec/connection-file.md): of one vault, of a
//! succession, and of ranges of accounts.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::bytes::ClusterId;
use crate::connection::{Connection, Vault};
use crate::error::{ErrorKind, Result, excerpt};
use crate::{json, pin_names};

const MAX_FILE_BYTES: usize = 1 << 20;
const MAX_RANGES: usize = 1024;

/// The argument of [`read_connection`].
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConnectionSource {
    /// The text of the connection file.
    pub text: String,
    /// The texts of the files that it names, by the paths of [`ConnectionReading::Missing`].
    pub files: Option<BTreeMap<String, String>>,
    /// The account's name; a file with ranges needs it, and calls compare it with their tokens.
    pub account: Option<String>,
    /// The platform checks the nodes' certificates, so no authority is read.
    #[serde(default)]
    pub platform_trust: bool,
}

/// The result of [`read_connection`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum ConnectionReading {
    /// Another file is needed: add it to the source, and read again.
    Missing {
        /// A relative path starts at the folder of the first file.
        path: String,
    },
    /// All files were read.
    Ready {
        /// For each [`Task`](crate::Task) of the account.
        connection: Box<Connection>,
    },
}

/// Finds the vaults of an account in a connection file.
///
/// # Errors
///
/// [`ErrorKind::ConnectionFile`], with a message that says what is wrong.
pub fn read_connection(source: ConnectionSource) -> Result<ConnectionReading> {
    match source.connection() {
        Ok(connection) => Ok(ConnectionReading::Ready {
            connection: Box::new(connection),
        }),
        Err(Stop::Missing(path)) => Ok(ConnectionReading::Missing { path }),
        Err(Stop::Malformed(cause)) => {
            Err(ErrorKind::ConnectionFile
                .error(format!("the connection file cannot be used: {cause}")))
        }
    }
}

/// Why the reading does not go on.
enum Stop {
    Missing(String),
    Malformed(String),
}

impl From<String> for Stop {
    fn from(cause: String) -> Self {
        Self::Malformed(cause)
    }
}

impl From<&str> for Stop {
    fn from(cause: &str) -> Self {
        Self::Malformed(cause.into())
    }
}

/// The fields that show which kind of file this is, and where its authority is.
#[derive(Deserialize)]
struct Outline {
    ranges: Option<IgnoredAny>,
    current: Option<IgnoredAny>,
    ca_file: Option<String>,
}

/// A succession, or with `start` a range. Each vault is a path or an object.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Vaults {
    start: Option<String>,
    current: Box<RawValue>,
    previous: Option<Box<RawValue>>,
    retired: Option<ClusterId>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ranges {
    ranges: Vec<Vaults>,
}

impl ConnectionSource {
    fn connection(&self) -> Result<Connection, Stop> {
        let outline: Outline = parse(&self.text)?;
        let connection = if outline.ranges.is_some() {
            self.vaults(self.range_of_account(parse::<Ranges>(&self.text)?.ranges)?)?
        } else if outline.current.is_some() {
            self.vaults(succession(parse(&self.text)?)?)?
        } else {
            let mut warnings = Vec::new();
            Connection {
                current: self.vault_in("", &self.text, &mut warnings)?,
                previous: None,
                retired: None,
                account: self.account.clone(),
                warnings,
            }
        };
        Ok(connection.checked()?)
    }

    fn vaults(&self, vaults: Vaults) -> Result<Connection, Stop> {
        let mut warnings = Vec::new();
        Ok(Connection {
            current: self.vault(&vaults.current, &mut warnings)?,
            previous: vaults
                .previous
                .map(|each| self.vault(&each, &mut warnings))
                .transpose()?,
            retired: vaults.retired,
            account: self.account.clone(),
            warnings,
        })
    }

    fn range_of_account(&self, mut ranges: Vec<Vaults>) -> Result<Vaults, Stop> {
        let starts = starts_of(&ranges)?;
        let position = match &self.account {
            Some(account) => {
                let hash = Sha256::digest(account);
                u16::from_be_bytes([hash[0], hash[1]])
            }
            None if ranges.len() == 1 => 0,
            None => return Err("it has ranges of accounts; give the account's name".into()),
        };
        ranges.truncate(starts.partition_point(|start| *start <= position));
        Ok(ranges.pop().ok_or("`ranges` is empty")?)
    }

    fn vault(&self, place: &RawValue, warnings: &mut Vec<String>) -> Result<Vault, Stop> {
        let Ok(path) = json::decode::<String>(place.get().as_bytes()) else {
            return self.vault_in("", place.get(), warnings);
        };
        let folder = path.rfind(['/', '\\']).map_or("", |end| &path[..=end]);
        self.vault_in(folder, self.file(&path)?, warnings)
            .map_err(|stop| match stop {
                Stop::Malformed(cause) => format!("{}: {cause}", excerpt(&path)).into(),
                missing @ Stop::Missing(_) => missing,
            })
    }

    fn vault_in(
        &self,
        folder: &str,
        text: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Vault, Stop> {
        let outline: Outline = parse(text)?;
        if outline.ranges.or(outline.current).is_some() {
            return Err("it names two vaults or more; give the file of one of them".into());
        }
        let mut vault: Vault = parse(text)?;
        vault.require_names()?;
        warnings.extend(pin_names::warnings(parse(text)?));
        vault.nfd_guess.get_or_insert(true);
        if self.platform_trust {
            vault.ca_pem = None;
        } else if vault.ca_pem.is_none() {
            let path = outline
                .ca_file
                .ok_or("it names no authority; add `ca_file` or `ca_pem`")?;
            let is_absolute = path.starts_with(['/', '\\']) || path.get(1..2) == Some(":");
            let folder = if is_absolute { "" } else { folder };
            vault.ca_pem = Some(self.file(&format!("{folder}{path}"))?.into());
        }
        Ok(vault)
    }

    fn file(&self, path: &str) -> Result<&str, Stop> {
        match self.files.as_ref().and_then(|files| files.get(path)) {
            Some(text) => Ok(text),
            None => Err(Stop::Missing(path.into())),
        }
    }
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Stop> {
    if text.len() > MAX_FILE_BYTES {
        return Err(format!("it has more than {MAX_FILE_BYTES} bytes").into());
    }
    let text = text.trim_start_matches('\u{FEFF}');
    if !text.trim_start().starts_with('{') {
        return Err("it is not a JSON object".into());
    }
    Ok(json::decode(text.as_bytes())?)
}

fn succession(vaults: Vaults) -> Result<Vaults, Stop> {
    if vaults.start.is_some() || (vaults.previous.is_none() && vaults.retired.is_none()) {
        return Err("beside `current` it needs either `previous` or `retired`".into());
    }
    Ok(vaults)
}

fn starts_of(ranges: &[Vaults]) -> Result<Vec<u16>, Stop> {
    if ranges.len() > MAX_RANGES {
        return Err(format!("it has more than {MAX_RANGES} ranges").into());
    }
    let mut starts: Vec<u16> = Vec::new();
    for (number, range) in ranges.iter().enumerate() {
        let digits = range.start.as_deref().unwrap_or_default();
        let start = u16::from_str_radix(digits, 16)
            .ok()
            .filter(|_| digits.len() == 4 && !digits.starts_with('+'));
        let rule = match (start, starts.last()) {
            (None, _) => "be four hexadecimal digits, such as \"8000\"",
            (Some(1..), None) => "be \"0000\", or some accounts have no vault",
            (Some(start), Some(last)) if start <= *last => {
                "be above the one before; sort the ranges"
            }
            (Some(start), _) => {
                starts.push(start);
                continue;
            }
        };
        return Err(format!("ranges[{number}].start must {rule}").into());
    }
    Ok(starts)
}
