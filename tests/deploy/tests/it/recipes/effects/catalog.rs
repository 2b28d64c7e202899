//! One request for each recipe, and the effects that it must have.

/// In each text, `CASE` stands for a name that no other case uses.
pub(super) struct Recipe {
    pub(super) target: &'static str,
    pub(super) input: &'static str,
    /// The effects that are not undone, in alphabetical order. `...` matches any text.
    pub(super) effects: &'static [&'static str],
    /// Other effects that are right after a failure.
    pub(super) fallback: Option<&'static [&'static str]>,
    /// A command that prints the effects that pass no provider.
    pub(super) probe: Option<&'static str>,
    /// Whether the request still has its effects only once if it is repeated after the retention.
    pub(super) outlasts_retention: bool,
    /// Whether the handler ends by itself while its callee is stuck.
    pub(super) has_deadline: bool,
    /// Whether the advice may be to drop the work, because its client has seen the failure and can ask again.
    pub(super) may_be_dismissed: bool,
}

/// The services without an outside effect. A request in [`RECIPES`] must reach each of the others.
pub(super) const WITHOUT_EFFECTS: [&str; 3] = ["Cart", "Providers", "Support"];

pub(super) const APPROVAL: Recipe =
    recipe("Order/CASE/run", r#""home""#, &["mail please approve CASE with the code ...", "ship home"]);

pub(super) const PURCHASE: Recipe = recipe(
    "Checkout/buy",
    r#"{"item": "tea", "card": "visa", "address": "home"}"#,
    &["charge visa", "reserve tea", "ship home"],
);

pub(super) const WEBHOOK: Recipe = recipe("Contracts/sign", r#""lease""#, &["sign lease ..."]);

const TASK: Recipe = recipe("Reports/build", r#""sales""#, &["end sales"]);

const PLAN: Recipe = Recipe {
    probe: Some(r#"abide sql --json "select status from sys_invocation where status = 'scheduled'""#),
    ..recipe("Reports/plan", "", &["end draft", r#"{"status":"scheduled"}"#])
};

/// The recipes that Go and Java have too.
pub(super) const PORTED: &[Recipe] = &[APPROVAL, PURCHASE, TASK, PLAN];

pub(super) const RECIPES: &[Recipe] = &[
    APPROVAL,
    PURCHASE,
    Recipe { fallback: Some(&["mail invoice for visa"]), ..recipe("Billing/collect", r#""visa""#, &["charge visa"]) },
    Recipe {
        fallback: Some(&["charge visa", "mail inv_... failed: ..."]),
        outlasts_retention: true,
        ..recipe("Renewals/renew", r#"{"invoice": "CASE", "card": "visa"}"#, &["charge visa"])
    },
    Recipe {
        probe: Some(r#"psql -At -c "select 'balance ' || balance from accounts where name = 'CASE'""#),
        outlasts_retention: true,
        ..recipe("Ledger/credit", r#"{"id": "CASE", "account": "CASE", "amount": 5}"#, &["balance 5"])
    },
    recipe("Campaign/launch", r#"["home", "office"]"#, &["ship home", "ship office"]),
    recipe("Mailer/mail", r#""offer""#, &["mail offer"]),
    recipe(
        "Signup/welcome",
        r#"{"email": "ada@example.com", "address": "home"}"#,
        &["mail new user ada@example.com", "mail welcome ada@example.com", "ship home"],
    ),
    recipe("Book/CASE/run", r#"["one", "two"]"#, &["end one", "end two"]),
    recipe("Preview/CASE/changed", "", &["end CASE"]),
    recipe("Album/CASE/add", r#""cover""#, &["end cover"]),
    TASK,
    PLAN,
    recipe("Timeouts/step", r#""sales""#, &["end sales"]),
    Recipe { has_deadline: true, may_be_dismissed: true, ..recipe("Timeouts/deadline", r#""sales""#, &["end sales"]) },
    Recipe {
        probe: Some(
            "abide sql --json \"select key as answer from state \
             where service_key = 'CASE' and value_utf8 like '%We have%' and value_utf8 not like '%cut_:%'\"",
        ),
        may_be_dismissed: true,
        ..recipe("Agent/CASE/ask", r#""What is the stock of cups?""#, &[r#"{"answer":...}"#])
    },
    WEBHOOK,
];

const fn recipe(target: &'static str, input: &'static str, effects: &'static [&'static str]) -> Recipe {
    Recipe {
        target,
        input,
        effects,
        fallback: None,
        probe: None,
        outlasts_retention: false,
        has_deadline: false,
        may_be_dismissed: false,
    }
}
