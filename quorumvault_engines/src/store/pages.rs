//! Reads single pages of an LMDB file and checks each in itself (I9).
//!
//! It uses neither LMDB nor a map, where a damaged or missing page can kill the process. The layout
//! is data version 1 (`mdb.c`: MDB_page, MDB_node, MDB_db, MDB_meta), 64-bit little-endian.

use std::cmp::Ordering;
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::Error;

pub const METAS: u64 = 2;
/// The offset of the number of its transaction in a meta page.
pub const META_TXN_AT: usize = 144;
pub const NO_PAGE: u64 = u64::MAX;
pub const MAX_DEPTH: u64 = 32;
pub const HEADER_BYTES: usize = 16;
const NODE_BYTES: usize = 8;
const TREE_BYTES: usize = 48;
const MIN_PAGE_BYTES: usize = 512;
const MAX_PAGE_BYTES: usize = 1 << 16;
const MAGIC: u64 = 0xBEEF_C0DE;
const VERSION: u64 = 1;

// Kinds of pages.
pub const BRANCH: u64 = 1;
pub const LEAF: u64 = 2;
const OVERFLOW: u64 = 4;
const META: u64 = 8;
// Flags of nodes in a leaf.
pub const BIG_DATA: u64 = 1;
pub const SUB_TREE: u64 = 2;
// A flag of trees.
const INTEGER_KEYS: u64 = 8;

pub fn damaged(page: u64, what: impl Display) -> Error {
    Error::Damaged(format!("page {page}: {what}"))
}

/// The number of `N` bytes at `at`, which the caller knows to be inside.
pub fn number<const N: usize>(data: &[u8], at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes[..N].copy_from_slice(&data[at..at + N]);
    u64::from_le_bytes(bytes)
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    pub branches: u64,
    pub leaves: u64,
    pub overflows: u64,
    pub entries: u64,
}

/// MDB_db: the root of one B+tree.
#[derive(Clone, Copy)]
pub struct Tree {
    pad: u64,
    flags: u64,
    pub depth: u64,
    pub counts: Counts,
    pub root: u64,
}

impl Tree {
    fn at(data: &[u8]) -> Self {
        Self {
            pad: number::<4>(data, 0),
            flags: number::<2>(data, 4),
            depth: number::<2>(data, 6),
            counts: Counts {
                branches: number::<8>(data, 8),
                leaves: number::<8>(data, 16),
                overflows: number::<8>(data, 24),
                entries: number::<8>(data, 32),
            },
            root: number::<8>(data, 40),
        }
    }

    /// None unless the bytes are a tree without options, as every table is.
    pub fn plain(data: &[u8]) -> Option<Self> {
        let tree = (data.len() == TREE_BYTES).then(|| Self::at(data))?;
        (tree.pad == 0 && tree.flags == 0).then_some(tree)
    }

    pub fn compare(&self, a: &[u8], b: &[u8]) -> Ordering {
        match self.flags {
            INTEGER_KEYS => a.iter().rev().cmp(b.iter().rev()),
            _ => a.cmp(b),
        }
    }
}

/// One of the two meta pages: the store as of one transaction.
pub struct Meta {
    pub txn: u64,
    pub last_page: u64,
    pub free: Tree,
    pub main: Tree,
}

pub struct Node<'a> {
    /// Of the first node of a branch, it is not used.
    pub key: &'a [u8],
    /// mn_lo, mn_hi and mn_flags: in a branch, the number of the child.
    pub head: u64,
    /// In a leaf: the value, or with `BIG_DATA` the number of its first page.
    pub data: &'a [u8],
}

impl<'a> Node<'a> {
    fn at(page: &'a [u8], offset: usize, kind: u64) -> Option<Self> {
        let (fields, rest) = page.get(offset..)?.split_at_checked(NODE_BYTES)?;
        let (key, data) = rest.split_at_checked(number::<2>(fields, 6) as usize)?;
        let head = number::<6>(fields, 0);
        let mut node = Self { key, head, data };
        node.data = match (kind, node.flags() & BIG_DATA) {
            (BRANCH, _) => &[],
            (_, BIG_DATA) => data.get(..8)?,
            _ => data.get(..node.value_bytes())?,
        };
        Some(node)
    }

    pub fn flags(&self) -> u64 {
        self.head >> 32
    }

    pub fn value_bytes(&self) -> usize {
        self.head as u32 as usize
    }
}

/// The nodes of a page of `tree` that must be of this `kind`: at least one, in order.
pub fn nodes<'a>(
    tree: &Tree,
    page: u64,
    data: &'a [u8],
    kind: u64,
) -> Result<Vec<Node<'a>>, Error> {
    check_header(page, data, kind)?;
    let [lower, upper] = [12, 14].map(|at| number::<2>(data, at) as usize);
    let unused_keys = usize::from(kind == BRANCH);
    if lower <= HEADER_BYTES + 2 * unused_keys
        || lower % 2 != 0
        || lower > upper
        || upper > data.len()
    {
        return Err(damaged(page, format!("invalid bounds {lower} and {upper}")));
    }
    let (offsets, _) = data[HEADER_BYTES..lower].as_chunks::<2>();
    let mut nodes = Vec::with_capacity(offsets.len());
    let mut spans = Vec::with_capacity(offsets.len());
    for offset in offsets.iter().map(|offset| number::<2>(offset, 0) as usize) {
        let outside = || damaged(page, format!("the node at {offset} is out of bounds"));
        let node = Node::at(data, offset, kind).ok_or_else(outside)?;
        let end = offset + NODE_BYTES + node.key.len() + node.data.len();
        spans.push((offset, end.next_multiple_of(2)));
        nodes.push(node);
    }
    spans.sort_unstable();
    let follows = |at, &(offset, end)| (offset == at).then_some(end);
    if spans.iter().try_fold(upper, follows) != Some(data.len()) {
        return Err(damaged(page, "its nodes overlap or leave a gap"));
    }
    if !nodes[unused_keys..].is_sorted_by(|a, b| tree.compare(a.key, b.key).is_lt()) {
        return Err(damaged(page, "its keys are out of order"));
    }
    Ok(nodes)
}

fn check_header(page: u64, data: &[u8], kind: u64) -> Result<(), Error> {
    match (number::<8>(data, 0), number::<2>(data, 10)) {
        (named, _) if named != page => Err(damaged(page, format!("its header names page {named}"))),
        (_, found) if found != kind => {
            Err(damaged(page, format!("it is of kind {found}, not {kind}")))
        }
        _ => Ok(()),
    }
}

/// A file that no process writes to.
pub struct PageFile {
    file: File,
    file_bytes: u64,
    /// LMDB takes the system's page size when it creates a file.
    pub page_bytes: usize,
}

impl PageFile {
    /// Returns the file with its newer and its older meta page.
    pub fn open(path: &Path) -> Result<(Self, Meta, Meta), Error> {
        let file = File::open(path)?;
        let mut pages = Self {
            file_bytes: file.metadata()?.len(),
            file,
            page_bytes: MIN_PAGE_BYTES,
        };
        let first = pages.meta(0)?;
        pages.page_bytes = first.free.pad as usize;
        let second = pages.meta(1)?;
        if second.free.pad != first.free.pad {
            return Err(damaged(1, "the two meta pages differ in their page size"));
        }
        let (newer, older) = if first.txn > second.txn {
            (first, second)
        } else {
            (second, first)
        };
        let (new, old) = (newer.txn, older.txn);
        if new - old != 1 && new != 0 {
            let what = format!("transactions {new} and {old} do not follow each other");
            return Err(damaged(old % METAS, what));
        }
        Ok((pages, newer, older))
    }

    fn meta(&self, page: u64) -> Result<Meta, Error> {
        let data = self.read(page, 1)?;
        let (magic, version) = (number::<4>(&data, 16), number::<4>(&data, 20));
        if check_header(page, &data, META).is_err() || (magic, version) != (MAGIC, VERSION) {
            return Err(damaged(page, "it is no meta page of this version"));
        }
        let (free, main) = (Tree::at(&data[40..]), Tree::plain(&data[88..136]));
        let (last_page, txn) = (number::<8>(&data, 136), number::<8>(&data, META_TXN_AT));
        let (Some(main), INTEGER_KEYS) = (main, free.flags) else {
            return Err(damaged(page, "its trees have unknown flags"));
        };
        let size = free.pad as usize;
        if !size.is_power_of_two() || !(MIN_PAGE_BYTES..=MAX_PAGE_BYTES).contains(&size) {
            return Err(damaged(page, format!("invalid page size {size}")));
        }
        if txn % METAS != page && txn != 0 {
            let what = format!("transaction {txn} belongs to the other meta page");
            return Err(damaged(page, what));
        }
        Ok(Meta {
            txn,
            last_page,
            free,
            main,
        })
    }

    pub fn pages(&self) -> u64 {
        self.file_bytes / self.page_bytes as u64
    }

    pub fn read(&self, first: u64, count: u64) -> Result<Vec<u8>, Error> {
        let mut data = Vec::new();
        self.read_into(first, count, &mut data)?;
        Ok(data)
    }

    pub fn read_into(&self, first: u64, count: u64, data: &mut Vec<u8>) -> Result<(), Error> {
        if first.saturating_add(count) > self.pages() {
            return Err(damaged(first.max(self.pages()), "the file ends before it"));
        }
        data.resize(count as usize * self.page_bytes, 0);
        Ok(self
            .file
            .read_exact_at(data, first * self.page_bytes as u64)?)
    }

    /// The number of pages in the overflow run that begins with `first`.
    pub fn overflow_pages(&self, first: u64) -> Result<u64, Error> {
        let data = self.read(first, 1)?;
        check_header(first, &data, OVERFLOW)?;
        Ok(number::<4>(&data, 12))
    }

    /// The short value under `key` of a table as of `meta`, found as LMDB finds it.
    pub fn look_up(&self, meta: &Meta, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let row = self.descend(&meta.main, table.as_bytes())?;
        match row.filter(|row| row.len() == TREE_BYTES) {
            Some(row) => self.descend(&Tree::at(&row), key),
            None => Ok(None),
        }
    }

    fn descend(&self, tree: &Tree, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let mut page = tree.root;
        if page == NO_PAGE {
            return Ok(None);
        }
        for _ in 0..MAX_DEPTH {
            let data = self.read(page, 1)?;
            if check_header(page, &data, BRANCH).is_err() {
                let nodes = nodes(tree, page, &data, LEAF)?;
                let found = nodes
                    .iter()
                    .find(|node| node.key == key && node.flags() & BIG_DATA == 0);
                return Ok(found.map(|node| node.data.to_vec()));
            }
            let nodes = nodes(tree, page, &data, BRANCH)?;
            page = nodes[nodes[1..].partition_point(|node| node.key <= key)].head;
        }
        Err(damaged(page, "its tree is too deep"))
    }
}
