//! Counts the rows that the lists of the state yield, so that tests can find work that grows with the state.
//!
//! Only builds with the helpers for tests have the counter. A lookup by key does not count.

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static VISITED_ROWS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts one row. A list calls this through [`Iterator::inspect`], before it filters its rows.
#[inline]
pub(crate) fn note<Row>(_row: &Row) {
    #[cfg(any(test, feature = "testing"))]
    VISITED_ROWS.set(VISITED_ROWS.get() + 1);
}

#[cfg(any(test, feature = "testing"))]
impl crate::State {
    /// The number of rows that this thread has visited so far, in any state.
    pub fn visited_rows() -> u64 {
        VISITED_ROWS.get()
    }
}
