//! Generates the keys within one or two typing errors of what was typed.

use super::{DIGITS, Digits, GROUP, GROUPS, GROUPS_IN_LINE, HEX, UNREADABLE};
use crate::key::Key;

/// Undoes one typing error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edit {
    /// Puts a digit in place of an unreadable one.
    Fill,
    Replace,
    Swap,
    Insert,
    InsertGroup,
    Remove,
}

type Accept<'a> = &'a dyn Fn(&[u8]) -> Option<Key>;

/// Keys that have all these groups: in another order, or without one that was typed twice.
pub(super) fn other_groups(typed: &[u8]) -> Vec<Digits> {
    let mut orders: Vec<Vec<usize>> = Vec::new();
    if typed.len() == DIGITS + GROUP {
        orders.extend((0..=GROUPS).map(|at| (0..=GROUPS).filter(|&each| each != at).collect()));
    } else if typed.len() == DIGITS {
        for a in 0..GROUPS {
            for b in 0..a {
                let mut order: Vec<usize> = (0..GROUPS).collect();
                order.swap(a, b);
                orders.push(order);
            }
        }
        orders.extend(orders_of_lines(&[]));
        let by_columns = |at| at % GROUPS_IN_LINE * GROUPS_IN_LINE + at / GROUPS_IN_LINE;
        orders.push((0..GROUPS).map(by_columns).collect());
    }
    let arranged = |order: &Vec<usize>| {
        let groups = order.iter().map(|at| &typed[at * GROUP..][..GROUP]);
        groups.collect::<Vec<_>>().concat().into()
    };
    orders.iter().map(arranged).collect()
}

/// The orders of the groups that begin like this, and keep each line together.
fn orders_of_lines(begin: &[usize]) -> Vec<Vec<usize>> {
    if begin.len() == GROUPS {
        return vec![begin.to_vec()];
    }
    let mut orders = Vec::new();
    for first in (0..GROUPS).step_by(GROUPS_IN_LINE) {
        if !begin.contains(&first) {
            let mut longer = begin.to_vec();
            longer.extend(first..first + GROUPS_IN_LINE);
            orders.extend(orders_of_lines(&longer));
        }
    }
    orders
}

/// The first key that is accepted and differs by one or two typing errors. Likely ones come first.
pub(super) fn find(typed: &[u8], accept: Accept) -> Option<Key> {
    use Edit::{Fill, Insert, InsertGroup, Remove, Replace, Swap};
    let unreadable = typed.iter().filter(|&&digit| digit == UNREADABLE).count();
    let plans: &[&[Edit]] = match (typed.len(), unreadable) {
        (60, 0) => &[&[InsertGroup]],
        (62, 0) => &[&[Insert, Insert]],
        (63, 0) => &[&[Insert]],
        (63, 1) => &[&[Fill, Insert]],
        (64, 0) => &[&[Replace], &[Swap], &[Remove, Insert], &[Replace, Replace]],
        (64, 1) => &[&[Fill], &[Fill, Replace]],
        (64, 2) => &[&[Fill, Fill]],
        (64, 3) => &[&[Fill, Fill, Fill]],
        (65, 0) => &[&[Remove], &[Remove, Swap], &[Remove, Replace]],
        (65, 1) => &[&[Fill, Remove], &[Fill, Remove, Swap]],
        (66, 0) => &[&[Remove, Remove]],
        _ => &[],
    };
    plans.iter().find_map(|plan| search(typed, plan, 0, accept))
}

/// Tries the first edit of the plan at every place from `from` on, and the others after it.
fn search(digits: &[u8], plan: &[Edit], from: usize, accept: Accept) -> Option<Key> {
    let Some((&edit, rest)) = plan.split_first() else {
        return accept(digits);
    };
    (from..=digits.len()).find_map(|at| {
        // Two edits of one kind give the same in either order.
        let next = if rest.first() == Some(&edit) { at } else { 0 };
        let put = |removed: usize, new: &[u8]| {
            let edited = Digits::new([&digits[..at], new, &digits[at + removed..]].concat());
            search(&edited, rest, next, accept)
        };
        match (edit, &digits[at..]) {
            (Edit::Fill, [UNREADABLE, ..]) => HEX.iter().find_map(|&new| put(1, &[new])),
            (Edit::Replace, [old, ..]) => {
                let mut others = HEX.iter().filter(|&new| new != old);
                others.find_map(|&new| put(1, &[new]))
            }
            (Edit::Swap, &[a, b, ..]) => put(2, &[b, a]),
            (Edit::Insert, _) => HEX.iter().find_map(|&new| put(0, &[new])),
            (Edit::InsertGroup, _) if at % GROUP == 0 => {
                (0..=u16::MAX).find_map(|group| put(0, format!("{group:04x}").as_bytes()))
            }
            (Edit::Remove, [_, ..]) => put(1, &[]),
            _ => None,
        }
    })
}
