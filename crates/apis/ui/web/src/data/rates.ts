/** What the nodes do per second, from the counters of two responses. Start at [`useLiveCluster`]. */
import { useResource } from "../lib/resource";
import { type ClusterStats, type Load, type Member, loadCluster } from "./cluster";

/** Per second. */
export interface Rates {
    invocations: number;
    requests: number;
    records: number;
    failures: number;
    /** Processor cores in use. */
    cores: number;
}

export type Metric = keyof Rates;

/** One moment of the whole cluster. */
export interface Sample extends Rates {
    at: number;
    /** The slowest node's 99th percentile of an append, in milliseconds. */
    append: number;
}

export interface LiveCluster {
    stats: ClusterStats;
    /** By node. Null until there are two responses, and while the node does not respond. */
    rates: ReadonlyMap<string, Rates | null>;
    samples: readonly Sample[];
}

const maxSamples = 90;
/** A rate over less time jumps, because the counters change in batches. */
const minSpan = 900;

interface Known {
    load: Load;
    rates: Rates | null;
}

const known = new Map<string, Known>();
let samples: readonly Sample[] = [];

/** The rates between two responses of a node. Null if it has restarted meanwhile. */
export function ratesBetween(before: Load, after: Load): Rates | null {
    const seconds = (after.uptime_ms - before.uptime_ms) / 1000;
    if (seconds <= 0) return null;
    const perSecond = (counter: keyof Load) => Math.max(after[counter] - before[counter], 0) / seconds;
    return {
        invocations: perSecond("invocations_completed"),
        requests: perSecond("ingress_requests"),
        records: perSecond("log_records"),
        failures: perSecond("attempts_failed"),
        cores: perSecond("cpu_ms") / 1000,
    };
}

function update({ node, load }: Member): Rates | null {
    if (!load) {
        known.delete(node);
        return null;
    }
    const before = known.get(node);
    const age = before ? load.uptime_ms - before.load.uptime_ms : 0;
    // The server shares a response for a second.
    if (before && age >= 0 && age < minSpan) return before.rates;
    const rates = before ? ratesBetween(before.load, load) : null;
    known.set(node, { load, rates });
    return rates;
}

async function loadLive(signal: AbortSignal): Promise<LiveCluster> {
    const stats = await loadCluster(signal, { withLoad: true });
    const rates = new Map(stats.members.map((member) => [member.node, update(member)]));
    const measured = [...rates.values()].filter((rates) => rates !== null);
    if (measured.length > 0) {
        const sum = (metric: Metric) => measured.reduce((sum, rates) => sum + rates[metric], 0);
        const appends = stats.members.map(({ load }) => (load?.append_p99_us ?? 0) / 1000);
        const sample: Sample = {
            at: Date.now(),
            invocations: sum("invocations"),
            requests: sum("requests"),
            records: sum("records"),
            failures: sum("failures"),
            cores: sum("cores"),
            append: Math.max(...appends),
        };
        samples = [...samples, sample].slice(-maxSamples);
    }
    return { stats, rates, samples };
}

/** Asks each second, so that a node that stops responding is shown within three. */
export function useLiveCluster() {
    return useResource("cluster:live", loadLive, { every: 1000 });
}
