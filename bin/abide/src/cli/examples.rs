//! Examples and notes in the help of commands.

pub(super) const ROOT: &str = "\
Examples:
  abide dev
  abide call Greeter/greet '\"Ada\"'
  abide invocations

Run `abide help COMMAND` to learn more about a command.";

pub(super) const INIT: &str = "\
Examples:
  abide init typescript
  abide init go shop";

pub(super) const DEV: &str = "\
The server is the `abide-server` in the folder ABIDE_BIN, beside this program, or on the PATH. Environment variables
such as ABIDE_DEFAULT_JOURNAL_RETENTION set its options.

Examples:
  abide dev
  abide dev --nodes 3 -- npm start
  abide dev --path /restate -- npx next dev -H 127.0.0.1
  abide dev 9080 http://localhost:9081 --data ./abide-data";

pub(super) const TEST: &str = "\
Each service gets a free port in the variable PORT. The tests find the server in ABIDE_INGRESS_URL and ABIDE_ADMIN_URL.
The exit code is that of the tests, or 1 if they pass in spite of a journal mismatch or a deadlock.

Examples:
  abide test -- npm test
  abide test --service 'node app.js' --repeat-steps --skip-sleeps -- node --test";

pub(super) const RUN: &str = "\
When this program receives SIGTERM, it deregisters the service, waits until its requests are complete, and passes the signal
on. Register the deployment once: `abide services register registry://payments`.

With `--connect`, the service needs no open port. This program connects with the key in RESTATE_CONNECT_KEY, and passes
attempts to the service. Register that deployment once too: `abide services register connect://render-v1`.

Examples:
  abide run -- node app.js
  abide run --service payments --port 9080 -- python -m uvicorn app:app --port 9080
  abide run --connect render-v1 --slots 2 -- java -jar render.jar";

pub(super) const RUNNERS: &str = "\
Examples:
  abide runners
  abide runners --json";

pub(super) const SERVICES: &str = "\
Examples:
  abide services
  abide services show Greeter
  abide services versions Greeter
  abide services register http://localhost:9080
  abide services register http://localhost:9080 --force --expect-version 2
  abide services move Checkout Cart --from restate:9070 --dry-run";

pub(super) const DEPLOYMENTS: &str = "\
A deployment is named by its id or its URL.

Examples:
  abide deployments check --unfinished-only -- node app.js
  abide services register http://localhost:9081 --standby
  abide deployments check http://localhost:9081
  abide deployments ramp http://localhost:9081 --steps 5,25,100 --every 10m
  abide deployments rollback
  abide deployments move http://localhost:9080 --to http://localhost:9081
  abide deployments remove http://localhost:9080
  abide deployments prune --dry-run";

pub(super) const CALL: &str = "\
Examples:
  abide call Greeter/greet '\"Ada\"'
  abide call Counter/visits/add 1
  abide call Greeter/steps '\"order-1\"' --send";

pub(super) const INVOCATIONS: &str = "\
In place of an id, use a key, an idempotency key, the value of a label, `label=value` or `Service/key`.

Examples:
  abide invocations list --status backing-off
  abide invocations list --status failed --since yesterday --until '2h ago'
  abide invocations A-1042
  abide invocations resume --service Order --status paused --deployment latest
  abide invocations why inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz
  abide invocations restart inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz --from charge";

pub(super) const CANCEL: &str = "\
Examples:
  abide invocations cancel Order/42
  abide invocations cancel --service Order --status scheduled";

pub(super) const KILL: &str = "\
Examples:
  abide invocations kill Order/42
  abide invocations kill --incident inc_3fa2c19b07de --as-failure";

pub(super) const RESUME: &str = "\
Examples:
  abide invocations resume Order/42
  abide invocations resume --incident inc_3fa2c19b07de --deployment latest --check";

pub(super) const RESTART: &str = "\
With only an id, all steps run again. With a filter, that needs `--answer start-over`.

Examples:
  abide invocations restart --incident inc_3fa2c19b07de --repair --dry-run
  abide invocations restart Order/42 --repair
  abide invocations restart Order/42 --from charge";

pub(super) const COMPLETE: &str = "\
Examples:
  abide invocations complete Order/42 '\"approved\"'
  abide invocations complete Order/42 --reject 'out of stock'";

pub(super) const NOTIFY: &str = "\
Examples:
  abide incidents notify Alerts/report
  abide incidents notify
  abide incidents notify --remove";

pub(super) const INCIDENTS: &str = "\
Examples:
  abide incidents
  abide invocations list --incident inc_3fa2c19b07de
  abide invocations resume --incident inc_3fa2c19b07de --deployment latest --check";

pub(super) const SCHEDULES: &str = "\
Examples:
  abide schedules set report Greeter/greet '\"Ada\"' --cron '0 9 * * MON-FRI' --time-zone Europe/Berlin
  abide schedules set cleanup Counter/page/reset --interval 1h
  abide schedules show report
  abide schedules apply -f schedules.toml";

pub(super) const LIMITS: &str = "\
Examples:
  abide limits
  abide limits set tenant-1 --concurrency 10 --rate 100/second
  abide limits pause service:Shop --note 'the database is down'
  abide limits pause key:Cart/1 --scope tenant-1
  abide limits resume service:Shop";

pub(super) const STATE: &str = "\
Examples:
  abide state get Counter
  abide state get Counter visits count
  abide state set Counter visits count 5
  abide state clear Counter visits";

pub(super) const STREAMS: &str = "\
Examples:
  abide streams enable Chat --retention 7d
  abide streams list Chat
  abide streams follow Chat/ada/answer";

pub(super) const SQL: &str = "\
Examples:
  abide sql 'select target, status, last_failure from sys_invocation limit 10'
  abide sql 'show tables'";

pub(super) const MCP: &str = "\
The assistant starts this command and connects to its stdin and stdout.

Examples:
  abide mcp
  abide mcp --admin http://node1:9070 --allow-changes";

pub(super) const COMPLETIONS: &str = "\
Examples:
  abide completions bash > ~/.local/share/bash-completion/completions/abide";
