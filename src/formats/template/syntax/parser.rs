//! Builds the syntax tree from tokens: texts, actions and their bodies.

mod expressions;

use std::collections::BTreeMap;

use super::lexer::{Lexer, Token};
use super::literal;
use super::tree::{Body, Conditional, Definition, Node, Tree};
use crate::error::Fault;
use crate::functions::{self, Function};
use crate::limits;

type Parsed<T> = Result<T, Fault>;

pub(crate) fn parse(source: &str, left: &str, right: &str, additional: &'static [Function]) -> Parsed<Tree> {
    let mut parser = Parser {
        lexer: Lexer::new(source, left, right),
        peeked: None,
        scope: Scope::default(),
        depth: 0,
        definitions: BTreeMap::new(),
        calls: Vec::new(),
        additional,
    };
    let (body, end) = parser.body(true)?;
    if let Some(end) = end {
        return Err(Fault::new(end.at, format!("unexpected {{{{{}}}}}: there is nothing open that it could belong to", end.word)));
    }
    for (at, name) in &parser.calls {
        if !parser.definitions.contains_key(name.as_str()) {
            let nearest = functions::nearest(name, parser.definitions.keys().map(|name| &**name));
            let way_out = nearest.map_or_else(|| format!("add {{{{define {name:?}}}}}"), |nearest| format!("did you mean {nearest:?}?"));
            return Err(Fault::new(*at, format!("there is no template {name:?}: {way_out}")));
        }
    }
    Ok(Tree { main: Definition { body, slots: parser.scope.most }, definitions: parser.definitions })
}

struct Parser<'s> {
    lexer: Lexer<'s>,
    peeked: Option<(Token<'s>, usize)>,
    scope: Scope<'s>,
    /// Number of open blocks and parentheses.
    depth: usize,
    definitions: BTreeMap<Box<str>, Definition>,
    /// The names in `{{template "name"}}`. They are checked at the end, because definitions may come later.
    calls: Vec<(usize, String)>,
    /// Functions besides those of all templates.
    additional: &'static [Function],
}

/// The visible variables. The position of a variable is its slot.
struct Scope<'s> {
    variables: Vec<&'s str>,
    most: usize,
    /// Number of `range` blocks around the current position.
    loops: usize,
}

impl Default for Scope<'_> {
    fn default() -> Self {
        Self { variables: vec!["$"], most: 1, loops: 0 }
    }
}

/// The `end` or `else` after a body.
struct BodyEnd<'s> {
    at: usize,
    word: &'s str,
}

impl<'s> Parser<'s> {
    fn next(&mut self) -> Parsed<(Token<'s>, usize)> {
        match self.peeked.take() {
            Some(token) => Ok(token),
            None => self.lexer.next(),
        }
    }

    fn peek(&mut self) -> Parsed<Token<'s>> {
        let token = self.next()?;
        self.peeked = Some(token);
        Ok(token.0)
    }

    fn next_after_space(&mut self) -> Parsed<(Token<'s>, usize)> {
        match self.next()? {
            (Token::Space, _) => self.next(),
            token => Ok(token),
        }
    }

    fn peek_after_space(&mut self) -> Parsed<Token<'s>> {
        let token = self.next_after_space()?;
        self.peeked = Some(token);
        Ok(token.0)
    }

    fn nested<T>(&mut self, at: usize, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth >= limits::NESTING {
            return Err(Fault::new(at, format!("nested more than {} levels deep", limits::NESTING)));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Parses nodes up to an `end` or `else`, and consumes that word, or up to the end of the source.
    fn body(&mut self, is_top: bool) -> Parsed<(Body, Option<BodyEnd<'s>>)> {
        let mut body = Vec::new();
        loop {
            match self.next()? {
                (Token::End, _) => return Ok((body, None)),
                (Token::Text(text), _) => body.push(Node::Text(text.into())),
                (_, at) => match self.peek_after_space()? {
                    Token::Word(word @ ("end" | "else")) => {
                        self.next()?;
                        return Ok((body, Some(BodyEnd { at, word })));
                    }
                    Token::Word("define") if is_top => {
                        self.next()?;
                        self.define(at)?;
                    }
                    Token::Word("define") => return Err(Fault::new(at, "define templates at the top level, outside of other blocks")),
                    _ => body.push(self.nested(at, |parser| parser.action(at))?),
                },
            }
        }
    }

    fn action(&mut self, at: usize) -> Parsed<Node> {
        let Token::Word(word) = self.peek()? else { return self.plain_action() };
        match word {
            "if" | "with" => {
                self.next()?;
                self.conditional(at, word)
            }
            "range" => {
                self.next()?;
                self.range(at)
            }
            "template" => {
                self.next()?;
                let name = self.template_name("template")?;
                self.calls.push((at, name.clone()));
                let argument = self.optional_pipeline("template")?;
                Ok(Node::Template { at, name: name.into(), argument })
            }
            "block" => {
                self.next()?;
                let name = self.template_name("block")?;
                let argument = self.pipeline("block", Token::Right)?;
                self.definition(at, &name)?;
                Ok(Node::Template { at, name: name.into(), argument: Some(argument) })
            }
            "break" | "continue" => {
                self.next()?;
                if self.scope.loops == 0 {
                    return Err(Fault::new(at, format!("{word} stands outside of every {{{{range}}}}")));
                }
                self.right(word)?;
                Ok(if word == "break" { Node::Break } else { Node::Continue })
            }
            _ => self.plain_action(),
        }
    }

    fn plain_action(&mut self) -> Parsed<Node> {
        Ok(Node::Action(self.pipeline("the action", Token::Right)?))
    }

    fn right(&mut self, context: &str) -> Parsed<()> {
        match self.next_after_space()? {
            (Token::Right, _) => Ok(()),
            (token, at) => Err(unexpected(token, at, context)),
        }
    }

    fn conditional(&mut self, at: usize, word: &'s str) -> Parsed<Node> {
        let visible = self.scope.variables.len();
        let mut branches = Vec::new();
        let mut otherwise = Vec::new();
        loop {
            let condition = self.pipeline(word, Token::Right)?;
            let (body, end) = self.body(false)?;
            branches.push((condition, body));
            match end {
                None => return Err(unclosed(at, word)),
                Some(BodyEnd { word: "else", .. }) if self.peek_after_space()? == Token::Word(word) => {
                    self.next()?;
                    continue;
                }
                Some(BodyEnd { word: "else", .. }) => {
                    self.right("else")?;
                    otherwise = self.last_body(at, word)?;
                }
                Some(_) => self.right("end")?,
            }
            self.scope.variables.truncate(visible);
            let conditional = Conditional { branches, otherwise };
            return Ok(if word == "if" { Node::If(conditional) } else { Node::With(conditional) });
        }
    }

    fn range(&mut self, at: usize) -> Parsed<Node> {
        let visible = self.scope.variables.len();
        let over = self.pipeline("range", Token::Right)?;
        self.scope.loops += 1;
        let (body, end) = self.body(false)?;
        self.scope.loops -= 1;
        let otherwise = match end {
            None => return Err(unclosed(at, "range")),
            Some(BodyEnd { word: "else", .. }) => {
                self.right("else")?;
                self.last_body(at, "range")?
            }
            Some(_) => {
                self.right("end")?;
                Vec::new()
            }
        };
        self.scope.variables.truncate(visible);
        Ok(Node::Range { over, body, otherwise })
    }

    /// Parses the body after an `else`, up to its `end`.
    fn last_body(&mut self, at: usize, word: &str) -> Parsed<Body> {
        let (body, end) = self.body(false)?;
        match end {
            None => Err(unclosed(at, word)),
            Some(BodyEnd { word: "else", at }) => Err(Fault::new(at, "there is an {{else}} before this one already: add an {{end}}")),
            Some(_) => {
                self.right("end")?;
                Ok(body)
            }
        }
    }

    fn template_name(&mut self, context: &str) -> Parsed<String> {
        match self.next_after_space()? {
            (token @ (Token::Quoted(_) | Token::Raw(_)), at) => {
                let name = text(token).map_err(|message| Fault::new(at, message))?;
                String::from_utf8(name).map_err(|_| Fault::new(at, "a template's name must be text"))
            }
            (_, at) => Err(Fault::new(at, format!("{context} needs a name between double quotes"))),
        }
    }

    fn define(&mut self, at: usize) -> Parsed<()> {
        let name = self.template_name("define")?;
        self.right("define")?;
        self.nested(at, |parser| parser.definition(at, &name))
    }

    /// Parses the body of a defined template, up to its `end`. It cannot use variables from outside.
    fn definition(&mut self, at: usize, name: &str) -> Parsed<()> {
        let outer = std::mem::take(&mut self.scope);
        let (body, end) = self.body(false)?;
        match end {
            None => return Err(unclosed(at, "define")),
            Some(BodyEnd { word: "else", at }) => return Err(Fault::new(at, "a template's definition has no {{else}}")),
            Some(_) => self.right("end")?,
        }
        let scope = std::mem::replace(&mut self.scope, outer);
        // An empty definition is replaced by another one, so that templates can have defaults.
        let is_empty = |body: &Body| body.iter().all(|node| matches!(node, Node::Text(text) if text.trim().is_empty()));
        match self.definitions.get(name) {
            Some(earlier) if !is_empty(&earlier.body) && is_empty(&body) => {}
            Some(earlier) if !is_empty(&earlier.body) => {
                return Err(Fault::new(at, format!("there is a template {name:?} already: rename one of them")));
            }
            _ => {
                self.definitions.insert(name.into(), Definition { body, slots: scope.most });
            }
        }
        Ok(())
    }
}

fn text(token: Token<'_>) -> Result<Vec<u8>, String> {
    match token {
        Token::Quoted(literal) => literal::string(literal),
        // Carriage returns are removed, as in Go source files.
        Token::Raw(text) => Ok(text.replace('\r', "").into_bytes()),
        _ => Err("expected a string".to_owned()),
    }
}

fn unclosed(at: usize, word: &str) -> Fault {
    Fault::new(at, format!("this {word} has no end: add {{{{end}}}}"))
}

fn unexpected(token: Token<'_>, at: usize, context: &str) -> Fault {
    let name = match token {
        Token::Text(_) | Token::Left => "the beginning of an action",
        Token::Right => "the end of the action",
        Token::Space => "a blank",
        Token::Pipe => "|",
        Token::Comma => ", (arguments have blanks between them)",
        Token::Assign => "=",
        Token::Declare => ":=",
        Token::OpenParenthesis => "( (put a blank before it)",
        Token::CloseParenthesis => ")",
        Token::Dot => ".",
        Token::Field(name) | Token::Variable(name) | Token::Word(name) | Token::Number(name) => name,
        Token::Character(text) | Token::Quoted(text) => text,
        Token::Raw(_) => "a raw string",
        Token::End => "the end of the template",
    };
    Fault::new(at, format!("unexpected {name} in {context}"))
}
