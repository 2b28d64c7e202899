/** What the browser stores: the language and the theme for good, and data of the user until the tab or the session ends. */
import { effect, signal } from "@preact/signals";

const keyPrefix = "abide.";
const lasting = ["language", "theme"];

/** `storage` is a function, because a browser whose storage is off throws on each access. */
function storedIn<T>(storage: () => Storage, name: string, initial: T) {
    const key = keyPrefix + name;
    let value = initial;
    try {
        const text = storage().getItem(key);
        if (text !== null) value = JSON.parse(text) as T;
    } catch {
        // Storage is off or holds something else: the default serves.
    }
    const choice = signal(value);
    effect(() => {
        try {
            storage().setItem(key, JSON.stringify(choice.value));
        } catch {
            // Storage is off: the choice lasts as long as the page.
        }
    });
    return choice;
}

const stored = <T>(name: string, initial: T) => storedIn(() => localStorage, name, initial);
export const storedInTab = <T>(name: string, initial: T) => storedIn(() => sessionStorage, name, initial);

/** Removes all but the language and the theme. */
export function forgetUser() {
    try {
        for (const storage of [sessionStorage, localStorage]) {
            const own = Object.keys(storage).filter((key) => key.startsWith(keyPrefix));
            for (const key of own) if (!lasting.includes(key.slice(keyPrefix.length))) storage.removeItem(key);
        }
    } catch {
        // Storage is off.
    }
}

export type Language = "en" | "zh";
export type Theme = "system" | "light" | "dark";

export const language = stored<Language>("language", navigator.language.startsWith("zh") ? "zh" : "en");
export const theme = stored<Theme>("theme", "system");

/** Tells the entries that this session has added to the history of the tab from those of an earlier one. */
export const sessionStart = storedInTab("start", Date.now());

/** Admin addresses of the cluster's nodes, to offer when this node is down. */
export const knownNodes = storedInTab<{ name: string; address: string }[]>("nodes", []);

/** Invocations that were opened lately, newest first. */
export const recent = storedInTab<{ id: string; target: string }[]>("recent", []);

/** Invocations that were ended here before their start, newest first. The server keeps nothing of them. */
export const dropped = storedInTab<{ id: string; target: string; action: "cancel" | "kill" }[]>("dropped", []);

effect(() => {
    const root = document.documentElement;
    if (theme.value === "system") root.removeAttribute("data-theme");
    else root.setAttribute("data-theme", theme.value);
});
effect(() => {
    document.documentElement.lang = language.value === "zh" ? "zh-CN" : "en";
});

const narrowScreen = matchMedia("(max-width: 760px)");

/** Whether the layout is that of a phone; the same width as in the style sheets. */
export const isNarrow = signal(narrowScreen.matches);
narrowScreen.addEventListener("change", () => {
    isNarrow.value = narrowScreen.matches;
});
