"""The rows that send SQL: what operators ask, and the lists of the web UI."""

from functools import partial

from cases.interfaces.history import SUCCESSFUL_ORDERS
from cases.interfaces.meter import Row
from cases.interfaces.trial import Group, Trial

# The UI also reads `restarted_as`, which the peer lacks.
UI_LIST = (
    "select id, target, scope, status, created_at, modified_at, scheduled_start_at, completed_at, retry_count, next_retry_at,"
    " last_failure, completion_result, completion_failure from sys_invocation"
)
# `{order}` stands for the id of one stored invocation, and `{orders}` for a list of 50.
QUERIES = {
    "sql-select-1": "select 1",
    "sql-latest-20": "select * from sys_invocation order by created_at desc limit 20",
    "sql-latest-20-of-service": "select * from sys_invocation where target_service_name = 'Order' order by created_at desc limit 20",
    "sql-last-modified-20": "select * from sys_invocation order by modified_at desc limit 20",
    "sql-any-20": "select * from sys_invocation limit 20",
    "sql-by-id": "select * from sys_invocation where id = '{order}'",
    "sql-by-50-ids": "select * from sys_invocation where id in ({orders})",
    "sql-by-key": "select * from sys_invocation where target_service_name = 'Order' and target_service_key = 'k7'",
    "sql-by-target": "select id, status from sys_invocation where target = 'Order/k7/put'",
    "sql-by-service-and-status": "select * from sys_invocation where target_service_name = 'Stuck' and status = 'paused'",
    "sql-unfinished": "select id, target, status from sys_invocation where status != 'completed'",
    "sql-failed": "select id, completion_failure from sys_invocation where completion_result = 'failure'",
    "sql-group-by-status": "select target_service_name, status, count(*) from sys_invocation group by 1, 2",
    "sql-group-by-handler": (
        "select target_handler_name, completion_result, count(*), max(completed_at - created_at) from sys_invocation"
        " group by 1, 2"
    ),
    "sql-group-by-minute": (
        "select date_trunc('minute', created_at), count(*) from sys_invocation"
        " where created_at > now() - interval '1 hour' group by 1 order by 1"
    ),
    "sql-group-by-key": "select target_service_key, count(*) as n from sys_invocation group by 1 order by n desc limit 10",
    "sql-journal-by-id": "select * from sys_journal where id = '{order}'",
    "sql-journal-scan": "select entry_type, count(*) from sys_journal group by 1",
    "sql-journal-like": "select id from sys_journal where entry_json like '%declined%'",
    "sql-state-by-key": "select * from state where service_name = 'Order' and service_key = 'k7'",
    "sql-state-like": "select service_key from state where service_name = 'Order' and value_utf8 like '%Lima%'",
    "sql-state-json": "select service_key from state where service_name = 'Order' and json_get_str(value_utf8, 'city') = 'Lima'",
    "sql-state-sorted": "select service_key, value_utf8 from state where service_name = 'Order' order by service_key",
    "sql-join-state": (
        "select i.id, s.value_utf8 from sys_invocation i join state s on s.service_key = i.target_service_key"
        " where i.completion_result = 'failure'"
    ),
    "sql-join-journal": "select i.id, j.entry_type from sys_invocation i join sys_journal j on j.id = i.id where i.status = 'suspended'",
    "sql-all-as-json": "select * from sys_invocation",
    "sql-state-as-json": "select * from state",
    "ui-oldest": f"{UI_LIST} where true order by created_at limit 501",
    "ui-handler": f"{UI_LIST} where target_service_name = 'Order' and target_handler_name = 'put' order by created_at desc limit 501",
    "ui-failed": f"{UI_LIST} where status in ('completed') and completion_result = 'failure' order by created_at desc limit 501",
    "ui-slowest": f"{UI_LIST} where status = 'completed' order by completed_at - coalesce(scheduled_start_at, created_at) desc limit 501",
    "ui-waiting": f"{UI_LIST} where status <> 'completed' order by greatest(created_at, scheduled_start_at) limit 501",
}


def measure_query(trial: Trial, name: str) -> None:
    orders = ",".join(f"'{order}'" for order in trial.history.orders[:SUCCESSFUL_ORDERS])
    trial.measure_query(Row(name), QUERIES[name].format(order=trial.history.order, orders=orders))


GROUPS = [Group([name], partial(measure_query, name=name)) for name in QUERIES]
