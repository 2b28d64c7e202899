/** A range of time by which a list is filtered. */
import { parseTime } from "./format";

const hour = 3_600_000;

/** The periods that end now, by their names in an address. */
export const recentPeriods = { "1h": hour, "24h": 24 * hour };
export type Recent = keyof typeof recentPeriods;

/** Milliseconds since 1970. It includes `since` but not `until`, and 0 leaves an end open. */
export interface Period {
    since: number;
    until: number;
    /** Takes the place of `since`, and moves with the clock. */
    last: Recent | null;
}

export const isBounded = ({ since, until, last }: Partial<Period>): boolean => Boolean(since || until || last);

export const startOf = ({ since = 0, last }: Partial<Period>): number =>
    last ? Date.now() - recentPeriods[last] : since;

/** The period in an address. An invalid time leaves its end open. */
export function periodOf(parameters: URLSearchParams): Period {
    const last = parameters.get("last") ?? "";
    return {
        since: parseTime(parameters.get("since")) || 0,
        until: parseTime(parameters.get("until")) || 0,
        last: Object.hasOwn(recentPeriods, last) ? (last as Recent) : null,
    };
}

/** The ends of a period as it is now, for a request. */
export function toParameters(period: Partial<Period>): Record<"since" | "until", string | null> {
    const write = (at: number | undefined) => (at ? new Date(at).toISOString() : null);
    return { since: write(startOf(period)), until: write(period.until) };
}

/** For the address of a page. */
export const toAddress = ({ last = null, ...ends }: Partial<Period>): Record<keyof Period, string | null> => ({
    ...toParameters(ends),
    last,
});
