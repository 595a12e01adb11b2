//! Checks how the pages of an LMDB file fit together, so that damage cannot mislead LMDB (I9).
//!
//! MACs and sums protect the values. They do not show that LMDB will find an existing key, or that
//! it will not reuse a page that is in use. So keys must lie between the separators above them, the
//! counts of a tree must be right, and each page must belong exactly once to a tree or to the free
//! list. Free pages, gaps and padding are not checked.

use std::borrow::Cow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::Error;
use super::pages::{
    self, BIG_DATA, BRANCH, Counts, HEADER_BYTES, LEAF, MAX_DEPTH, METAS, Meta, NO_PAGE, Node,
    PageFile, SUB_TREE, Tree, damaged, number,
};

/// The last pages may be missing: LMDB never writes one that was taken and freed at once.
const SPARE_PAGES: u64 = 1024;

/// A key, and the bytes stored under it.
pub type LeafRow<'a> = (&'a [u8], Cow<'a, [u8]>);

/// What the branch pages of a tree say. With it, the leaves can be checked in any order.
pub struct Outline {
    tree: Tree,
    /// The page that refers to the root.
    by: u64,
    /// The flags that each row must have.
    row_flags: u64,
    /// The pages of the leaves, in the order of their keys.
    pub leaves: Vec<u64>,
    /// The keys between the leaves, joined; the one after leaf `n` is at `ends[n]..ends[n + 1]`.
    separators: Vec<u8>,
    ends: Vec<usize>,
    found: Mutex<Counts>,
}

impl Outline {
    fn separator_after(&self, leaf: usize) -> Option<&[u8]> {
        Some(&self.separators[self.ends[leaf]..*self.ends.get(leaf + 1)?])
    }

    /// Call it after every leaf was checked.
    pub fn check_counts(&self) -> Result<(), Error> {
        let (found, stored) = (*self.found.lock()?, self.tree.counts);
        if found != stored {
            return Err(damaged(
                self.by,
                format!("a tree has {found:?}, not {stored:?}"),
            ));
        }
        Ok(())
    }
}

/// The trees of one meta page.
pub struct Trees<'a> {
    file: &'a PageFile,
    meta: &'a Meta,
    /// For each page, whether something refers to it.
    taken: Vec<AtomicBool>,
}

impl<'a> Trees<'a> {
    pub fn new(file: &'a PageFile, meta: &'a Meta) -> Result<Self, Error> {
        if !(METAS - 1..2 * file.pages() + SPARE_PAGES).contains(&meta.last_page) {
            return Err(damaged(meta.txn % METAS, "invalid number of its last page"));
        }
        let taken = (0..=meta.last_page)
            .map(|page| (page < METAS).into())
            .collect();
        Ok(Self { file, meta, taken })
    }

    /// Checks all but the leaves of the tables; returns name and outline of each table.
    pub fn tables(&self) -> Result<Vec<(Vec<u8>, Outline)>, Error> {
        let (by, mut tables) = (self.meta.txn % METAS, Vec::new());
        let free = self.outline(self.meta.free, by, 0)?;
        self.each_row(&free, |page, (txn, list)| self.free_pages(page, txn, &list))?;
        let main = self.outline(self.meta.main, by, SUB_TREE)?;
        self.each_row(&main, |page, (name, value)| {
            let tree =
                Tree::plain(&value).ok_or_else(|| damaged(page, "invalid row for a table"))?;
            tables.push((name.to_vec(), self.outline(tree, page, 0)?));
            Ok(())
        })?;
        Ok(tables)
    }

    /// Checks the `data` of one leaf, once, and adds its rows to `rows`.
    pub fn leaf<'d>(
        &self,
        outline: &Outline,
        leaf: usize,
        data: &'d [u8],
        rows: &mut Vec<LeafRow<'d>>,
    ) -> Result<(), Error> {
        let (tree, page) = (&outline.tree, outline.leaves[leaf]);
        let nodes = pages::nodes(tree, page, data, LEAF)?;
        // No leaf is empty, so this also shows that the separators of all levels are in order.
        let low = leaf.checked_sub(1).and_then(|n| outline.separator_after(n));
        let high = outline.separator_after(leaf);
        if low.is_some_and(|low| tree.compare(nodes[0].key, low).is_lt())
            || high.is_some_and(|high| tree.compare(nodes[nodes.len() - 1].key, high).is_ge())
        {
            return Err(damaged(page, "its keys are not those that its branch says"));
        }
        for node in &nodes {
            let value = match node.flags() ^ outline.row_flags {
                0 => node.data.into(),
                BIG_DATA => self.long_value(outline, page, node)?.into(),
                _ => return Err(damaged(page, "a row has unknown flags")),
            };
            rows.push((node.key, value));
        }
        let mut found = outline.found.lock()?;
        found.leaves += 1;
        found.entries += nodes.len() as u64;
        Ok(())
    }

    /// Call it after every leaf was checked.
    pub fn check_no_page_is_lost(&self) -> Result<(), Error> {
        match self.taken.iter().position(|taken| !taken.load(Relaxed)) {
            Some(page) => Err(damaged(
                page as u64,
                "no tree contains it, nor does the free list",
            )),
            None => Ok(()),
        }
    }

    /// Notes that page `by` refers to `page`; no other page may.
    fn take(&self, page: u64, by: u64) -> Result<(), Error> {
        let what = match self.taken.get(page as usize) {
            None => "does not exist",
            Some(taken) if taken.swap(true, Relaxed) => "is used twice",
            Some(_) => return Ok(()),
        };
        Err(damaged(
            by,
            format!("it refers to page {page}, which {what}"),
        ))
    }

    fn outline(&self, tree: Tree, by: u64, row_flags: u64) -> Result<Outline, Error> {
        let mut outline = Outline {
            tree,
            by,
            row_flags,
            leaves: Vec::new(),
            separators: Vec::new(),
            ends: vec![0],
            found: Mutex::default(),
        };
        match (tree.root, tree.depth) {
            (NO_PAGE, 0) => {}
            (root, depth @ 1..=MAX_DEPTH) => self.descend(&mut outline, root, by, depth)?,
            (_, depth) => return Err(damaged(by, format!("a tree has depth {depth}"))),
        }
        Ok(outline)
    }

    fn descend(&self, outline: &mut Outline, page: u64, by: u64, depth: u64) -> Result<(), Error> {
        self.take(page, by)?;
        if depth == 1 {
            outline.leaves.push(page);
            return Ok(());
        }
        outline.found.get_mut()?.branches += 1;
        let data = self.file.read(page, 1)?;
        let nodes = pages::nodes(&outline.tree, page, &data, BRANCH)?;
        for (position, node) in nodes.iter().enumerate() {
            if position > 0 {
                outline.separators.extend_from_slice(node.key);
                outline.ends.push(outline.separators.len());
            }
            self.descend(outline, node.head, page, depth - 1)?;
        }
        Ok(())
    }

    fn each_row(
        &self,
        outline: &Outline,
        mut visit: impl FnMut(u64, LeafRow) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for (leaf, &page) in outline.leaves.iter().enumerate() {
            let (data, mut rows) = (self.file.read(page, 1)?, Vec::new());
            self.leaf(outline, leaf, &data, &mut rows)?;
            rows.into_iter().try_for_each(|row| visit(page, row))?;
        }
        outline.check_counts()
    }

    fn long_value(&self, outline: &Outline, by: u64, node: &Node) -> Result<Vec<u8>, Error> {
        let (first, end) = (number::<8>(node.data, 0), HEADER_BYTES + node.value_bytes());
        // A value that became shorter within one transaction keeps all its pages.
        let count = self.file.overflow_pages(first)?;
        if count < end.div_ceil(self.file.page_bytes) as u64 {
            return Err(damaged(first, "it has too few pages for its value"));
        }
        (first..first + count).try_for_each(|page| self.take(page, by))?;
        outline.found.lock()?.overflows += count;
        Ok(self.file.read(first, count)?[HEADER_BYTES..end].to_vec())
    }

    /// A row of the free list: a transaction, and how many and which pages it freed, descending.
    fn free_pages(&self, by: u64, txn: &[u8], list: &[u8]) -> Result<(), Error> {
        let (numbers, _) = list.as_chunks();
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        let valid = txn.len() == 8
            && (1..=self.meta.txn).contains(&number::<8>(txn, 0))
            && list.len() == 8 * numbers.len()
            && numbers.split_first().is_some_and(|(&count, freed)| {
                count == freed.len() as u64 && freed.is_sorted_by(|a, b| a > b)
            });
        if !valid {
            return Err(damaged(by, "invalid row in the free list"));
        }
        numbers[1..]
            .iter()
            .try_for_each(|&page| self.take(page, by))
    }
}
