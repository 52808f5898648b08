//! Platforms of images, and which of them a machine can run.
//!
//! Like Docker, a node prefers plain `amd64`, and then the highest supported of `v2` to `v4`. A push sends the first image of an archive
//! that fits a node.

use std::fmt;

use serde::Deserialize;

use crate::error::Cause;

/// As in an index or in an image's configuration, with Go's names. Each field may be missing or `null`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Document")]
pub struct Platform {
    os: String,
    architecture: String,
    /// Empty for the baseline of the architecture.
    variant: String,
}

#[derive(Deserialize)]
struct Document {
    os: Option<String>,
    architecture: Option<String>,
    variant: Option<String>,
}

impl From<Document> for Platform {
    fn from(Document { os, architecture, variant }: Document) -> Self {
        Self::new(&os.unwrap_or_default(), &architecture.unwrap_or_default(), &variant.unwrap_or_default())
    }
}

impl Platform {
    /// Converts other spellings to the usual ones.
    pub fn new(os: &str, architecture: &str, variant: &str) -> Self {
        let (architecture, variant) = (architecture.to_ascii_lowercase(), variant.to_ascii_lowercase());
        let (architecture, level) = match (architecture.as_str(), variant.trim_start_matches('v')) {
            ("amd64" | "x86_64" | "x86-64", "" | "1") => ("amd64", ""),
            ("x86_64" | "x86-64", level) => ("amd64", level),
            ("arm64" | "aarch64", "" | "8" | "8.0") => ("arm64", ""),
            ("aarch64", level) => ("arm64", level),
            ("arm", "") | ("armhf", _) => ("arm", "7"),
            ("armel", _) => ("arm", "6"),
            ("386" | "i386" | "x86", _) => ("386", ""),
            (architecture @ ("amd64" | "arm64" | "arm"), level) => (architecture, level),
            (architecture, _) => (architecture, ""),
        };
        let variant = if level.is_empty() { String::new() } else { format!("v{level}") };
        let os = if os.is_empty() { "linux".to_owned() } else { os.to_ascii_lowercase() };
        Self { os, architecture: architecture.to_owned(), variant }
    }

    /// Builders give this platform to attestations.
    pub fn is_unknown(&self) -> bool {
        self.os == "unknown"
    }

    /// Whether the kernel runs programs of this architecture with QEMU.
    fn is_emulated(&self) -> bool {
        let name = match self.architecture.as_str() {
            "amd64" => "x86_64",
            "arm64" => "aarch64",
            "386" => "i386",
            "loong64" => "loongarch64",
            name if name.bytes().all(|byte| byte.is_ascii_alphanumeric()) => name,
            _ => return false,
        };
        std::fs::read_to_string(format!("/proc/sys/fs/binfmt_misc/qemu-{name}")).is_ok_and(|state| state.starts_with("enabled"))
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if self.variant.is_empty() { Ok(()) } else { write!(f, "/{}", self.variant) }
    }
}

/// The platforms that a machine runs.
#[derive(Debug)]
pub struct Machine {
    /// The most capable one, for messages.
    own: Platform,
    /// The preferred one first.
    runs: Vec<Platform>,
}

impl Machine {
    pub fn host() -> Self {
        let architecture = match std::env::consts::ARCH {
            "powerpc64" => "ppc64le",
            "loongarch64" => "loong64",
            other => other,
        };
        Self::new(architecture, amd64_level())
    }

    /// Prefers plain amd64 to its variants, as Docker does: the nodes of a cluster then run the same image.
    pub fn new(architecture: &str, amd64_level: u8) -> Self {
        let linux = |architecture: &str, level: u8| Platform::new("linux", architecture, &format!("v{level}"));
        let plain = Platform::new("linux", architecture, "");
        let (own, others): (Platform, Vec<Platform>) = match plain.architecture.as_str() {
            "amd64" => {
                let levels = (2..=amd64_level).rev().map(|level| linux("amd64", level));
                (linux("amd64", amd64_level), levels.chain([linux("386", 1)]).collect())
            }
            "arm64" => (plain.clone(), (5..=8).rev().map(|level| linux("arm", level)).collect()),
            "arm" => (plain.clone(), (5..=6).rev().map(|level| linux("arm", level)).collect()),
            _ => (plain.clone(), Vec::new()),
        };
        Self { own, runs: [plain].into_iter().chain(others).collect() }
    }

    /// Lower is better. `None`: the machine does not run it. What names no processor may run anywhere, and comes last.
    pub fn rank(&self, platform: Option<&Platform>) -> Option<usize> {
        match platform {
            Some(platform) if !platform.architecture.is_empty() => self.runs.iter().position(|runs| runs == platform),
            _ => Some(self.runs.len()),
        }
    }

    /// The best of the variants of an image. Of equally good ones, the first is taken.
    pub fn select<'a, T>(&self, variants: &'a [T], platform: impl Fn(&'a T) -> Option<&'a Platform>) -> Result<&'a T, Cause> {
        let ranked = variants.iter().filter_map(|variant| Some((self.rank(platform(variant))?, variant)));
        let best = ranked.min_by_key(|(rank, _)| *rank).map(|(_, variant)| variant);
        best.ok_or_else(|| self.rejection(variants.iter().filter_map(&platform)))
    }

    /// Checks the platform in an image's configuration.
    pub fn check(&self, platform: &Platform) -> Result<(), Cause> {
        let runs = if platform.architecture == self.own.architecture {
            // Only the levels of amd64 are detected.
            platform.architecture != "amd64" || self.rank(Some(platform)).is_some()
        } else {
            self.rank(Some(platform)).is_some() || platform.is_emulated()
        };
        if runs { Ok(()) } else { Err(self.rejection([platform])) }
    }

    /// The error for an image that exists only for `offered`.
    pub fn rejection<'a>(&self, offered: impl IntoIterator<Item = &'a Platform>) -> Cause {
        let mut offered: Vec<String> = offered.into_iter().map(ToString::to_string).collect();
        offered.dedup();
        if offered.is_empty() {
            return Cause::Invalid("its index lists no image".to_owned());
        }
        Cause::Invalid(format!(
            "it is not made for {}, only for {}: build it for this processor, or constrain the job by `attr.cpu.arch`",
            self.own,
            offered.join(", ")
        ))
    }
}

/// The processor's level as the x86-64 psABI defines it.
#[cfg(target_arch = "x86_64")]
fn amd64_level() -> u8 {
    macro_rules! has {
        ($($feature:tt),+) => { $(std::arch::is_x86_feature_detected!($feature))&&+ };
    }
    let above_baseline = [
        has!("cmpxchg16b", "popcnt", "sse3", "sse4.1", "sse4.2", "ssse3"),
        has!("avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "lzcnt", "movbe", "xsave"),
        has!("avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"),
    ];
    above_baseline.into_iter().take_while(|has| *has).fold(1, |level, _| level + 1)
}

#[cfg(not(target_arch = "x86_64"))]
fn amd64_level() -> u8 {
    1
}
