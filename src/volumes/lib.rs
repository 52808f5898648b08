//! The data of volumes on a node: directories, plugins and copies.
