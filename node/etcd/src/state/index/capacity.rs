//! Sizes the tree's vectors to the allocator's size classes, of which there are four per doubling.
//! A vector then wastes at most a quarter of its length, instead of all of it.

/// The size of the allocation that holds `bytes`.
pub(super) const fn size_class(bytes: usize) -> usize {
    let step = bytes.next_power_of_two() / 8;
    bytes.next_multiple_of(if step < 16 { 16 } else { step })
}

const fn capacity_for<T>(len: usize) -> usize {
    size_class(len * size_of::<T>()) / size_of::<T>()
}

/// Makes space for `additional` more items.
pub(super) fn reserve<T>(items: &mut Vec<T>, additional: usize) {
    let len = items.len() + additional;
    if len > items.capacity() {
        items.reserve_exact(capacity_for::<T>(len) - items.len());
    }
}

/// Frees the space of removed items.
pub(super) fn fit<T>(items: &mut Vec<T>) {
    items.shrink_to(capacity_for::<T>(items.len()));
}

#[cfg(test)]
pub(super) const fn allocated<T>(items: &Vec<T>) -> usize {
    size_class(items.capacity() * size_of::<T>())
}
