/** Whether a deployment is in use: by new invocations, by old ones, or not at all. */
import { Badge, type Tone } from "../../components/basics";
import { type NeededBy, isFallback } from "../../data/pruning";
import type { Share } from "../../data/traffic";
import { messages } from "../../i18n";

export type Use = Share["state"] | "draining" | "drained";

/** `needs` is undefined as long as they are unknown. */
export function useOf(share: Share | undefined, needs?: NeededBy): Use | null {
    if (!share) return null;
    if (share.state !== "previous" || !needs || needs.traffic) return share.state;
    return needs.started > 0 || isFallback(needs) ? "draining" : "drained";
}

/** For example, `2 unfinished invocations, schedule yearly`. Empty if nothing needs the deployment. */
export function describeNeeds({ traffic, started, waiting, schedules, subscriptions }: NeededBy): string {
    const t = messages.value.pruning;
    const parts = [
        traffic && t.traffic,
        started > 0 && t.started(started),
        waiting > 0 && t.waiting(waiting),
        schedules.length > 0 && t.schedules(schedules),
        subscriptions.length > 0 && t.subscriptions(subscriptions.length),
    ];
    return parts.filter(Boolean).join(", ");
}

const tones: Record<Use, Tone> = {
    current: "green",
    candidate: "accent",
    standby: "grey",
    previous: "grey",
    draining: "amber",
    drained: "grey",
};

export function UseBadge({ use }: { use: Use | null }) {
    return use && <Badge tone={tones[use]}>{messages.value.deployments.uses[use]}</Badge>;
}
