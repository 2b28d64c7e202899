/** The look and the text of a replica in the table of partitions. */
import type { Replica } from "../../data/cluster";
import { messages } from "../../i18n";
import { formatCount } from "../../lib/format";

/** What a replica does, in a word. */
export function cellOf(replica: Replica | undefined): { look: string; text: string; title?: string } {
    const t = messages.value.operate;
    if (!replica) return { look: "none", text: "" };
    if (replica.role === null) return { look: "silent", text: t.cells.silent };
    // The problem of a replica that is being copied only says why.
    if (replica.state === "rebuilding") {
        return { look: "behind", text: t.cells.rebuilding, title: replica.problem ?? undefined };
    }
    if (replica.problem) return { look: "broken", text: t.cells.problem, title: replica.problem };
    const isLeader = replica.role === "leader";
    if (replica.state === "catching-up") {
        return { look: "behind", text: t.behind(formatCount(replica.lag ?? 0)), title: t.cells["catching-up"] };
    }
    if (replica.state !== "active") {
        const states: Record<string, string> = t.cells;
        return { look: "behind", text: states[replica.state] ?? replica.state };
    }
    return isLeader ? { look: "leader", text: t.cells.leader } : { look: "follower", text: t.cells.follower };
}
