//! Reads the text of a policy, in HCL or JSON. Stored policies are kept as text, so a text that was once accepted must stay valid.

use std::ops::Range;

use super::rules::{Grant, Kind, Rule};
use super::vocabulary::Vocabulary;
use pannier_config::tree::{Member, Node, Value};
use pannier_config::{ConfigText, Diagnostic};
use pannier_util::suggest;

/// The largest text of a policy, in bytes.
const MAX_TEXT: usize = 256 << 10;

const BLOCKS: [(&str, Kind); 9] = [
    ("namespace", Kind::Namespace),
    ("node_pool", Kind::NodePool),
    ("host_volume", Kind::HostVolume),
    ("node", Kind::Node),
    ("agent", Kind::Agent),
    ("operator", Kind::Operator),
    ("quota", Kind::Quota),
    ("plugin", Kind::Unused),
    ("sentinel", Kind::Unused),
];

/// The rules of one policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    pub(super) rules: Vec<Rule>,
}

/// Why a text is no policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("{}", .0.render(false).trim_end())]
    Invalid(Box<Diagnostic>),
    #[error("the policy has no rules: add one, such as `namespace \"default\" {{ policy = \"read\" }}`")]
    Empty,
    #[error("the policy is larger than {} kB: split it into several", MAX_TEXT >> 10)]
    TooLarge,
}

impl Policy {
    /// `name` stands for the text in errors.
    ///
    /// # Errors
    /// The first problem of the text.
    pub fn parse(text: &str, name: &str) -> Result<Self, PolicyError> {
        if text.len() > MAX_TEXT {
            return Err(PolicyError::TooLarge);
        }
        let first = |problems: Vec<Diagnostic>| problems.into_iter().next().map_or(PolicyError::Empty, invalid);
        let text = ConfigText::read(text, name).map_err(first)?;
        let mut reader = Reader { text: &text, rules: Vec::new() };
        reader.policy()?;
        if reader.rules.is_empty() { Err(PolicyError::Empty) } else { Ok(Self { rules: reader.rules }) }
    }
}

fn invalid(problem: Diagnostic) -> PolicyError {
    PolicyError::Invalid(Box::new(problem))
}

/// A block with its label.
struct Block<'a> {
    label: &'a str,
    place: &'a Range<usize>,
    members: Vec<&'a Member>,
}

struct Reader<'a> {
    text: &'a ConfigText,
    rules: Vec<Rule>,
}

impl<'a> Reader<'a> {
    fn policy(&mut self) -> Result<(), PolicyError> {
        let mut seen = Vec::new();
        for member in self.members(self.text.root())? {
            let Some((_, kind)) = BLOCKS.iter().find(|(name, _)| *name == member.key) else {
                return Err(self.unknown_key(member, BLOCKS.map(|(name, _)| name).into()));
            };
            if matches!(kind, Kind::Namespace | Kind::NodePool | Kind::HostVolume) {
                for block in self.labelled(member)? {
                    self.check_label(&block)?;
                    self.rule(*kind, block.label, "", &block)?;
                }
            } else if seen.contains(&&member.key) {
                return Err(self.duplicate_key(member));
            } else {
                seen.push(&member.key);
                self.rule(*kind, "", "", &Block { label: "", place: &member.key_span, members: self.members(&member.value)? })?;
            }
        }
        Ok(())
    }

    fn rule(&mut self, kind: Kind, label: &str, inner: &str, block: &Block<'a>) -> Result<(), PolicyError> {
        let (mut grant, mut attributes, mut has_jobs) = (Grant::default(), Vec::new(), false);
        for member in &block.members {
            if let Some(vocabulary) = Vocabulary::of(kind, &member.key) {
                if attributes.contains(&&member.key) {
                    return Err(self.duplicate_key(member));
                }
                attributes.push(&member.key);
                grant = grant.merged(self.grant(member, &vocabulary)?);
            } else if kind == Kind::Namespace && member.key == "job" {
                has_jobs = true;
                for job in self.labelled(member)? {
                    self.rule(Kind::Job, label, job.label, &job)?;
                }
            } else if kind == Kind::Namespace && member.key == "variables" {
                self.variables(label, member)?;
            } else {
                let mut known: Vec<&str> =
                    ["policy", "capabilities"].into_iter().filter(|key| Vocabulary::of(kind, key).is_some()).collect();
                known.extend(["job", "variables"].into_iter().filter(|_| kind == Kind::Namespace));
                return Err(self.unknown_key(member, known));
            }
        }
        if block.members.is_empty() {
            return Err(self.problem(block.place, "this rule is empty".to_owned(), "give it `policy` or `capabilities`".to_owned()));
        }
        // A block that only holds rules for jobs must not hide the patterns that match its namespace.
        if !(has_jobs && attributes.is_empty()) {
            self.rules.push(Rule { kind, label: label.to_owned(), inner: inner.to_owned(), grant });
        }
        Ok(())
    }

    fn variables(&mut self, namespace: &str, variables: &'a Member) -> Result<(), PolicyError> {
        let members = self.members(&variables.value)?;
        if members.is_empty() {
            let help = "add `path \"PATTERN\" { capabilities = [\"read\"] }`".to_owned();
            return Err(self.problem(&variables.key_span, "`variables` has no paths".to_owned(), help));
        }
        for member in members {
            if member.key != "path" {
                return Err(self.unknown_key(member, vec!["path"]));
            }
            for path in self.labelled(member)? {
                if path.label.starts_with('/') {
                    return Err(self.problem(path.place, "no variable has a path that begins with `/`".to_owned(), "remove it".to_owned()));
                }
                self.rule(Kind::Variable, namespace, path.label, &path)?;
            }
        }
        Ok(())
    }

    /// What the value of `policy` or `capabilities` grants.
    fn grant(&self, attribute: &Member, vocabulary: &Vocabulary) -> Result<Grant, PolicyError> {
        let is_list = attribute.key == "capabilities";
        let (noun, example) = if is_list { ("capability", "[\"NAME\"]") } else { ("policy", "\"read\"") };
        let wrong_type = |node: &Node| {
            self.problem(&node.span, format!("`{}` has the wrong type", attribute.key), format!("write `{} = {example}`", attribute.key))
        };
        let words = match &attribute.value.value {
            Value::List(items) if is_list => items.as_slice(),
            Value::Text(_) if !is_list => std::slice::from_ref(&attribute.value),
            _ => return Err(wrong_type(&attribute.value)),
        };
        words.iter().try_fold(Grant::default(), |sum, node| {
            let Value::Text(word) = &node.value else { return Err(wrong_type(node)) };
            let unknown = || self.problem(&node.span, format!("unknown {noun} {word:?}"), choices(word, vocabulary.words().collect()));
            Ok(sum.merged(vocabulary.grant(word).ok_or_else(unknown)?))
        })
    }

    /// The blocks of `KEY "label" { ... }`. In JSON, one key holds several.
    fn labelled(&self, member: &'a Member) -> Result<Vec<Block<'a>>, PolicyError> {
        let labels = self.members(&member.value)?;
        let is_label = |label: &&Member| !label.key.is_empty() && is_block(&label.value);
        if labels.is_empty() || !labels.iter().all(is_label) {
            let help = format!("write `{} \"NAME\" {{ ... }}`; `*` in the name matches any text", member.key);
            return Err(self.problem(&member.key_span, format!("`{}` needs a label", member.key), help));
        }
        labels
            .into_iter()
            .map(|label| Ok(Block { label: &label.key, place: &label.key_span, members: self.members(&label.value)? }))
            .collect()
    }

    /// The members of a block. Converters from HCL to JSON write a block as a list of objects.
    fn members(&self, node: &'a Node) -> Result<Vec<&'a Member>, PolicyError> {
        match &node.value {
            Value::Object(members) => Ok(members.iter().filter(|member| member.key != "//").collect()),
            Value::List(items) => Ok(items.iter().map(|item| self.members(item)).collect::<Result<Vec<_>, _>>()?.concat()),
            Value::Word | Value::Text(_) => {
                Err(self.problem(&node.span, "a block is expected here".to_owned(), "write `{ ... }`".to_owned()))
            }
        }
    }

    fn check_label(&self, block: &Block<'_>) -> Result<(), PolicyError> {
        if block.label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '*')) {
            return Ok(());
        }
        let help = "use letters, digits, `-`, `_` and `.`, and `*` for any text".to_owned();
        Err(self.problem(block.place, format!("invalid name {:?}", block.label), help))
    }

    /// Clients look for the beginning of this message and the next, which is Nomad's.
    fn unknown_key(&self, member: &Member, known: Vec<&str>) -> PolicyError {
        self.problem(&member.key_span, format!("Invalid or duplicate policy keys: {}", member.key), choices(&member.key, known))
    }

    fn duplicate_key(&self, member: &Member) -> PolicyError {
        self.problem(&member.key_span, format!("Invalid or duplicate policy keys: {}", member.key), "write it only once".to_owned())
    }

    fn problem(&self, place: &Range<usize>, message: String, help: String) -> PolicyError {
        invalid(self.text.problem_at(place.clone(), message).with_help(help))
    }
}

fn is_block(node: &Node) -> bool {
    match &node.value {
        Value::Object(_) => true,
        Value::List(items) => !items.is_empty() && items.iter().all(is_block),
        Value::Word | Value::Text(_) => false,
    }
}

/// The help for a word that is not known.
fn choices(word: &str, known: Vec<&str>) -> String {
    match suggest::nearest(word, known.iter().copied()) {
        Some(nearest) => format!("did you mean {nearest:?}?"),
        None => format!("expected one of: {}", known.join(", ")),
    }
}
