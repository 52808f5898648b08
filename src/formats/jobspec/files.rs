//! The interface for functions that read files, such as `file()`. This crate does not access files itself. The command line passes access
//! to the user's files, a server passes none.

use std::fmt::Debug;

/// A file system. Relative paths start at the user's current directory.
pub trait FileAccess: Debug {
    /// Reads a file.
    ///
    /// # Errors
    /// A text that explains why the file cannot be read.
    fn read(&self, path: &str) -> Result<Vec<u8>, String>;

    /// Whether `path` is a regular file.
    fn is_file(&self, path: &str) -> bool;

    /// Regular files below a directory, as relative paths with `/`, in any order.
    ///
    /// # Errors
    /// A text that explains why the directory cannot be read.
    fn files_below(&self, directory: &str) -> Result<Vec<String>, String>;

    /// Converts `path` to an absolute path.
    ///
    /// # Errors
    /// There is no current directory.
    fn absolute(&self, path: &str) -> Result<String, String>;

    /// The home directory of the user.
    fn home(&self) -> Option<String>;
}
