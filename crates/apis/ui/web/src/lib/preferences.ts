/** Choices that stay in this browser: language, theme, known nodes. */
import { effect, signal } from "@preact/signals";

function stored<T>(name: string, initial: T) {
    const key = `abide.${name}`;
    let value = initial;
    try {
        const text = localStorage.getItem(key);
        if (text !== null) value = JSON.parse(text) as T;
    } catch {
        // Storage is off or holds something else: the default serves.
    }
    const choice = signal(value);
    effect(() => {
        try {
            localStorage.setItem(key, JSON.stringify(choice.value));
        } catch {
            // Storage is off: the choice lasts as long as the page.
        }
    });
    return choice;
}

export type Language = "en" | "zh";
export type Theme = "system" | "light" | "dark";

export const language = stored<Language>("language", navigator.language.startsWith("zh") ? "zh" : "en");
export const theme = stored<Theme>("theme", "system");

/** Admin addresses of the cluster's nodes, to offer when this node is down. */
export const knownNodes = stored<{ name: string; address: string }[]>("nodes", []);

/** Invocations that were opened lately, newest first. */
export const recent = stored<{ id: string; target: string }[]>("recent", []);

/** Invocations that were ended here before their start, newest first. The server keeps nothing of them. */
export const dropped = stored<{ id: string; target: string; action: "cancel" | "kill" }[]>("dropped", []);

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
