//! The size of a query as it is written.

use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::error::QueryError;

/// Maximum length of a query. Sufficient for lists of thousands of ids.
const QUERY_BYTES_MAX: usize = 256 << 10;
/// Maximum number of operators in a query. The stack is large enough for them in debug builds, too.
const OPERATORS_MAX: usize = 2_000;

/// Rejects queries that could overflow the stack of the planner.
pub(crate) fn check_text(text: &str) -> Result<(), QueryError> {
    if text.len() > QUERY_BYTES_MAX {
        let length = text.len();
        let max = QUERY_BYTES_MAX;
        return Err(QueryError::Refused(format!("the query has {length} bytes, the limit is {max}")));
    }
    // The parser reports invalid tokens.
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize();
    let operators = tokens.iter().flatten().filter(|token| is_operator(token));
    match operators.count() {
        count if count > OPERATORS_MAX => Err(QueryError::Refused(format!(
            "the query has {count} operators, the limit is {OPERATORS_MAX}; use IN for long lists"
        ))),
        _ => Ok(()),
    }
}

/// Whether the token can add a level of recursion. Values, commas and identifiers cannot.
fn is_operator(token: &Token) -> bool {
    match token {
        Token::Word(word) => {
            word.quote_style.is_none()
                && matches!(
                    word.keyword,
                    Keyword::AND
                        | Keyword::OR
                        | Keyword::NOT
                        | Keyword::LIKE
                        | Keyword::ILIKE
                        | Keyword::IS
                        | Keyword::UNION
                        | Keyword::EXCEPT
                        | Keyword::INTERSECT
                        | Keyword::JOIN
                        | Keyword::SELECT
                        | Keyword::CASE
                        | Keyword::WHEN
                        | Keyword::AT
                        | Keyword::COLLATE
                )
        }
        Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::Whitespace(_)
        | Token::Comma
        | Token::SemiColon
        | Token::EOF
        | Token::Period
        | Token::RParen => false,
        _ => true,
    }
}
