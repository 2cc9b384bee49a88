//! Combines conditions with `and`, `or`, `not` and parentheses.
//!
//! An operand needs no quotes, so `title = war and peace` is one condition. `and` and `or` separate
//! conditions as soon as the text has a second operator or a quoted first operand, or `not` follows.

use super::InvalidFilter;
use super::condition::OPERATOR_CHARS;

pub(super) const DEPTH_MAX: usize = 16;
pub(super) const CONDITIONS_MAX: usize = 100;
const AND: [&str; 2] = ["and", "&&"];
const OR: [&str; 2] = ["or", "||"];

/// A tree whose leaves are indexes of conditions.
pub(super) enum Expression {
    Condition(usize),
    Not(Box<Expression>),
    All(Vec<Expression>),
    Any(Vec<Expression>),
}

impl Expression {
    /// Returns the tree, and the texts of its conditions.
    pub(super) fn parse(text: &str) -> Result<(Expression, Vec<&str>), InvalidFilter> {
        let text = text.trim();
        if is_one_condition(text) {
            return Ok((Expression::Condition(0), vec![text]));
        }
        let mut parser = Parser {
            rest: text,
            conditions: Vec::new(),
        };
        let expression = parser.any(0)?;
        match parser.rest.trim_start() {
            "" => Ok((expression, parser.conditions)),
            rest => Err(InvalidFilter::Unexpected(rest.to_owned())),
        }
    }

    pub(super) fn holds(&self, test: &dyn Fn(usize) -> bool) -> bool {
        match self {
            Expression::Condition(index) => test(*index),
            Expression::Not(inner) => !inner.holds(test),
            Expression::All(terms) => terms.iter().all(|term| term.holds(test)),
            Expression::Any(terms) => terms.iter().any(|term| term.holds(test)),
        }
    }
}

fn is_one_condition(text: &str) -> bool {
    if text.starts_with('(') || after_not(text).is_some() {
        return false;
    }
    let (first, rest) = text.split_at(condition_end(text));
    let continues_operand = first.contains(OPERATOR_CHARS)
        && !first.trim_end().ends_with(['"', '\''])
        && !rest.contains(OPERATOR_CHARS)
        && after_keyword(rest, &[AND, OR].concat())
            .is_none_or(|second| after_not(second.trim_start()).is_none());
    rest.is_empty() || continues_operand
}

/// Returns what follows one of the `keywords`, if `text` starts with it.
fn after_keyword<'a>(text: &'a str, keywords: &[&str]) -> Option<&'a str> {
    keywords.iter().find_map(|keyword| {
        let (word, rest) = text.split_at_checked(keyword.len())?;
        let is_whole = !keyword.starts_with(char::is_alphabetic)
            || rest
                .chars()
                .next()
                .is_none_or(|next| next.is_whitespace() || next == '(');
        (is_whole && word.eq_ignore_ascii_case(keyword)).then_some(rest)
    })
}

/// In `not = 1`, the word is the name of a field.
fn after_not(text: &str) -> Option<&str> {
    let rest = after_keyword(text, &["not"])?.trim_start();
    (!rest.is_empty() && !rest.starts_with(OPERATOR_CHARS)).then_some(rest)
}

/// Returns the position of the first connective or unmatched `)` outside quotes.
fn condition_end(text: &str) -> usize {
    let mut open = 0_usize;
    let mut previous = ' ';
    let mut quoted_until = 0;
    for (at, character) in text.char_indices() {
        let rest = &text[at..];
        let starts_word = previous.is_whitespace();
        let starts_token = starts_word || "=<>~[.".contains(previous);
        let may_connect = (starts_word && at > 0) || matches!(character, '&' | '|');
        previous = character;
        match character {
            _ if at < quoted_until => {}
            '"' | '\'' if starts_token => quoted_until = at + quoted_length(rest, character),
            '(' => open += 1,
            ')' if open == 0 => return at,
            ')' => open -= 1,
            _ if may_connect && after_keyword(rest, &[AND, OR].concat()).is_some() => return at,
            _ => {}
        }
    }
    text.len()
}

/// Returns the length of the quotation with which `text` starts, or 0 if it is not closed.
fn quoted_length(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    let end = text[1..].find(|character| {
        let is_end = character == quote && !is_escaped;
        is_escaped = quote == '"' && character == '\\' && !is_escaped;
        is_end
    });
    end.map_or(0, |end| end + 2)
}

struct Parser<'a> {
    rest: &'a str,
    conditions: Vec<&'a str>,
}

impl Parser<'_> {
    fn accept(&mut self, keywords: &[&str]) -> bool {
        let rest = after_keyword(self.rest.trim_start(), keywords);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn any(&mut self, depth: usize) -> Result<Expression, InvalidFilter> {
        let mut terms = vec![self.all(depth)?];
        while self.accept(&OR) {
            terms.push(self.all(depth)?);
        }
        Ok(Expression::Any(terms))
    }

    fn all(&mut self, depth: usize) -> Result<Expression, InvalidFilter> {
        let mut terms = vec![self.term(depth)?];
        while self.accept(&AND) {
            terms.push(self.term(depth)?);
        }
        Ok(Expression::All(terms))
    }

    fn term(&mut self, depth: usize) -> Result<Expression, InvalidFilter> {
        if depth > DEPTH_MAX || self.conditions.len() == CONDITIONS_MAX {
            return Err(InvalidFilter::TooComplex);
        }
        self.rest = self.rest.trim_start();
        if let Some(rest) = after_not(self.rest) {
            self.rest = rest;
            return Ok(Expression::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.accept(&["("]) {
            let inner = self.any(depth + 1)?;
            return self
                .accept(&[")"])
                .then_some(inner)
                .ok_or(InvalidFilter::Unclosed);
        }
        let (condition, rest) = self.rest.split_at(condition_end(self.rest));
        if condition.is_empty()
            || after_keyword(condition, &[AND, OR].concat())
                .is_some_and(|rest| !rest.trim_start().starts_with(OPERATOR_CHARS))
        {
            return Err(InvalidFilter::Missing);
        }
        self.rest = rest;
        self.conditions.push(condition);
        Ok(Expression::Condition(self.conditions.len() - 1))
    }
}
