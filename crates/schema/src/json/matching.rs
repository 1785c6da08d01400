//! Maximum bipartite matching, which pairs the branches of two unions.

use std::collections::VecDeque;

/// The members of `0..left` that a maximum matching with `0..right` leaves without a partner.
///
/// `fits` is called sparingly: an unchanged list takes one call for each member.
pub(super) fn unmatched(
    left: usize,
    right: usize,
    mut fits: impl FnMut(usize, usize) -> Option<bool>,
) -> Option<Vec<usize>> {
    let mut partner_of_right = vec![None; right];
    let mut partner_of_left = vec![None; left];
    let mut unmatched = Vec::new();
    for start in 0..left {
        // A breadth-first search for a path that ends at a free member on the right.
        let mut reached_from = vec![None; right];
        let mut queue = VecDeque::from([start]);
        let mut free = None;
        'search: while let Some(from) = queue.pop_front() {
            for to in (0..right).map(|step| (from + step) % right) {
                if reached_from[to].is_none() && fits(from, to)? {
                    reached_from[to] = Some(from);
                    let Some(displaced) = partner_of_right[to] else {
                        free = Some(to);
                        break 'search;
                    };
                    queue.push_back(displaced);
                }
            }
        }
        if free.is_none() {
            unmatched.push(start);
        }
        while let Some((to, from)) = free.and_then(|to| Some((to, reached_from[to]?))) {
            partner_of_right[to] = Some(from);
            free = partner_of_left[from].replace(to);
        }
    }
    Some(unmatched)
}
