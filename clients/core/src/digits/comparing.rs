//! Names the differences between typed digits and the right ones.

use super::{GROUP, listed, mistyped, place};
use crate::error::Error;

#[derive(Clone, Copy)]
enum Kind {
    Wrong,
    Swapped,
    Missing,
    Extra,
}

/// A typing error. `position` counts from 1 in the right key; 0 is before its first digit.
struct Mistake {
    kind: Kind,
    position: usize,
}

impl Mistake {
    fn is_at(&self, position: usize) -> bool {
        position == self.position.max(1)
            || matches!(self.kind, Kind::Swapped) && position == self.position + 1
    }

    fn describe(&self) -> String {
        let at = self.position;
        match self.kind {
            Kind::Wrong => format!("{} is wrong", place(at)),
            Kind::Swapped => format!("{} and {} are swapped", place(at), place(at + 1)),
            Kind::Missing => format!("{} is missing", place(at)),
            Kind::Extra if at == 0 => "one digit too many at the beginning".into(),
            Kind::Extra => format!("one digit too many after {}", place(at)),
        }
    }
}

/// The error for digits that are not the right ones.
pub(super) fn mistakes(typed: &[u8], right: &[u8]) -> Error {
    if let Some((message, groups)) = compare_groups(typed, right) {
        let in_groups = |position: &usize| groups.contains(&((position - 1) / GROUP));
        return mistyped(message, (1..=right.len()).filter(in_groups).collect());
    }
    let found = align(typed, right);
    let named = listed(found.iter().map(Mistake::describe).collect());
    let is_mistyped = |position: &usize| found.iter().any(|mistake| mistake.is_at(*position));
    mistyped(
        format!("the digits are not right: {named}"),
        (1..=right.len()).filter(is_mistyped).collect(),
    )
}

/// The message and the groups (from 0), if groups are in the wrong order, or one is missing or
/// too many.
fn compare_groups(typed: &[u8], right: &[u8]) -> Option<(String, Vec<usize>)> {
    let typed: Vec<&[u8]> = typed.chunks(GROUP).collect();
    let right: Vec<&[u8]> = right.chunks(GROUP).collect();
    let count = |groups: &[&[u8]], group| groups.iter().filter(|&&each| each == group).count();
    let is_as_often = |&group| count(&typed, group) == count(&right, group);
    if typed.len() == right.len() && right.iter().all(is_as_often) {
        let wrong: Vec<usize> = (0..right.len())
            .filter(|&at| typed[at] != right[at])
            .collect();
        let mut names: Vec<String> = wrong.iter().map(|at| (at + 1).to_string()).collect();
        let (last, others) = (names.pop()?, names.join(", "));
        let message =
            format!("the digits are right, but groups {others} and {last} are in the wrong order");
        return Some((message, wrong));
    }
    if let Some(at) = (0..right.len()).find(|&at| without(&right, at) == typed) {
        return Some((format!("group {} is missing", at + 1), vec![at]));
    }
    // The extra group can be incomplete only as the last one; then single digits are named.
    let is_extra = |&at: &usize| without(&typed, at) == right && typed[at].len() == GROUP;
    let before = (0..typed.len()).rfind(is_extra)?.saturating_sub(1);
    let message = format!("one group too many after group {}", before + 1);
    Some((message, vec![before]))
}

fn without<'a>(groups: &[&'a [u8]], at: usize) -> Vec<&'a [u8]> {
    [&groups[..at], &groups[at + 1..]].concat()
}

/// A cell of the alignment: the fewest errors, and the last step that led to it.
#[derive(Clone, Copy, Default)]
struct Cell {
    errors: usize,
    from: (usize, usize),
    kind: Option<Kind>,
}

/// The fewest errors that turn `right` into `typed` (optimal string alignment).
fn align(typed: &[u8], right: &[u8]) -> Vec<Mistake> {
    let same = |(a, b): &(&u8, &u8)| a == b;
    let start = typed.iter().zip(right).take_while(same).count();
    let (typed, right) = (&typed[start..], &right[start..]);
    let backwards = typed.iter().rev().zip(right.iter().rev());
    let end = backwards.take_while(same).count();
    let (typed, right) = (&typed[..typed.len() - end], &right[..right.len() - end]);

    let mut table = vec![vec![Cell::default(); typed.len() + 1]; right.len() + 1];
    for i in 0..=right.len() {
        for j in 0..=typed.len() {
            let ways = steps(&right[..i], &typed[..j]).into_iter();
            let cells = ways.map(|(from, kind)| Cell {
                errors: table[from.0][from.1].errors + usize::from(kind.is_some()),
                from,
                kind,
            });
            table[i][j] = cells.min_by_key(|cell| cell.errors).unwrap_or_default();
        }
    }

    let mut found = Vec::new();
    let (mut i, mut j) = (right.len(), typed.len());
    while (i, j) != (0, 0) {
        let cell = table[i][j];
        if let Some(kind) = cell.kind {
            let position = start + i - usize::from(matches!(kind, Kind::Swapped));
            found.insert(0, Mistake { kind, position });
        }
        (i, j) = cell.from;
    }
    found
}

/// The last steps by which `right` can have become `typed`: the lengths before it, and its error.
fn steps(right: &[u8], typed: &[u8]) -> Vec<((usize, usize), Option<Kind>)> {
    let (i, j) = (right.len(), typed.len());
    let mut steps = Vec::new();
    if let ([.., a], [.., b]) = (right, typed) {
        steps.push(((i - 1, j - 1), (a != b).then_some(Kind::Wrong)));
    }
    if matches!((right, typed), ([.., a, b], [.., c, d]) if (a, b) == (d, c)) {
        steps.push(((i - 2, j - 2), Some(Kind::Swapped)));
    }
    if i > 0 {
        steps.push(((i - 1, j), Some(Kind::Missing)));
    }
    if j > 0 {
        steps.push(((i, j - 1), Some(Kind::Extra)));
    }
    steps
}
