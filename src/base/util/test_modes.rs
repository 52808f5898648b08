//! Lets a test program stand in for the agent's program, which starts itself again in modes such as the shim.
//!
//! Separate helper programs would break `cargo install --git`: it refuses a repository in which several packages have programs.

/// Calls `$mode`, a `fn() -> Option<u8>`, before the test harness starts. The process ends with the exit code if there is one. Otherwise
/// the tests run.
#[macro_export]
macro_rules! test_modes {
    ($mode:path) => {
        #[allow(unsafe_code)] // The linker cannot check the type of a section's content.
        #[allow(clippy::disallowed_methods)] // `main` has not started, so nothing needs to be dropped.
        const _: () = {
            // SAFETY: the C runtime calls the entries of this section as functions of this type, once, on the main thread.
            #[used]
            #[unsafe(link_section = ".init_array")]
            static START: extern "C" fn() = start;

            extern "C" fn start() {
                if let Some(code) = $mode() {
                    std::process::exit(code.into());
                }
            }
        };
    };
}
