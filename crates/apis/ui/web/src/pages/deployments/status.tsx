/** Whether a deployment is in use: by new invocations, by old ones, or not at all. */
import { Badge, type Tone } from "../../components/basics";
import type { Remaining } from "../../data/deployments";
import type { Share } from "../../data/traffic";
import { messages } from "../../i18n";

export type Use = Share["state"] | "draining" | "drained";

/** `remaining` is undefined as long as the invocations are not counted. */
export function useOf(share: Share | undefined, remaining?: Remaining[]): Use | null {
    if (!share) return null;
    if (share.state !== "previous" || !remaining) return share.state;
    return remaining.some(({ deployment }) => deployment === share.id) ? "draining" : "drained";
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
