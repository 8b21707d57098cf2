//! A resource that all users share, and that no single user can exhaust.

use alloc::collections::BTreeMap;

/// Why a [`Pool`] refused a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exhausted {
    /// The rest is reserved for other users.
    Share,
    /// Too little is free.
    Pool,
}

/// A number of streams, bytes or connections.
///
/// A user may hold three quarters of what the other users leave, so two careless users still leave
/// room for a third. A user who holds nothing may take whatever is free.
#[derive(Clone, Debug)]
pub struct Pool<K> {
    capacity: u64,
    used: u64,
    /// Has no zero entries.
    held: BTreeMap<K, u64>,
    refusals: u64,
}

const fn three_quarters(amount: u64) -> u64 {
    amount - amount / 4
}

impl<K: Ord + Clone> Pool<K> {
    /// Creates a pool of which nothing is held.
    #[must_use]
    pub const fn new(capacity: u64) -> Self {
        Self {
            capacity,
            used: 0,
            held: BTreeMap::new(),
            refusals: 0,
        }
    }

    /// Returns the most that all users together may hold.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Changes the capacity. Users keep what they hold.
    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Returns what all users hold, which can exceed the capacity after [`Self::take`].
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used
    }

    /// Returns what one user holds.
    #[must_use]
    pub fn held(&self, user: &K) -> u64 {
        self.held.get(user).copied().unwrap_or(0)
    }

    /// Returns the share of a user who is alone. Clamp larger requests to this, so that they can run.
    #[must_use]
    pub fn user_max(&self) -> u64 {
        three_quarters(self.capacity)
    }

    /// Returns the most that [`Self::try_take`] would grant now.
    #[must_use]
    pub fn available(&self, user: &K) -> u64 {
        match self.held(user) {
            0 => self.free(),
            held => three_quarters(self.free() + held).saturating_sub(held),
        }
    }

    fn free(&self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }

    /// Takes `amount` for a user.
    ///
    /// # Errors
    /// Fails if less than that is [available](Self::available).
    pub fn try_take(&mut self, user: &K, amount: u64) -> Result<(), Exhausted> {
        // Until the pool is three quarters full, nobody can be over their share.
        if self.used.saturating_add(amount) <= self.user_max() || amount <= self.available(user) {
            self.take(user, amount);
            return Ok(());
        }
        self.refusals += 1;
        Err(match amount <= self.free() {
            true => Exhausted::Share,
            false => Exhausted::Pool,
        })
    }

    /// Takes `amount` regardless of the limits, for work that is never refused.
    pub fn take(&mut self, user: &K, amount: u64) {
        self.used += amount;
        if let Some(held) = self.held.get_mut(user) {
            *held += amount;
        } else if amount > 0 {
            self.held.insert(user.clone(), amount);
        }
    }

    /// Gives back part or all of what a user has taken.
    pub fn release(&mut self, user: &K, amount: u64) {
        debug_assert!(amount <= self.held(user), "released more than was taken");
        match self.held.get_mut(user) {
            Some(held) if *held > amount => {
                *held -= amount;
                self.used -= amount;
            }
            _ => self.used -= self.held.remove(user).unwrap_or(0),
        }
    }

    /// Returns the users who hold anything, with their amounts.
    pub fn holders(&self) -> impl Iterator<Item = (&K, u64)> {
        self.held.iter().map(|(user, held)| (user, *held))
    }

    /// Returns the user who holds the most. This looks at every holder.
    #[must_use]
    pub fn largest_holder(&self) -> Option<(&K, u64)> {
        self.holders().max_by_key(|(_, held)| *held)
    }

    /// Returns how often [`Self::try_take`] has failed.
    #[must_use]
    pub fn refusals(&self) -> u64 {
        self.refusals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_careless_user_leaves_room_for_another() {
        let mut pool = Pool::new(256);
        for (user, share) in [("ann", 192), ("bob", 48), ("eve", 12)] {
            while pool.try_take(&user, 1).is_ok() {}
            assert_eq!(pool.held(&user), share);
            assert_eq!(pool.try_take(&user, 1), Err(Exhausted::Share));
        }
        assert_eq!(pool.try_take(&"joe", 5), Err(Exhausted::Pool));
        assert_eq!(pool.try_take(&"joe", 4), Ok(()));
        assert_eq!(pool.largest_holder(), Some((&"ann", 192)));
    }

    #[test]
    fn overdrawn_pool_grants_nothing_until_it_is_repaid() {
        let mut pool = Pool::new(8);
        pool.take(&"ann", 20);
        assert_eq!((pool.available(&"ann"), pool.available(&"bob")), (0, 0));
        pool.release(&"ann", 15);
        assert_eq!((pool.available(&"ann"), pool.available(&"bob")), (1, 3));
        pool.release(&"ann", 5);
        assert_eq!((pool.used(), pool.largest_holder()), (0, None));
    }
}
