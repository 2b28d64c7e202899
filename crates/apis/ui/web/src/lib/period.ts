/** A range of time by which a list is filtered. */
import { parseTime } from "./format";

/** Milliseconds since 1970. It includes `since` but not `until`, and 0 leaves an end open. */
export interface Period {
    since: number;
    until: number;
}

export const isBounded = ({ since, until }: Partial<Period>): boolean => Boolean(since || until);

export const isWithin = ({ since = 0, until }: Partial<Period>, at: number): boolean =>
    at >= since && (!until || at < until);

/** The period in an address. An invalid time leaves its end open. */
export function periodOf(parameters: URLSearchParams): Period {
    return { since: parseTime(parameters.get("since")) || 0, until: parseTime(parameters.get("until")) || 0 };
}

/** For the address of a page or of a request. */
export function toParameters({ since, until }: Partial<Period>): Record<keyof Period, string | null> {
    const write = (at: number | undefined) => (at ? new Date(at).toISOString() : null);
    return { since: write(since), until: write(until) };
}
