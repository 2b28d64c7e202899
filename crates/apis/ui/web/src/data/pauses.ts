/** Pauses of rules, queues and the cluster. They stop invocations without giving them the status `paused`. */
import { useResource } from "../lib/resource";
import { type Blocker, type Summary, getSummary, isHeld, startable } from "./invocations";
import { type Rule, type Subject, isPaused, loadRules, subjectOf } from "./limits";
import { useServices } from "./services";

async function loadPausedRules(signal: AbortSignal): Promise<Rule[]> {
    const rules = await loadRules(signal);
    return rules.filter((rule) => !rule.disabled && isPaused(rule));
}

export function usePausedRules(): Rule[] | undefined {
    return useResource("paused-rules", loadPausedRules, { every: 5000 }).data;
}

const sampleSize = 100;

/** The held ones among the newest invocations that wait. To find all, the server would read every invocation. */
async function sampleHeld(service: string, signal: AbortSignal): Promise<Summary[]> {
    const pages = await Promise.all(
        startable.map((status) => getSummary({ service, status, limit: sampleSize }, signal)),
    );
    return pages.flatMap((page) => page.latest).filter(isHeld);
}

/** The pauses that stop all or some invocations of a service. An empty name means any service. */
export type PausesOf = (service: string) => Blocker[];

/** `only` is the service that the page is about, if it has one. */
export function usePauses(only = ""): PausesOf {
    const rules = usePausedRules();
    const { data: services } = useServices();
    // Only the waiting invocations show which services a pause of a scope, a client or a queue affects.
    const needsSample = only || rules?.some((rule) => rule.num_waiting && !subjectOf(rule.pattern).service);
    const { data: held = [] } = useResource(needsSample ? `held:${only}` : null, (signal) => sampleHeld(only, signal), {
        every: 10_000,
    });
    return (service) => {
        const current = services?.find(({ name }) => name === service)?.deployment_id;
        const own = held.filter(({ target }) => !service || target.startsWith(`${service}/`));
        const applies = ({ pattern }: Rule) => {
            const subject = subjectOf(pattern);
            if (!service || subject.service === service) return true;
            return (current && subject.deployment === current) || own.some((row) => row.waits_for_rule === pattern);
        };
        const byRule = (rules ?? [])
            .filter(applies)
            .map(({ pattern }) => ({ blocked_by: "rule", waits_for_rule: pattern }));
        const others = own.filter((row) => row.blocked_by !== "rule");
        const distinct = new Map(others.map((row) => [row.blocked_by, row]));
        return [...byRule, ...distinct.values()];
    };
}

/** Invocations that wait for the end of one pause. */
export interface PausedQueue {
    blocker: Blocker;
    /** Whose invocations they are, as far as that is known. */
    subject: Subject;
    count: number;
    /** The count comes from a sample, so more can wait. */
    isSample: boolean;
    rule?: Rule;
}

/** The pauses that keep invocations waiting, the longest queue first. */
export function usePausedQueues(): PausedQueue[] {
    const rules = usePausedRules() ?? [];
    const { data: others = [] } = useResource("paused-queues", sampleQueues, { every: 10_000 });
    const queues = [...rules.map(queueOfRule), ...others];
    return queues.filter(({ count }) => count > 0).sort((a, b) => b.count - a.count);
}

function queueOfRule(rule: Rule): PausedQueue {
    const blocker = { blocked_by: "rule", waits_for_rule: rule.pattern };
    return { blocker, subject: subjectOf(rule.pattern), count: rule.num_waiting ?? 0, isSample: false, rule };
}

/** Only rules count what they hold. The pauses of the cluster and of scopes' queues show in the oldest invocations. */
async function sampleQueues(signal: AbortSignal): Promise<PausedQueue[]> {
    const page = await getSummary({ status: "ready", order: "oldest", limit: sampleSize }, signal);
    const queues = new Map<string | undefined, PausedQueue>();
    for (const row of page.latest) {
        if (!isHeld(row) || row.blocked_by === "rule") continue;
        const scope = row.blocked_by === "queue-paused" ? row.scope : undefined;
        const count = (queues.get(scope)?.count ?? 0) + 1;
        queues.set(scope, { blocker: row, subject: { scope }, count, isSample: true });
    }
    return [...queues.values()];
}
