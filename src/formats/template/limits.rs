//! Limits for one run. Templates come from users but run inside the agent, which other jobs depend on.

/// Levels of nested blocks, parentheses and template calls. Each level uses stack space.
pub(crate) const NESTING: usize = 100;

/// Size of the rendered text, and of a single value, in bytes.
pub(crate) const SIZE: usize = 16 << 20;

/// Levels of nested lists and maps in a value.
pub(crate) const VALUE_DEPTH: usize = 100;

/// Steps of one run. Each operand counts as one step, and so do every `STEP_BYTES` bytes that a function reads or creates. The limit is
/// reached after about a second.
pub(crate) const STEPS: usize = 10_000_000;
pub(crate) const STEP_BYTES: usize = 32;
