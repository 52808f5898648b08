//! Compresses the API's document, which would add 750 kB to the program.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use flate2::Compression;
use flate2::read::DeflateEncoder;

const DOCUMENT: &str = "openapi/document.json";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={DOCUMENT}");
    let directory = PathBuf::from(std::env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("cargo has not set OUT_DIR"))?);
    let mut compressed = DeflateEncoder::new(File::open(DOCUMENT)?, Compression::best());
    io::copy(&mut compressed, &mut File::create(directory.join("document.deflate"))?).map(drop)
}
