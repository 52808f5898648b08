//! Parses what actions compute: pipelines, commands and their operands.

use super::{Parsed, Parser, text, unexpected};
use crate::error::Fault;
use crate::functions::{self, Arity, Function};
use crate::syntax::lexer::Token;
use crate::syntax::literal::{self, Number};
use crate::syntax::tree::{Base, Command, Operand, Operation, Pipeline};
use crate::value::Value;

impl<'s> Parser<'s> {
    pub(super) fn optional_pipeline(&mut self, context: &str) -> Parsed<Option<Pipeline>> {
        if self.peek_after_space()? == Token::Right {
            self.next()?;
            return Ok(None);
        }
        self.pipeline(context, Token::Right).map(Some)
    }

    /// Parses a pipeline and the token that ends it.
    pub(super) fn pipeline(&mut self, context: &str, end: Token<'static>) -> Parsed<Pipeline> {
        self.peek_after_space()?;
        let mut declared = Vec::new();
        let mut variables = Vec::new();
        let mut first = None;
        if let Token::Variable(name) = self.peek()? {
            let (_, at) = self.next()?;
            let is_alone = self.peek()? == Token::Space;
            let second = self.peek_after_space()?;
            match second {
                Token::Declare | Token::Assign => {
                    self.next()?;
                    self.target(name, at, second, &mut declared, &mut variables)?;
                }
                Token::Comma if context == "range" => {
                    self.next()?;
                    let (Token::Variable(element), element_at) = self.next_after_space()? else {
                        return Err(Fault::new(at, "range takes its variables as $index, $element := ..."));
                    };
                    let (operator, operator_at) = self.next_after_space()?;
                    if !matches!(operator, Token::Declare | Token::Assign) {
                        return Err(unexpected(operator, operator_at, "range, after its variables"));
                    }
                    self.target(name, at, operator, &mut declared, &mut variables)?;
                    self.target(element, element_at, operator, &mut declared, &mut variables)?;
                }
                Token::Comma => return Err(Fault::new(at, "only range takes two variables")),
                // The blank was already consumed, so a field after it is a separate operand.
                _ if is_alone => first = Some(Operand { at, base: Base::Variable(self.slot(name, at)?), fields: Vec::new() }),
                _ => {
                    first = Some(self.variable(name, at)?);
                    self.operand_ends(context, end)?;
                }
            }
        }
        let mut commands = Vec::new();
        loop {
            let command = self.command(context, end, !commands.is_empty(), first.take())?;
            commands.push(command);
            match self.next_after_space()? {
                (Token::Pipe, _) => {}
                (token, _) if token == end => break,
                (token, at) => return Err(unexpected(token, at, context)),
            }
        }
        // Variables are visible only after their declaration.
        self.scope.variables.extend(declared);
        self.scope.most = self.scope.most.max(self.scope.variables.len());
        Ok(Pipeline { variables, commands })
    }

    /// Adds the slot of a variable before `:=` or `=`.
    fn target(&self, name: &'s str, at: usize, operator: Token<'_>, declared: &mut Vec<&'s str>, slots: &mut Vec<usize>) -> Parsed<()> {
        if operator == Token::Declare {
            slots.push(self.scope.variables.len() + declared.len());
            declared.push(name);
        } else {
            slots.push(self.slot(name, at)?);
        }
        Ok(())
    }

    fn slot(&self, name: &str, at: usize) -> Parsed<usize> {
        let found = self.scope.variables.iter().rposition(|variable| *variable == name);
        found.ok_or_else(|| {
            let nearest = functions::nearest(name, self.scope.variables.iter().copied().filter(|name| *name != "$"));
            let way_out = nearest.map_or_else(|| format!("declare it with {name} := ..."), |nearest| format!("did you mean {nearest}?"));
            Fault::new(at, format!("there is no variable {name} here: {way_out}"))
        })
    }

    fn variable(&mut self, name: &str, at: usize) -> Parsed<Operand> {
        let slot = self.slot(name, at)?;
        Ok(Operand { at, base: Base::Variable(slot), fields: self.fields()? })
    }

    /// Parses the fields that follow without a blank.
    fn fields(&mut self) -> Parsed<Vec<Box<str>>> {
        let mut fields = Vec::new();
        while let Token::Field(name) = self.peek()? {
            self.next()?;
            fields.push(name.into());
        }
        Ok(fields)
    }

    /// Parses a function or a value with its arguments, up to a pipe or the end of the pipeline. `piped` means that the previous command
    /// adds one more argument.
    fn command(&mut self, context: &str, end: Token<'_>, piped: bool, first: Option<Operand>) -> Parsed<Command> {
        let mut operands = Vec::new();
        let mut function = None;
        operands.extend(first);
        loop {
            let token = self.peek_after_space()?;
            if token == Token::Pipe || token == end {
                break;
            }
            let (token, at) = self.next()?;
            match token {
                Token::Word(name) if operands.is_empty() && function.is_none() && !matches!(name, "true" | "false" | "nil") => {
                    // In `scratch.Get "k"`, `scratch` is a function without arguments, and the method of its value takes them.
                    if let Token::Field(_) = self.peek()? {
                        operands.push(self.operand(token, at)?);
                    } else {
                        function = Some((function_named(name, at, self.additional)?, at));
                    }
                }
                _ => operands.push(self.operand(token, at)?),
            }
            self.operand_ends(context, end)?;
        }
        if let Some((operation, at)) = function {
            check_arity(&operation, operands.len() + usize::from(piped), at)?;
            return Ok(Command { at, operation, arguments: operands });
        }
        if operands.is_empty() {
            let (token, at) = self.next_after_space()?;
            return Err(match token {
                Token::Pipe => Fault::new(at, "there is nothing before the |"),
                _ if piped => Fault::new(at, "there is nothing after the |"),
                _ => Fault::new(at, format!("{context} needs a value")),
            });
        }
        let value = operands.remove(0);
        let at = value.at;
        let takes_arguments = !value.fields.is_empty();
        if !takes_arguments && (piped || !operands.is_empty()) {
            return Err(Fault::new(at, "this is no function, so it takes no arguments: put a function before it"));
        }
        if matches!(value.base, Base::Constant(Value::Nil)) {
            return Err(Fault::new(at, "nil alone is not a value to work with"));
        }
        Ok(Command { at, operation: Operation::Value(value), arguments: operands })
    }

    /// Checks that a blank separates this operand from the next one.
    fn operand_ends(&mut self, context: &str, end: Token<'_>) -> Parsed<()> {
        match self.peek()? {
            Token::Space | Token::Pipe => Ok(()),
            token if token == end => Ok(()),
            _ => {
                let (token, at) = self.next()?;
                Err(unexpected(token, at, context))
            }
        }
    }

    fn operand(&mut self, token: Token<'s>, at: usize) -> Parsed<Operand> {
        let fault = |message: String| Fault::new(at, message);
        let constant = match token {
            Token::Word("true") => Value::Bool(true),
            Token::Word("false") => Value::Bool(false),
            Token::Word("nil") => Value::Nil,
            Token::Number(text) => match literal::number(text).map_err(fault)? {
                Number::Integer(value) => Value::Int(value),
                Number::Float(value) => Value::Float(value),
            },
            Token::Character(text) => Value::Int(literal::character(text).map_err(fault)?),
            Token::Quoted(_) | Token::Raw(_) => Value::from_bytes(text(token).map_err(fault)?),
            Token::Dot => return Ok(Operand { at, base: Base::Dot, fields: Vec::new() }),
            Token::Field(name) => {
                let mut fields = vec![name.into()];
                fields.extend(self.fields()?);
                return Ok(Operand { at, base: Base::Dot, fields });
            }
            Token::Variable(name) => return self.variable(name, at),
            Token::Word(name) => {
                let operation = function_named(name, at, self.additional)?;
                check_arity(&operation, 0, at)?;
                let command = Command { at, operation, arguments: Vec::new() };
                return Ok(Operand { at, base: Base::Call(Box::new(command)), fields: self.fields()? });
            }
            Token::OpenParenthesis => {
                let inner = self.nested(at, |parser| parser.pipeline("the parenthesis", Token::CloseParenthesis))?;
                return Ok(Operand { at, base: Base::Parentheses(Box::new(inner)), fields: self.fields()? });
            }
            token => return Err(unexpected(token, at, "the action")),
        };
        if let Token::Field(field) = self.peek()? {
            return Err(fault(format!("a constant has no field .{field}: put a blank between two operands")));
        }
        Ok(Operand { at, base: Base::Constant(constant), fields: Vec::new() })
    }
}

fn function_named(name: &str, at: usize, additional: &'static [Function]) -> Parsed<Operation> {
    if let Some(function) = additional.iter().find(|function| function.name == name) {
        return Ok(Operation::Call(function));
    }
    match name {
        "and" => Ok(Operation::And),
        "or" => Ok(Operation::Or),
        "if" | "else" | "end" | "range" | "with" | "define" | "block" | "template" | "break" | "continue" => {
            Err(Fault::new(at, format!("{name} must be the first word of its action")))
        }
        _ => functions::find(name).map(Operation::Call).map_err(|message| Fault::new(at, message)),
    }
}

fn check_arity(operation: &Operation, given: usize, at: usize) -> Parsed<()> {
    let (name, arity) = match operation {
        Operation::Call(function) => (function.name, function.arity),
        Operation::And => ("and", Arity::at_least(1)),
        Operation::Or => ("or", Arity::at_least(1)),
        Operation::Value(_) => return Ok(()),
    };
    match arity.check(given) {
        Ok(()) => Ok(()),
        Err(expected) => Err(Fault::new(at, format!("{name} takes {expected}, and gets {given}"))),
    }
}
