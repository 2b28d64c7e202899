/** Pauses of rules, queues and the cluster. They stop invocations without giving them the status `paused`. */
import { useResource } from "../lib/resource";
import { type Blocker, type Summary, getSummary, isHeld, startable } from "./invocations";
import { type Rule, isPaused, loadRules, subjectOf } from "./limits";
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
    return pages.flatMap((page) => page?.latest ?? []).filter(isHeld);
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
