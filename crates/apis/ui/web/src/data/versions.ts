/** The invocations of a service by the code version with which they began. */
import { rows, sql } from "../lib/api";

/** `failed` and `succeeded` count only the invocations whose journals are retained. */
export interface VersionCounts {
    version: number;
    unfinished: number;
    failed: number;
    succeeded: number;
}

/**
 * Reads all invocations of the service, so never call this on a timer. An invocation without a version counts for
 * version 1. One that is not pinned gets its version when it begins, and is skipped.
 */
export function countVersions(service: string, signal?: AbortSignal): Promise<VersionCounts[]> {
    const query = sql`select coalesce(code_version, 1) as version,
        count(case when status <> 'completed' then 1 end) as unfinished,
        count(case when completion_result = 'failure' then 1 end) as failed,
        count(case when completion_result = 'success' then 1 end) as succeeded
        from sys_invocation
        where target_service_name = ${service} and pinned_deployment_id is not null and journal_size > 0 group by 1`;
    return rows<VersionCounts>(query, { signal, timeout: 60_000 });
}
