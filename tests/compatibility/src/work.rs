//! Starts work of every kind and leaves it in flight. Start at [`Work::start`].
//!
//! Each function starts some work, waits until it has the intended status, and adds the requests that finish it to the
//! script.

use std::collections::BTreeMap;

use abide_test_cluster::observe::until;
use serde_json::{Value, json};

use crate::draws::Draws;
use crate::nodes::Nodes;
use crate::script::{Request, Script, attach, has_status, operation, text};
use crate::services::{Job, Wait};

const CLOSED_KEY: &str = "key:Account/closed";

/// Work in flight.
pub(crate) struct Work<'a> {
    nodes: &'a Nodes,
    /// The ids of the invocations, by name.
    pub(crate) ids: BTreeMap<String, String>,
    /// The requests that finish the work.
    script: Script,
}

impl<'a> Work<'a> {
    /// Registers the services and starts all kinds of work that the cluster supports.
    pub(crate) async fn start(nodes: &'a Nodes) -> Work<'a> {
        let mut work = Work { nodes, ids: BTreeMap::new(), script: Script::default() };
        // The first release has no schedules, instances, paused keys or state that expires.
        let has_schedules = nodes.has_route("/schedules").await;
        // A node that knows the services then also knows the rules.
        let rule = json!([{ "pattern": "tenant", "limits": { "concurrency": 1 } }]);
        work.now(Request::new("admin PUT /limits/rules").body(rule)).await;
        if has_schedules {
            let early_pause = Request::new("admin PATCH /limits/rules?force=true");
            work.now(early_pause.body(json!([{ "pattern": CLOSED_KEY, "paused": true }])).once_enabled()).await;
        }
        nodes.register().await;
        if has_schedules {
            work.instances().await;
            work.schedules().await;
            work.paused_key().await;
        }
        work.results().await;
        work.attempts().await;
        work.timers().await;
        work.suspended().await;
        work.queue_of_a_key().await;
        work.limit().await;
        work.workflows().await;
        work
    }

    /// Like [`Self::start`], with work that would crowd the lists of the tour. Returns the requests that finish it.
    pub(crate) async fn start_for_archive(nodes: &'a Nodes) -> Script {
        let mut work = Work::start(nodes).await;
        let mut draws = Draws::default();
        draws.add(&nodes.cluster).await;
        work.script.requests.extend(draws.requests);
        let has_code_versions = nodes.has_route("/api/v1/deployments/prune").await;
        // After the start of a ramp, a new invocation could run on the candidate, which has no version.
        if has_code_versions {
            work.code_version().await;
        }
        if nodes.has_route("/api/v1/traffic").await {
            work.labels().await;
            work.backlog().await;
            work.releases().await;
        }
        if nodes.has_route("/api/v1/state-entries/{service}/{key}").await {
            work.large_values().await;
            work.sealed_log_file().await;
        }
        if nodes.has_route("/api/v1/stream-messages").await {
            work.stream().await;
        }
        if nodes.has_route("/api/v1/plans/{operation}").await {
            work.scoped_object().await;
            work.inherited_tenant().await;
            work.counted_callback().await;
            work.repaired_tree().await;
            work.restarted_workflow().await;
        }
        if nodes.has_route("/invocations/{invocation_id}/dismiss").await {
            work.dismissed_failure().await;
            work.successor().await;
            work.counted_retry().await;
            work.paused_key_in_a_scope().await;
            work.streaming_deployment().await;
        }
        if has_code_versions {
            work.killed_as_failure().await;
            work.inheriting_pause().await;
            work.request_settings().await;
        }
        if nodes.has_route("/api/v1/figures").await {
            // A single node has no peer that confirms the jump of ten years, so it deletes nothing for an hour.
            if nodes.cluster.len() > 1 {
                work.expiring_workflow().await;
            }
            work.contested_workflow().await;
        }
        work.script
    }

    /// A completed workflow that expires without a timer and without a read, together with its state and its promises.
    async fn expiring_workflow(&mut self) {
        let retain =
            |time| Request::new("admin PATCH /services/Order").body(json!({ "workflow_completion_retention": time }));
        self.now(retain("1d")).await;
        for promise in ["paid", "shipped"] {
            self.now(Request::new("ingress POST /Order/expiring/resolve").body(promise)).await;
        }
        let id = self.send("expiring", Request::new("ingress POST /Order/expiring/run/send"), "completed").await;
        self.now(retain("36500d")).await;
        let tables = [
            (format!("sys_invocation where id = '{id}'"), 1),
            ("state where service_key = 'expiring'".to_owned(), 1),
            ("sys_promise where service_key = 'expiring'".to_owned(), 2),
        ];
        for (table, rows) in tables {
            let count = format!("select count(*) as found from {table}");
            self.now(Request::rows(&count, json!([{ "found": rows }]))).await;
            self.later(Request::rows(&count, json!([{ "found": 0 }])));
        }
    }

    /// A workflow that belongs to the schedule that has started it. Two other schedules have the same key and time.
    async fn contested_workflow(&mut self) {
        // Its times are in 2011 and 2110.
        let definition = json!({
            "service": "Lottery", "key": "nightly", "handler": "run", "interval": "36500d", "offset": "15000d",
        });
        for name in ["owner", "rival", "latecomer"] {
            self.now(Request::new(format!("admin PUT /schedules/{name}")).body(&definition)).await;
        }
        let year = json!({ "from": "2011-01-01T00:00:00Z", "until": "2012-01-01T00:00:00Z" });
        let backfill = |name| Request::new(format!("admin POST /schedules/{name}/backfill")).body(&year);
        let has_run =
            |name, run| Request::new(format!("admin GET /schedules/{name}")).until(json!({ "history": [run] }));
        let taken = json!({ "status": "skipped", "reason": "taken" });

        self.now(backfill("owner")).await;
        let owner = self.now(has_run("owner", json!({ "status": "running" }))).await;
        let id = text(&owner["history"][0]["invocation_id"]);
        self.now(has_status(&id, "suspended")).await;
        self.now(backfill("rival")).await;
        self.repeat(has_run("rival", taken.clone())).await;
        self.later(backfill("latecomer"));
        self.later(has_run("latecomer", taken));
        self.later(Request::new("ingress POST /Work/signal").body(&id));
        self.later(has_run("owner", json!({ "status": "succeeded" })));
    }

    /// An invocation that keeps its code version, although its service has a later one.
    async fn code_version(&mut self) {
        self.set_code_version(2).await;
        let id = self.run("versioned", Wait::CodeVersion, "suspended").await;
        self.repeat(Request::new(format!("admin GET /invocations/{id}")).returns(json!({ "code_version": 2 }))).await;
        self.set_code_version(3).await;
        self.repeat(Request::new("admin GET /services/Work").until(json!({ "code_version": 3 }))).await;
        self.ends("versioned", "before (2) after", &["last"]);
    }

    async fn set_code_version(&self, version: u32) {
        let deployments = self.now(Request::new("admin GET /deployments")).await;
        let update = Request::new(format!("admin PATCH /deployments/{}", text(&deployments["deployments"][0]["id"])));
        self.now(update.body(json!({ "overwrite": true, "code_versions": { "Work": version } }))).await;
    }

    /// A failure that an operator has ended with its last error.
    async fn killed_as_failure(&mut self) {
        let id = self.run("abandoned", Wait::FailingStep, "backing-off").await;
        let kill = Request::new("admin POST /internal/invocations_batch_operations/kill-as-failure");
        self.now(kill.body(json!({ "invocation_ids": [id] }))).await;
        let ending =
            format!("select completion_failure like '%not yet%' as has_error from sys_invocation where id = '{id}'");
        self.repeat(Request::rows(&ending, json!([{ "has_error": true }]))).await;
    }

    /// A rule that only pauses its scope, and inherits its limits.
    async fn inheriting_pause(&mut self) {
        self.now(pause("resting", true)).await;
        let rule = "select paused, inherits from sys_rules where pattern = 'resting'";
        self.repeat(Request::rows(rule, json!([{ "paused": true, "inherits": true }]))).await;
    }

    /// A deployment that never streams, and whose requests have a limit.
    async fn request_settings(&mut self) {
        let path = format!("/deployments/{}", self.ids["candidate"]);
        let settings = json!({ "stream": false, "request_limit": "20s" });
        self.now(Request::new(format!("admin PATCH {path}")).body(&settings)).await;
        self.repeat(Request::new(format!("admin GET {path}")).until(settings)).await;
    }

    /// A failure that has left its incident.
    async fn dismissed_failure(&mut self) {
        let id = self.run("dismissed", Wait::RefusedStep, "completed").await;
        self.now(operation(&id, "dismiss")).await;
        let why = Request::new(format!("admin GET /api/v1/invocations/{id}/why"));
        self.repeat(why.returns(json!({ "links": [{ "dismissed": true }] }))).await;
    }

    /// An invocation that names its restart.
    async fn successor(&mut self) {
        let id = self.run("original", Wait::Nothing, "completed").await;
        let successor = text(&self.now(operation(&id, "restart-as-new")).await["new_invocation_id"]);
        self.now(has_status(&successor, "completed")).await;
        let original = Request::new(format!("admin GET /invocations/{id}"));
        self.repeat(original.returns(json!({ "restarted_as": successor }))).await;
    }

    /// The count of retries, which remains after the invocation has ended.
    async fn counted_retry(&mut self) {
        let query = format!("select retries from sys_invocation where id = '{}'", self.ids["retrying"]);
        self.repeat(Request::rows(&query, json!([{ "retries": 1 }]))).await;
    }

    /// A rule that pauses a key in one scope, but not in another.
    async fn paused_key_in_a_scope(&mut self) {
        const PATTERN: &str = "key:Account@shop/frozen";
        self.now(pause(PATTERN, true)).await;
        let rule = format!("select pattern from sys_rules where pattern = '{PATTERN}'");
        self.repeat(Request::rows(&rule, json!([{ "pattern": PATTERN }]))).await;
        let append = Request::new("ingress POST /restate/scope/shop/send/Account/frozen/append");
        let id = self.send("frozen", append.body("a"), "pending").await;
        let elsewhere = Request::new("ingress POST /restate/scope/other/call/Account/frozen/append");
        self.later(elsewhere.body("b").returns("b"));
        self.later(has_status(&id, "pending"));
        self.later(pause(PATTERN, false));
        self.ends("frozen", "a", &[]);
    }

    /// A deployment that may stream over HTTP/1.1.
    async fn streaming_deployment(&mut self) {
        let path = format!("/deployments/{}", self.ids["standby"]);
        let setting = json!({ "stream_http_11": true });
        self.now(Request::new(format!("admin PATCH {path}")).body(&setting)).await;
        self.repeat(Request::new(format!("admin GET {path}")).until(setting)).await;
    }

    /// An object whose key also exists outside its scope.
    async fn scoped_object(&mut self) {
        let append = Request::new("ingress POST /restate/scope/shop/call/Account/saved/append");
        self.now(append.clone().body("x").returns("x")).await;
        self.later(append.body("y").returns("xy"));
    }

    /// A callee without a scope, whose caller has one.
    async fn inherited_tenant(&mut self) {
        let send = job("ingress POST /restate/scope/shop/send/Work/run", "outer", call_of("inner", Wait::HangingStep));
        self.send("outer", send, "suspended").await;
        self.wait_for_step("inner/hanging").await;
        self.ends("outer", "before (before (after) after) after", &["last"]);
        self.script.steps.extend(["inner/hanging", "inner/last"].map(String::from));
    }

    /// A rule that counts the handlers that wait for a callback.
    async fn counted_callback(&mut self) {
        let rule = json!([{ "pattern": "jobs", "limits": { "concurrency": 1 }, "count_callbacks": true }]);
        self.now(Request::new("admin PUT /limits/rules").body(rule)).await;
        let change = json!([{ "pattern": "jobs", "priority": 1 }]);
        let change = Request::new("admin PATCH /limits/rules").body(change);
        self.repeat(change.returns(json!([{ "count_callbacks": true }]))).await;
    }

    /// A repaired caller that waits for the restart of its callee.
    async fn repaired_tree(&mut self) {
        let failed = self.run("repaired", call_of("payment", Wait::RefusedStep), "completed").await;
        let repair = Request::new("admin POST /internal/invocations_batch_operations/repair");
        self.now(repair.body(json!({ "invocation_ids": [failed] }))).await;
        let restart = format!("select id, status from sys_invocation where restarted_from = '{failed}'");
        let restart = self.now(Request::rows(&restart, json!([{ "status": "suspended" }]))).await;
        self.ids.insert("repaired".to_owned(), text(&restart["rows"][0]["id"]));
        self.ends("repaired", "before (before (after) after) after", &["last"]);
        self.script.steps.extend(["payment/refused", "payment/last"].map(String::from));
    }

    /// A workflow that has restarted under its key, with its first step, its state and one promise.
    async fn restarted_workflow(&mut self) {
        let resolve = |name| Request::new("ingress POST /Order/again/resolve").body(name);
        let id = self.send("again", Request::new("ingress POST /Order/again/run/send"), "suspended").await;
        self.now(resolve("shipped")).await;
        self.now(operation(&id, "kill")).await;
        self.now(operation(&id, "restart-as-new?from=3")).await;
        self.now(has_status(&id, "suspended")).await;
        self.later(resolve("paid"));
        self.ends("again", "before (paid shipped) after", &["last"]);
    }

    /// An open stream, which takes a further message later.
    async fn stream(&mut self) {
        let settings = json!({ "streams": true, "stream_retention": "36500d" });
        self.now(Request::new("admin PATCH /services/Account").body(settings).once_enabled()).await;
        let request = |method| Request::new(format!("ingress {method} /api/v1/streams/Account/ada/log"));
        self.now(request("PUT").body(["before"])).await;
        self.later(request("POST").body("after"));
        self.later(request("GET").returns(["before", "after"]));
    }

    async fn labels(&mut self) {
        let send = job("ingress POST /Work/run/send", "labelled", Wait::Awakeable);
        let id = self.send("labelled", send.header("x-abide-label-order", "A7"), "suspended").await;
        for name in ["A7", "labelled"] {
            let search = Request::new(format!("admin GET /api/v1/invocations?q={name}"));
            self.repeat(search.returns(json!({ "invocations": [{ "id": id }] }))).await;
        }
        let awakeable = self.nodes.services.awakeable("labelled");
        let resolve = format!("admin POST /api/v1/invocations/{id}/awakeables/{awakeable}/resolve");
        self.later(Request::new(resolve).body("resolved"));
        self.ends("labelled", "before (resolved) after", &["last"]);
    }

    /// A state and results that share their pieces.
    async fn large_values(&mut self) {
        const WORD_BYTES: usize = 1_000_000;
        let append = Request::new("ingress POST /Account/large/append");
        for letter in ["a", "b", "c", "d", "e"] {
            self.now(append.clone().body(letter.repeat(WORD_BYTES))).await;
        }
        // The version is a hash of the whole state, so the script does not have to contain the value.
        let state = Request::new("admin GET /api/v1/state/Account/large");
        let version = text(&self.now(state.clone()).await["version"]);
        self.later(state.returns(json!({ "version": version })));
        self.later(append.body("z"));
        let length =
            r#"select value_length from state where service_key = 'large' and value_utf8 like '"a%ab%bc%cd%de%ez"'"#;
        // The value is a JSON string: five words, one more letter and two quotes.
        self.later(Request::rows(length, json!([{ "value_length": 5 * WORD_BYTES + 3 }])));
    }

    /// Fills a file of one log server, which has 32 MiB and is then sealed. The scope keeps the calls in one partition.
    async fn sealed_log_file(&mut self) {
        let padding = "p".repeat(6_000_000);
        for number in 0..6 {
            let job = json!({ "name": format!("padded{number}"), "wait": "nothing", "padding": padding });
            let call = Request::new("ingress POST /restate/scope/padded/call/Work/run");
            self.now(call.body(job)).await;
        }
        let results =
            "select count(*) as calls from sys_invocation where scope = 'padded' and completion_result = 'success'";
        self.repeat(Request::rows(results, json!([{ "calls": 6 }]))).await;
    }

    /// More retries than the two leaders keep in memory.
    async fn backlog(&mut self) {
        for name in (0..140).map(|number| format!("deferred{number}")) {
            self.run(&name, Wait::FailingStep, "backing-off").await;
            self.ends(&name, "before (after) after", &["failing", "last"]);
        }
    }

    /// A deployment on standby with a moved invocation, and another one in a ramp.
    async fn releases(&mut self) {
        let id = self.run("moved", Wait::Sleep, "suspended").await;
        let standby = self.standby("standby").await;
        let candidate = self.standby("candidate").await;
        let moves = Request::new(format!("admin POST /api/v1/deployments/{standby}/moves"));
        self.now(moves.body(json!({ "invocation_ids": [id] }))).await;
        let pinned = format!("select pinned_deployment_id as id from sys_invocation where id = '{id}'");
        self.repeat(Request::rows(&pinned, json!([{ "id": standby }]))).await;
        self.ends("moved", "before (slept) after", &["last"]);
        self.ids.insert("standby".to_owned(), standby);

        let ramp = Request::new(format!("admin PUT /api/v1/deployments/{candidate}/traffic"));
        self.now(ramp.body(json!({ "steps": [25, 100], "every": "36500d" }))).await;
        let traffic = Request::new("admin GET /api/v1/traffic");
        let shares = json!({ "deployments": [
            { "state": "current" }, { "state": "standby" }, { "state": "candidate", "ramp": { "percent": 25 } },
        ] });
        self.repeat(traffic.returns(shares)).await;
        self.ids.insert("candidate".to_owned(), candidate);
        // The other requests could end the ramp.
        self.script.requests.rotate_right(1);
    }

    async fn standby(&self, host: &str) -> String {
        let deployment = json!({ "uri": format!("http://{host}.invalid"), "standby": true });
        let register = Request::new("admin POST /deployments").body(deployment);
        text(&self.now(register.once_enabled()).await["id"])
    }

    async fn results(&mut self) {
        let call = job("ingress POST /Work/run", "succeeded", Wait::Nothing);
        self.repeat(call.returns("before () before")).await;
        let call = Request::new("ingress POST /Work/fail").header("idempotency-key", "failed");
        self.repeat(call.fails(418, "before")).await;
        let append = Request::new("ingress POST /Account/saved/append");
        self.now(append.clone().body("a").returns("a")).await;
        self.later(append.body("b").returns("ab"));
    }

    async fn attempts(&mut self) {
        self.run("running", Wait::HangingStep, "running").await;
        self.wait_for_step("running/hanging").await;
        self.ends("running", "before (after) after", &["hanging", "last"]);

        self.run("retrying", Wait::FailingStep, "backing-off").await;
        self.ends("retrying", "before (after) after", &["failing", "last"]);

        let id = self.run("paused", Wait::FailingStep, "backing-off").await;
        self.now(operation(&id, "pause")).await;
        self.now(has_status(&id, "paused")).await;
        self.later(has_status(&id, "paused"));
        self.later(operation(&id, "resume"));
        self.ends("paused", "before (after) after", &["failing", "last"]);

        let id = self.run("cancelled", Wait::Cancellation, "suspended").await;
        self.now(operation(&id, "cancel")).await;
        self.wait_for_step("cancelled/hanging").await;
        self.ends("cancelled", "before (409) after", &["hanging", "last"]);
    }

    async fn timers(&mut self) {
        self.run("sleeping", Wait::Sleep, "suspended").await;
        self.ends("sleeping", "before (slept) after", &["last"]);

        let send = job("ingress POST /Work/run/send?delay=1h", "delayed", Wait::Header);
        let send = send.header("authorization", "Bearer example");
        self.send("delayed", send, "scheduled").await;
        self.ends("delayed", "after (Bearer example) after", &["first", "last"]);

        let send = job("ingress POST /Work/run/send?delay=36500d", "distant", Wait::Nothing);
        let id = self.send("distant", send, "scheduled").await;
        self.later(has_status(&id, "scheduled"));
        self.later(operation(&id, "kill"));
        self.later(attach(&id).fails(409, "killed"));
    }

    async fn suspended(&mut self) {
        self.run("caller", Wait::Call, "suspended").await;
        let callee = "select status from sys_invocation where invoked_by = 'service'";
        self.now(Request::rows(callee, json!([{ "status": "suspended" }]))).await;
        self.ends("caller", "before (before (slept) after) after", &["last"]);
        self.script.steps.push("callee/last".to_owned());

        let id = self.run("awaiting", Wait::Awakeable, "suspended").await;
        self.run("attached", Wait::Attach(id.clone()), "suspended").await;
        self.later(has_status(&id, "suspended"));
        self.resolve_later("awaiting");
        self.ends("awaiting", "before (resolved) after", &["last"]);
        self.ends("attached", "before (before (resolved) after) after", &["last"]);

        let id = self.run("signalled", Wait::Signal, "suspended").await;
        self.later(Request::new("ingress POST /Work/signal").body(id));
        self.ends("signalled", "before (signalled) after", &["last"]);
    }

    async fn queue_of_a_key(&mut self) {
        let hold = Request::new("ingress POST /Account/held/hold/send");
        self.send("holder", hold, "suspended").await;
        let append = Request::new("ingress POST /Account/held/append/send");
        let first = self.send("queued", append.clone().body("1"), "pending").await;
        let change = json!({ "object_key": "held", "new_state": { "words": b"\"changed\"" } });
        self.now(Request::new("admin POST /services/Account/state").body(change)).await;
        self.send("queued-last", append.body("2"), "pending").await;
        self.later(has_status(&first, "pending"));
        self.resolve_later("holder");
        self.ends("holder", "resolved", &[]);
        self.ends("queued", "before1", &[]);
        self.ends("queued-last", "changed2", &[]);
    }

    async fn limit(&mut self) {
        let rules = "select concurrency from sys_rules where pattern = 'tenant'";
        self.repeat(Request::rows(rules, json!([{ "concurrency": 1 }]))).await;
        let line = "ingress POST /restate/scope/tenant/send/Work/run";
        self.send("admitted", job(line, "admitted", Wait::HangingStep), "running").await;
        self.wait_for_step("admitted/hanging").await;
        self.send("limited", job(line, "limited", Wait::Nothing), "pending").await;
        self.ends("admitted", "before (after) after", &["hanging", "last"]);
        self.ends("limited", "after () after", &["first", "last"]);

        let query = Request::query("select vqueue_id from sys_invocation where scope = 'stopped'");
        let line = "ingress POST /restate/scope/stopped/send/Work/run";
        self.send("opener", job(line, "opener", Wait::Nothing), "completed").await;
        let queue = text(&self.now(query).await["rows"][0]["vqueue_id"]);
        self.now(Request::new(format!("admin POST /vqueues/{queue}/pause"))).await;
        let id = self.send("stopped", job(line, "stopped", Wait::Nothing), "pending").await;
        self.later(has_status(&id, "pending"));
        self.later(Request::new(format!("admin POST /vqueues/{queue}/resume")));
        self.ends("stopped", "after () after", &["first", "last"]);
        self.ids.insert("queue".to_owned(), queue);
    }

    async fn workflows(&mut self) {
        let run = |key| Request::new(format!("ingress POST /Order/{key}/run/send"));
        let resolve = |key, name| Request::new(format!("ingress POST /Order/{key}/resolve")).body(name);
        // The handler has not asked for this promise yet.
        self.now(resolve("open", "shipped")).await;
        self.send("open", run("open"), "suspended").await;
        self.later(resolve("open", "paid"));
        self.ends("open", "before (paid shipped) after", &["last"]);

        self.now(resolve("done", "paid")).await;
        self.now(resolve("done", "shipped")).await;
        self.send("done", run("done"), "completed").await;
        self.later(run("done").returns(json!({ "status": "PreviouslyAccepted" })));
        self.ends("done", "before (paid shipped) before", &[]);
    }

    async fn schedules(&mut self) {
        let retention = json!({ "state_retention": "36500d" });
        self.now(Request::new("admin PATCH /services/Account").body(retention)).await;
        let tomorrow = Request::query("select to_char(now() + interval '1 day', '%Y-%m-%dT%H:%M:%SZ') as time");
        let tomorrow = self.now(tomorrow).await["rows"][0]["time"].take();
        let words = |key| Request::new(format!("ingress POST /Account/{key}/get"));
        for name in ["due", "halted"] {
            let schedule = json!({
                "service": "Account", "key": name, "handler": "append", "payload": "x",
                "interval": "1s", "start": tomorrow, "max_runs": 2, "overlap": "allow",
            });
            self.now(Request::new(format!("admin PUT /schedules/{name}")).body(schedule).once_enabled()).await;
        }
        self.now(Request::new("admin POST /schedules/halted/pause").body(json!({ "note": "wait" }))).await;
        self.now(Request::new("admin POST /schedules/halted/trigger")).await;
        self.now(words("halted").until("x")).await;
        self.later(words("due").until("xx"));
        self.later(words("halted").returns("x"));
        self.later(Request::new("admin POST /schedules/halted/resume"));
        self.later(words("halted").until("xxx"));
    }

    async fn paused_key(&mut self) {
        let append = Request::new("ingress POST /Account/closed/append/send");
        let id = self.send("closed", append.body("a"), "ready").await;
        self.later(has_status(&id, "ready"));
        self.later(pause(CLOSED_KEY, false));
        self.ends("closed", "a", &[]);
    }

    /// A service with three instances keeps them for ten minutes without heartbeats.
    async fn instances(&mut self) {
        let ids = ["a", "b", "c"];
        for id in ids {
            let instance = json!({ "serviceId": "payments", "instanceId": id, "ip": "192.0.2.1", "port": 9080 });
            self.now(Request::new("ingress POST /api/v1/registry/instances").body(instance).once_enabled()).await;
        }
        let instances = json!({ "instances": ids.map(|id| json!({ "instanceId": id })) });
        self.later(Request::new("ingress GET /api/v1/discovery/instances/payments").returns(instances));
    }

    /// Sends `Work/run` and waits until it has this status. Returns its id.
    async fn run(&mut self, name: &str, wait: Wait, status: &str) -> String {
        let request = job("ingress POST /Work/run/send", name, wait);
        self.send(name, request, status).await
    }

    async fn send(&mut self, name: &str, request: Request, status: &str) -> String {
        let id = text(&self.now(request).await["invocationId"]);
        self.now(has_status(&id, status)).await;
        self.ids.insert(name.to_owned(), id.clone());
        id
    }

    /// Waits until a step has started. The steps before it are recorded then.
    async fn wait_for_step(&self, step: &str) {
        let has_started = async || self.nodes.services.steps().iter().any(|started| started == step);
        until(&format!("{step} has started"), has_started).await;
    }

    fn resolve_later(&mut self, name: &str) {
        let id = self.nodes.services.awakeable(name);
        self.later(Request::new(format!("ingress POST /restate/awakeables/{id}/resolve")).body("resolved"));
    }

    /// Expects that an invocation returns this result after these remaining steps.
    fn ends(&mut self, name: &str, result: &str, steps: &[&str]) {
        self.later(attach(&self.ids[name]).returns(result));
        self.script.steps.extend(steps.iter().map(|step| format!("{name}/{step}")));
    }

    async fn now(&self, request: Request) -> Value {
        request.check(&self.nodes.cluster).await
    }

    fn later(&mut self, request: Request) {
        self.script.requests.push(request);
    }

    /// Expects the same response now and later.
    async fn repeat(&mut self, request: Request) {
        self.now(request.clone()).await;
        self.later(request);
    }
}

fn job(line: &str, name: &str, wait: Wait) -> Request {
    let request = Request::new(line).header("idempotency-key", name);
    let name = name.to_owned();
    request.body(Job { name, wait })
}

fn call_of(name: &str, wait: Wait) -> Wait {
    Wait::CallOf(Box::new(Job { name: name.to_owned(), wait }))
}

fn pause(pattern: &str, paused: bool) -> Request {
    let rules = json!([{ "pattern": pattern, "paused": paused }]);
    Request::new("admin PATCH /limits/rules").body(rules)
}
