/** Queries to start from. A test of `crates/apis/query` runs them. Their titles are in the texts. */
import type { Messages } from "../../i18n";

export const examples: Record<keyof Messages["sql"]["examples"], string> = {
    counts: `select target_service_name as service, status, count(*) as invocations
from sys_invocation
group by target_service_name, status
order by invocations desc`,
    failing: `select id, target, retry_count, next_retry_at, last_failure
from sys_invocation
where status = 'backing-off'
order by retry_count desc
limit 100`,
    slowest: `select id, target, date_part('epoch', completed_at) - date_part('epoch', created_at) as seconds
from sys_invocation
where status = 'completed'
order by seconds desc
limit 20`,
    queues: `select scope, service_name, service_key, count(*) as waiting
from sys_inbox
group by scope, service_name, service_key
order by waiting desc
limit 20`,
    state: `select scope, service_name, service_key, key, value_length
from state
order by value_length desc
limit 20`,
    deployments: `select pinned_deployment_id, status, count(*) as invocations, min(created_at) as oldest
from sys_invocation_status
where status <> 'completed'
group by pinned_deployment_id, status`,
};
