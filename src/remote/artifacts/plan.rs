//! Interprets an artifact block: its source, the wanted part, and the destination.
//!
//! The parameters of a source's URL are options, too. Those that control the download are removed from the URL. The others are sent to the
//! server.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use reqwest::Url;

use crate::place::Content;
use crate::s3;
use pannier_model::artifact_checksum::ArtifactChecksum;
use pannier_model::artifact_source::{ArtifactSource, Getter};
use pannier_util::percent;

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub getter: Getter,
    pub url: Url,
    /// Options that only the getter uses, such as `ref` and `region`.
    pub options: BTreeMap<String, String>,
    pub checksum: Option<ArtifactChecksum>,
    pub content: Content,
    /// The part of an archive or repository to use; empty: all of it.
    pub directory: String,
    pub landing: Landing,
}

/// How the content is stored at the destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Landing {
    /// The destination is a directory that contains all files.
    Directory,
    /// The destination is a directory that contains one file with this name.
    Named(PathBuf),
    /// The destination is the file itself.
    File,
}

/// File extensions, by longest match first.
const ARCHIVES: [(&str, Content); 14] = [
    ("tar.bz2", Content::Tar),
    ("tar.gz", Content::Tar),
    ("tar.xz", Content::Tar),
    ("tar.zst", Content::Tar),
    ("tbz2", Content::Tar),
    ("tgz", Content::Tar),
    ("txz", Content::Tar),
    ("tzst", Content::Tar),
    ("tar", Content::Tar),
    ("zip", Content::Zip),
    ("bz2", Content::Compressed),
    ("gz", Content::Compressed),
    ("xz", Content::Compressed),
    ("zst", Content::Compressed),
];

pub const NO_DIRECTORY: &str = "mode \"dir\" is for archives and repositories: use \"any\" or \"file\" for a single file";

const GIT_OPTIONS: [&str; 3] = ["ref", "depth", "sshkey"];
const S3_OPTIONS: [&str; 6] = ["aws_access_key_id", "aws_access_key_secret", "aws_access_token", "aws_profile", "region", "version"];

/// Interprets a block. Errors describe what is wrong with it.
pub fn plan(source: &str, mode: &str, options: &BTreeMap<String, String>) -> Result<Plan, String> {
    let source = s3::with_protocol(source);
    let ArtifactSource { getter, url, mut directory } = ArtifactSource::parse(&source).map_err(|error| error.to_string())?;
    let help = if url.contains('@') { "; in a user name or password, write `#` as %23, `/` as %2F and `?` as %3F" } else { "" };
    let mut url = Url::parse(&url).map_err(|error| format!("its address is not valid: {error}{help}"))?;
    let mut parameters = Parameters::new(&url, options);
    let archive = parameters.take("archive");
    let checksum = parameters.take("checksum").map(|text| {
        ArtifactChecksum::parse(&text).or_else(|| ArtifactChecksum::of_digits(&text)).ok_or_else(|| {
            format!("the checksum {text:?} is not md5, sha1, sha256 or sha512, a colon, and 32, 40, 64 or 128 hexadecimal digits")
        })
    });
    let checksum = checksum.transpose()?;
    let filename = parameters.take("filename");
    let own = match getter {
        Getter::Git => &GIT_OPTIONS[..],
        Getter::S3 => &S3_OPTIONS[..],
        Getter::Http | Getter::File => &[],
    };
    let own = own.iter().filter_map(|name| Some(((*name).to_owned(), parameters.take(name)?))).collect();
    parameters.write(&mut url);

    let mut content = if getter == Getter::Git { Content::Tree } else { content_of(url.path(), archive.as_deref())? };
    if content == Content::Tree && checksum.is_some() {
        return Err("a repository has no checksum: name the commit with `ref`".to_owned());
    }
    if matches!(content, Content::File | Content::Compressed)
        && let Some(rest) = from_double_slash(&source)
    {
        // Only archives have directories, so the double slash is part of the URL.
        url.set_path(&format!("{}{rest}", url.path().trim_end_matches('/')));
        directory.clear();
        content = content_of(url.path(), archive.as_deref())?;
    }
    let landing = landing(mode, (getter, content), url.path(), filename.as_deref())?;
    Ok(Plan { getter, url, options: own, checksum, content, directory, landing })
}

/// The path of a source from its first double slash on.
fn from_double_slash(source: &str) -> Option<&str> {
    let address = source.split('?').next()?;
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    address.find("//").map(|start| &address[start..])
}

fn content_of(path: &str, archive: Option<&str>) -> Result<Content, String> {
    let by_name = || ARCHIVES.iter().find(|(ending, _)| path.strip_suffix(ending).is_some_and(|rest| rest.ends_with('.')));
    match archive {
        Some("false" | "FALSE" | "False" | "f" | "F" | "0") => Ok(Content::File),
        None | Some("" | "true" | "TRUE" | "True" | "t" | "T" | "1") => Ok(by_name().map_or(Content::File, |(_, content)| *content)),
        Some(name) => {
            let known = ARCHIVES.iter().find(|(ending, _)| *ending == name).map(|(_, content)| *content);
            known.ok_or_else(|| format!("archive = {name:?} is neither false nor an ending such as \"zip\" or \"tar.gz\""))
        }
    }
}

fn landing(mode: &str, (getter, content): (Getter, Content), path: &str, filename: Option<&str>) -> Result<Landing, String> {
    let is_one_file = matches!(content, Content::File | Content::Compressed);
    match (mode, is_one_file) {
        ("file", _) => Ok(Landing::File),
        (_, false) => Ok(Landing::Directory),
        // The source may be a directory. This is checked when it is opened.
        ("dir", true) if getter == Getter::File => Ok(Landing::Directory),
        ("dir", true) => Err(NO_DIRECTORY.to_owned()),
        (_, true) => {
            let last = percent::decode_lossy(path.rsplit('/').next().unwrap_or_default());
            let stem = if content == Content::Compressed { last.rsplit_once('.').map_or(&*last, |(stem, _)| stem) } else { &last };
            let name = Path::new(filename.unwrap_or(stem));
            if name.as_os_str().is_empty() {
                return Err("its URL names no file: set `filename` in `options`".to_owned());
            }
            let is_below = name.components().all(|component| matches!(component, Component::Normal(_)));
            let outside = || format!("the file name {name:?} leads out of the destination");
            is_below.then(|| Landing::Named(name.to_owned())).ok_or_else(outside)
        }
    }
}

/// The parameters of the URL and the options of the block.
struct Parameters {
    /// The parameters of the URL keep their exact text, since it may be signed.
    written: Vec<String>,
    options: BTreeMap<String, String>,
}

impl Parameters {
    fn new(url: &Url, options: &BTreeMap<String, String>) -> Self {
        Self { written: url.query().into_iter().flat_map(|query| query.split('&')).map(str::to_owned).collect(), options: options.clone() }
    }

    /// Removes a parameter and returns its value. The URL takes precedence.
    fn take(&mut self, name: &str) -> Option<String> {
        let value = |parameter: &String| {
            let (key, value) = form_urlencoded::parse(parameter.as_bytes()).next()?;
            (key == name).then(|| value.into_owned())
        };
        let found = self.written.iter().find_map(value);
        self.written.retain(|parameter| value(parameter).is_none());
        found.or(self.options.remove(name))
    }

    fn write(self, url: &mut Url) {
        url.set_query((!self.written.is_empty()).then(|| self.written.join("&")).as_deref());
        if !self.options.is_empty() {
            url.query_pairs_mut().extend_pairs(self.options);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(source: &str, mode: &str, options: &[(&str, &str)]) -> Result<Plan, String> {
        plan(source, mode, &options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn files_land_where_nomad_puts_them() {
        let named = |name: &str| Landing::Named(name.into());
        for (source, mode, options, content, landing) in [
            ("https://a.b/c/tool", "any", &[][..], Content::File, named("tool")),
            ("https://a.b/c/tool", "file", &[], Content::File, Landing::File),
            ("https://a.b/c%20d", "any", &[], Content::File, named("c d")),
            ("https://a.b/c/tool?filename=x", "any", &[], Content::File, named("x")),
            ("https://a.b/", "any", &[("filename", "x/y")], Content::File, named("x/y")),
            ("https://a.b/c.tar.gz", "any", &[], Content::Tar, Landing::Directory),
            ("https://a.b/c.tar.gz", "dir", &[], Content::Tar, Landing::Directory),
            ("https://a.b/c.zip", "file", &[], Content::Zip, Landing::File),
            ("https://a.b/c.jar", "any", &[], Content::File, named("c.jar")),
            ("https://a.b/targz", "any", &[], Content::File, named("targz")),
            ("https://a.b/c.sql.gz", "any", &[], Content::Compressed, named("c.sql")),
            ("https://a.b/c.sql.gz", "file", &[], Content::Compressed, Landing::File),
            ("https://a.b/c.zip", "any", &[("archive", "false")], Content::File, named("c.zip")),
            ("https://a.b/download?id=3", "any", &[("archive", "tgz")], Content::Tar, Landing::Directory),
            ("git::https://a.b/c.zip", "any", &[], Content::Tree, Landing::Directory),
        ] {
            let plan = planned(source, mode, options).unwrap();
            assert_eq!((plan.content, plan.landing), (content, landing), "{source} {mode} {options:?}");
        }
    }

    #[test]
    fn parameters_go_to_whom_they_are_for() {
        let plan = planned("https://a.b/c.zip//d?x=1&checksum=md5:00000000000000000000000000000000", "any", &[("y", "2 3")]).unwrap();
        assert_eq!((plan.url.as_str(), &*plan.directory), ("https://a.b/c.zip?x=1&y=2+3", "d"));
        assert!(plan.checksum.is_some());
        let plan = planned("git::https://a.b/c?ref=v1", "any", &[("depth", "1")]).unwrap();
        assert_eq!((plan.url.as_str(), plan.options.len()), ("https://a.b/c", 2));
        // A signed URL is not changed.
        assert_eq!(planned("https://a.b/c?x=a%2fb+c", "any", &[]).unwrap().url.as_str(), "https://a.b/c?x=a%2fb+c");
        let signed = "https://a.b/c?x=a%2fb%20c~&flag&y=1/2==";
        assert_eq!(planned(signed, "any", &[("archive", "false")]).unwrap().url.as_str(), signed);
        assert_eq!(planned(&format!("{signed}&filename=n"), "any", &[]).unwrap().url.as_str(), signed);
        let plan = planned("https://a.b//c///d.zip", "any", &[]).unwrap();
        assert_eq!((plan.url.as_str(), plan.content), ("https://a.b//c///d.zip", Content::Zip));
        assert_eq!(planned("https://a.b/c//d", "any", &[]).unwrap().url.as_str(), "https://a.b/c//d");
    }

    #[test]
    fn what_cannot_work_is_refused() {
        for (source, mode, options, reason) in [
            ("https://a.b/c", "dir", &[][..], "mode \"dir\""),
            ("https://a.b/", "any", &[], "names no file"),
            ("https://a.b/c?filename=../x", "any", &[], "leads out"),
            ("https://a.b/..%2fx", "any", &[], "leads out"),
            ("https://a.b/c?archive=rar", "any", &[], "rar"),
            ("https://a.b/c?checksum=sha256:ab", "any", &[], "checksum"),
            ("git::https://a.b/c", "any", &[("checksum", "md5:00000000000000000000000000000000")], "`ref`"),
            ("https://", "any", &[], "not valid"),
        ] {
            let refused = planned(source, mode, options).unwrap_err();
            assert!(refused.contains(reason), "{source}: {refused}");
        }
    }
}
