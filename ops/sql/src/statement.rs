//! Parses a statement, and refuses it unless it is read-only and small enough to plan. Planning cannot be interrupted.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::sql::parser::{DFParser, Statement};
use datafusion::sql::sqlparser::ast::{self, Expr, ObjectName, Query, Select, Visit as _, Visitor};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::{SqlError, SqlErrorKind};

const STATEMENT_BYTES_MAX: usize = 256 << 10;
/// Maximum tables and `SELECT`s, counting a `WITH` query again for each use.
const SOURCES_MAX: usize = 64;
/// Maximum depth of an expression.
const DEPTH_MAX: usize = 128;
/// The depth that a call counts as. The optimizer may copy its arguments, so nested calls can grow exponentially.
const CALL_DEPTH: usize = 12;
/// Maximum expressions other than literals.
const EXPRESSIONS_MAX: usize = 2_000;

pub(crate) fn check_size(text: &str) -> Result<(), SqlError> {
    if text.len() > STATEMENT_BYTES_MAX {
        return Err(SqlErrorKind::Limit.because(format!("a statement may have at most {STATEMENT_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(crate) fn parse(text: &str) -> Result<Statement, SqlError> {
    let text = text.trim_start_matches('\u{feff}');
    if let ControlFlow::Break(error) = check_tokens(text) {
        return Err(error);
    }
    let mut statements = DFParser::parse_sql(text)?;
    let statement = statements.pop_front().filter(|_| statements.is_empty());
    let statement = statement.ok_or_else(|| SqlErrorKind::Invalid.because("send exactly one SQL statement"))?;
    let explained = match &statement {
        Statement::Explain(explain) => &*explain.statement,
        other => other,
    };
    let Statement::Statement(inner) = explained else { return Err(read_only()) };
    match inner.visit(&mut StatementCheck::default()) {
        ControlFlow::Continue(()) => Ok(statement),
        ControlFlow::Break(error) => Err(error),
    }
}

/// Bounds the constructs that the parser or the planner follow to any depth, because a stack overflow aborts the process.
fn check_tokens(text: &str) -> ControlFlow<SqlError> {
    let (mut parentheses, mut brackets, mut explains, mut lists) = (0_usize, 0, 0, 0);
    // The parser reports a text that has invalid tokens.
    for token in Tokenizer::new(&GenericDialect {}, text).tokenize().unwrap_or_default() {
        match token {
            Token::LParen => parentheses += 1,
            Token::RParen => parentheses = parentheses.saturating_sub(1),
            Token::LBracket => brackets += 1,
            Token::Word(word) if word.keyword == Keyword::EXPLAIN => explains += 1,
            Token::Word(word) if word.keyword == Keyword::VALUES => lists += 1,
            Token::Word(word) if word.keyword == Keyword::MATCH_RECOGNIZE => {
                return ControlFlow::Break(SqlErrorKind::Invalid.because("MATCH_RECOGNIZE is not available"));
            }
            _ => {}
        }
        limit(parentheses, DEPTH_MAX, "levels of parentheses")?;
        limit(brackets, DEPTH_MAX, "pairs of square brackets")?;
        limit(explains, DEPTH_MAX, "uses of EXPLAIN")?;
        limit(lists, SOURCES_MAX, "uses of VALUES")?;
    }
    ControlFlow::Continue(())
}

pub(crate) fn read_only() -> SqlError {
    SqlErrorKind::Invalid.because("SQL is read-only; use SELECT, EXPLAIN, DESCRIBE, SHOW TABLES or SHOW COLUMNS")
}

#[derive(Default)]
struct StatementCheck {
    depth: usize,
    expressions: usize,
    sources: usize,
    /// The value of `sources` at the start of each open query.
    starts: Vec<usize>,
    /// The names of `WITH` queries, by address.
    names: HashMap<*const Query, String>,
    /// The sources of each `WITH` query, by name.
    sizes: HashMap<String, usize>,
}

impl StatementCheck {
    fn add_sources(&mut self, count: usize) -> ControlFlow<SqlError> {
        self.sources += count;
        limit(self.sources, SOURCES_MAX, "tables and SELECTs")
    }
}

impl Visitor for StatementCheck {
    type Break = SqlError;

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<SqlError> {
        match statement {
            ast::Statement::Query(_)
            | ast::Statement::ExplainTable { .. }
            | ast::Statement::ShowTables { .. }
            | ast::Statement::ShowColumns { .. } => ControlFlow::Continue(()),
            _ => ControlFlow::Break(read_only()),
        }
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<SqlError> {
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.insert(&raw const *named.query, named.alias.name.value.to_lowercase());
        }
        self.starts.push(self.sources);
        self.add_sources(query.pipe_operators.len())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<SqlError> {
        let size = self.sources - self.starts.pop().unwrap_or_default();
        if let Some(name) = self.names.remove(&std::ptr::from_ref(query)) {
            *self.sizes.entry(name).or_default() += size.max(1);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, _: &Select) -> ControlFlow<SqlError> {
        self.add_sources(1)
    }

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> ControlFlow<SqlError> {
        let name = relation.0.last().and_then(|part| part.as_ident()).map(|name| name.value.to_lowercase());
        self.add_sources(name.and_then(|name| self.sizes.get(&name).copied()).unwrap_or(1))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        self.depth += depth(expr);
        self.expressions += usize::from(!matches!(expr, Expr::Value(_)));
        limit(self.expressions, EXPRESSIONS_MAX, "expressions")?;
        limit(self.depth, DEPTH_MAX, "levels of nesting, of which a call takes 12")
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        self.depth -= depth(expr);
        ControlFlow::Continue(())
    }
}

fn depth(expr: &Expr) -> usize {
    match expr {
        Expr::Function(_) | Expr::Case { .. } | Expr::Between { .. } | Expr::InList { .. } => CALL_DEPTH,
        _ => 1,
    }
}

fn limit(count: usize, max: usize, unit: &str) -> ControlFlow<SqlError> {
    if count <= max {
        return ControlFlow::Continue(());
    }
    ControlFlow::Break(SqlErrorKind::Limit.because(format!("a statement may have at most {max} {unit}")))
}
