//! Divides a budget so that only its largest holders give way.

/// The most that each holder may keep if all are to fit into `total`; none if they fit as they are.
pub fn largest_share(holdings: impl IntoIterator<Item = usize>, total: usize) -> Option<usize> {
    let mut holdings = Vec::from_iter(holdings);
    holdings.sort_unstable();
    let mut left = total;
    for (smaller, held) in holdings.iter().enumerate() {
        let share = left / (holdings.len() - smaller);
        if share < *held {
            return Some(share);
        }
        left -= held;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_large_holders_divide_what_the_small_ones_leave() {
        let shares = [1_410, 1_000, 110, 9].map(|total| largest_share([900, 10, 500], total));
        assert_eq!(shares, [None, Some(495), Some(50), Some(3)]);
    }
}
