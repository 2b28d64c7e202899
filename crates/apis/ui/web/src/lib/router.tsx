/**
 * Links and the current location.
 *
 * Every view has an address of its own below `<prefix>/ui/`. The prefix is what a proxy puts before
 * it, and is found in the address of the document, so that the server need not know it.
 */
import { computed, signal } from "@preact/signals";
import type { AnchorHTMLAttributes, ComponentChildren } from "preact";
import { sessionStart } from "./preferences";

/** The part before `/ui`, such as `` or `/abide`. */
export const prefix = /^(.*?)\/ui(?:\/|$)/.exec(location.pathname)?.[1] ?? "";

interface Visit {
    session: number;
    scroll?: number;
}

const visit = (scroll?: number): Visit => ({ session: sessionStart.value, scroll });

/** An address from an earlier session can contain keys of another user, so it is replaced. */
function currentAddress(): string {
    const visited = history.state as Visit | null;
    if (visited === null) history.replaceState(visit(), "");
    else if (visited.session !== sessionStart.value) history.replaceState(visit(), "", `${prefix}/ui/overview`);
    return location.pathname + location.search;
}

const address = signal(currentAddress());

/** Decoded segments after `/ui/`. A segment that is not valid UTF-8 stays as it is. */
export const segments = computed(() => {
    const path = address.value.split("?")[0] ?? "";
    const rest = path.slice(prefix.length + "/ui/".length);
    return rest.split("/").filter(Boolean).map(decode);
});

export const query = computed(() => new URLSearchParams(address.value.split("?")[1] ?? ""));

function decode(segment: string): string {
    try {
        return decodeURIComponent(segment);
    } catch {
        return segment;
    }
}

export type Query = Record<string, string | null | undefined>;

/** The address of a view: `to("invocations", id)`. Empty query values are left out. */
export function to(path: string[], parameters: Query = {}): string {
    const search = new URLSearchParams();
    for (const [name, value] of Object.entries(parameters)) {
        if (value) search.set(name, value);
    }
    const text = search.toString();
    return `${prefix}/ui/${path.map(encodeURIComponent).join("/")}${text && `?${text}`}`;
}

export function navigate(href: string, { replace = false } = {}) {
    if (replace) {
        history.replaceState(history.state, "", href);
    } else {
        history.replaceState(visit(scrollY), "");
        history.pushState(visit(), "", href);
        scrollTo(0, 0);
    }
    address.value = currentAddress();
}

/** Changes query parameters of the current view without a new entry in the history. */
export function setQuery(changes: Query) {
    const all: Query = Object.fromEntries(query.value);
    navigate(to(segments.value, { ...all, ...changes }), { replace: true });
}

history.scrollRestoration = "manual";
addEventListener("popstate", () => {
    address.value = currentAddress();
    const scroll = (history.state as Visit | null)?.scroll ?? 0;
    // After the view has drawn what it still knows.
    requestAnimationFrame(() => requestAnimationFrame(() => scrollTo(0, scroll)));
});

type LinkProps = Omit<AnchorHTMLAttributes<HTMLAnchorElement>, "href" | "role"> & {
    to: string[];
    query?: Query;
    children?: ComponentChildren;
};

/** A link within the UI. Opens in place unless a modifier key asks for another tab. */
export function Link({ to: path, query: parameters, onClick, ...rest }: LinkProps) {
    const href = to(path, parameters);
    return (
        <a
            {...rest}
            href={href}
            onClick={(event) => {
                onClick?.(event);
                const plain =
                    event.button === 0 && !event.metaKey && !event.ctrlKey && !event.shiftKey && !event.altKey;
                if (!plain || event.defaultPrevented) return;
                event.preventDefault();
                navigate(href);
            }}
        />
    );
}

/** Returns the URL if a browser may open it safely, else null: `javascript:` must never become a link. */
export function externalUrl(text: string | null | undefined): string | null {
    try {
        const url = new URL(text ?? "");
        return url.protocol === "http:" || url.protocol === "https:" ? url.href : null;
    } catch {
        return null;
    }
}
