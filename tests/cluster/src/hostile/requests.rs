//! Attacks with valid HTTP: expensive queries, nested JSON, and wrong tokens. Start at [`Attacker::query`].

use rand::RngExt as _;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use super::attacker::{Attacker, Outcome, read, summary};
use super::targets::Port;

/// Levels of nested JSON.
const NESTING_MAX: usize = 200_000;
/// Longer queries are rejected.
const QUERY_BYTES_MAX: usize = 300 << 10;

/// Functions that get arguments at the limits of their types.
const FUNCTIONS: &[&str] = &[
    "abs",
    "array_repeat",
    "array_resize",
    "array_slice",
    "array_to_string",
    "ascii",
    "bit_length",
    "btrim",
    "ceil",
    "character_length",
    "chr",
    "concat",
    "concat_ws",
    "cot",
    "date_bin",
    "date_part",
    "date_trunc",
    "decode",
    "digest",
    "encode",
    "ends_with",
    "exp",
    "factorial",
    "find_in_set",
    "floor",
    "from_unixtime",
    "gcd",
    "greatest",
    "initcap",
    "iszero",
    "lcm",
    "left",
    "levenshtein",
    "ln",
    "log",
    "lpad",
    "make_array",
    "make_date",
    "md5",
    "nanvl",
    "nullif",
    "octet_length",
    "overlay",
    "power",
    "range",
    "regexp_count",
    "regexp_like",
    "regexp_match",
    "regexp_replace",
    "repeat",
    "replace",
    "reverse",
    "right",
    "round",
    "rpad",
    "sha512",
    "signum",
    "split_part",
    "sqrt",
    "string_to_array",
    "strpos",
    "struct",
    "substr",
    "substr_index",
    "to_char",
    "to_date",
    "to_hex",
    "to_timestamp",
    "to_timestamp_micros",
    "to_timestamp_nanos",
    "to_timestamp_seconds",
    "to_unixtime",
    "translate",
    "trunc",
];
const ARGUMENTS: &[&str] = &[
    "0",
    "1",
    "-1",
    "3",
    "2147483647",
    "-2147483648",
    "9223372036854775807",
    "-9223372036854775807 - 1",
    "18446744073709551615",
    "1e308",
    "-1e308",
    "0.1",
    "null",
    "''",
    "'x'",
    "'(a*)*b'",
    "'%Y'",
    "'day'",
    "'é𝄞'",
    "'9999-12-31'",
    "date '0001-01-01'",
    "timestamp '9999-12-31T23:59:59'",
    "now()",
    "interval '1 month'",
    "interval '0 days'",
    "interval '-100000 years'",
    "make_array(1, null)",
    "make_array()",
    "true",
    "id",
    "cast(1 as tinyint)",
    "cast('nan' as double)",
    "repeat('x', 1000)",
    "x'00ff'",
];

impl Attacker {
    /// Sends a query that needs much time or memory, or that contains extreme values.
    pub(super) async fn query(&mut self) -> Outcome {
        let count = self.size(3000);
        let sql = match self.random.random_range(0..14) {
            0 => format!("select {}'x'", "'x' || ".repeat(count)),
            1 => format!("select {}1{}", "(".repeat(count), ")".repeat(count)),
            2 => double(count.min(60)),
            3 => format!("select {}id{} from sys_invocation", "upper(".repeat(count), ")".repeat(count)),
            4 => cross_join(count.min(12), "count(*)"),
            5 => cross_join(count.min(12), "string_agg(a0.id || a1.target, ',')"),
            6 => cross_join(count.min(5), "a0.id, a1.id, array_agg(a0.target) over (order by a1.id)"),
            7 => "with recursive t(n) as (select 1 union all select n + 1 from t) select sum(n) from t".to_owned(),
            8 => "with recursive t(s) as (select 'x' union all select s || s from t) select max(length(s)) from t"
                .to_owned(),
            9 => {
                let length = self.size(QUERY_BYTES_MAX);
                format!("select '{}'", "x".repeat(length))
            }
            10 => {
                let centroids = 10usize.pow(self.random.random_range(1..18));
                format!("select approx_percentile_cont(1, 0.5, {centroids}) from sys_invocation")
            }
            _ => self.call_functions(),
        };
        let format = self.choose(&["application/json", "*/*"]);
        let encoding = self.choose(&["gzip", "identity", "br, zstd"]);
        let more = format!("accept: {format}\r\naccept-encoding: {encoding}\r\n");
        let token = self.targets.tokens.viewer.clone();
        let body = json!({ "query": sql }).to_string();
        self.request(Port::Admin, "POST /query", &token, &more, &body).await
    }

    /// Calls functions with random arguments, which are mostly invalid.
    fn call_functions(&mut self) -> String {
        let mut expression = self.choose(ARGUMENTS).to_owned();
        for _ in 0..self.random.random_range(1..4) {
            let mut arguments = vec![expression];
            for _ in 0..self.random.random_range(0..3) {
                let at = self.random.random_range(0..=arguments.len());
                arguments.insert(at, self.choose(ARGUMENTS).to_owned());
            }
            expression = match self.random.random_range(0..6) {
                0 => {
                    let operator = self.choose(&[" + ", " - ", " * ", " / ", " % ", " || ", " ~ ", " << "]);
                    format!("({})", arguments.join(operator))
                }
                _ => format!("{}({})", self.choose(FUNCTIONS), arguments.join(", ")),
            };
        }
        // With a table, the value is not computed while the query is planned.
        let from = self.choose(&["", " from (values ('a'), ('b')) as t(id)", " from sys_invocation limit 100"]);
        format!("select {expression}{from}")
    }

    /// Sends deeply nested JSON.
    pub(super) async fn nest(&mut self) -> Outcome {
        let levels = self.size(NESTING_MAX);
        let (open, close) = self.choose(&[("[", "]"), ("{\"a\":", "}"), ("[{\"query\":[", "]}]")]);
        let mut body = open.repeat(levels);
        if self.random.random_bool(0.5) {
            body += "1";
            body += &close.repeat(levels);
        }
        let (port, line) = self.choose(&[
            (Port::Admin, "POST /query"),
            (Port::Admin, "POST /deployments"),
            (Port::Admin, "PATCH /services/DrillOrders"),
            (Port::Admin, "PUT /limits/rules"),
            (Port::Admin, "PUT /schedules/nested"),
            (Port::Admin, "POST /services/DrillCounter/state"),
            (Port::Ingress, "POST /DrillOrders/process"),
            (Port::Ingress, "POST /restate/awakeables/sign_1AAAA/resolve"),
        ]);
        let tokens = &self.targets.tokens;
        let token = match port {
            Port::Ingress => tokens.caller.clone(),
            Port::Admin | Port::Node => tokens.viewer.clone(),
        };
        self.request(port, line, &token, "", &body).await
    }

    /// Uses tokens that are revoked, truncated, changed or unknown. A protected node must refuse them.
    pub(super) async fn present_wrong_token(&mut self) -> Outcome {
        let tokens = &self.targets.tokens;
        let viewer = tokens.viewer.clone();
        let revoked = tokens.revoked.clone();
        let length = viewer.len();
        let token = match self.random.random_range(0..6) {
            0 => revoked,
            1 => viewer[..self.random.random_range(0..length)].to_owned(),
            2 => viewer + "A",
            3 => viewer.to_ascii_lowercase(),
            4 => format!("abide_{}", "A".repeat(self.size(60_000))),
            _ => "abide_".to_owned(),
        };
        let (port, line) = self.choose(&[
            (Port::Admin, "GET /deployments"),
            (Port::Admin, "POST /query"),
            (Port::Admin, "GET /metrics"),
            (Port::Admin, "PATCH /invocations/inv_1aVxz5VnrTfW74EXtlccSr4S3ip54ZhTIY/kill"),
            (Port::Ingress, "POST /DrillCounter/guarded/get"),
            (Port::Ingress, "GET /restate/output/inv_1aVxz5VnrTfW74EXtlccSr4S3ip54ZhTIY"),
        ]);
        let body = json!({ "query": "select 1" }).to_string();
        self.request_expecting(port, line, &token, "", &body, true).await
    }

    async fn request(&mut self, port: Port, line: &str, token: &str, more: &str, body: &str) -> Outcome {
        self.request_expecting(port, line, token, more, body, false).await
    }

    async fn request_expecting(
        &mut self,
        port: Port,
        line: &str,
        token: &str,
        more: &str,
        body: &str,
        must_be_refused: bool,
    ) -> Outcome {
        let request = format!(
            "{line} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n{more}\r\n{body}",
            body.len()
        );
        let mut connection = self.connect(port).await?;
        // The server may answer before it has read everything.
        let sent = connection.stream.write_all(request.as_bytes()).await;
        let response = read(&mut connection.stream, self.patience).await;
        let outcome = summary(&response);
        let is_refused = match outcome.parse::<u16>() {
            Ok(status) => matches!(status, 401 | 403 | 429 | 431),
            // There was no response in time.
            Err(_) => true,
        };
        if must_be_refused && connection.is_protected && !is_refused {
            let token: String = token.chars().take(80).collect();
            self.targets.report(format!("{line} with the token '{token}' was not refused: {outcome}"));
        }
        match sent {
            Err(error) if response.is_empty() => Err(error),
            _ => Ok(outcome),
        }
    }
}

/// Each level doubles the length of a text.
fn double(levels: usize) -> String {
    let open = "(select s || s as s from ".repeat(levels);
    let close = ") as t".repeat(levels);
    format!("select length(s) from {open}(values ('x')) as t(s){close}")
}

fn cross_join(tables: usize, columns: &str) -> String {
    let tables: Vec<String> = (0..tables.max(2)).map(|number| format!("sys_invocation a{number}")).collect();
    format!("select {columns} from {}", tables.join(", "))
}
